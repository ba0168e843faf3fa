// Extends the logs without a state machine backwards, by the entries that a continuous backup still
// keeps. The base of such a log has no state, and begins where a node's log did. The program's
// last copy of its state may be much older, and needs the entries in between.
//
// Old objects may be lost, which must not prevent a restore. So they are read twice: first to find
// how far back each log is unbroken, and then to restore that part.

import { type Base, layoutCodec } from '../../backup/format.ts';
import { getObject, isDamage, unlessDamaged } from '../../backup/objects.ts';
import { RecordReader } from '../../backup/record-reader.ts';
import { restorableTimes } from '../../backup/restorable-times.ts';
import { firstNeededSequence } from '../../backup/retention.ts';
import { must } from '../../base/assert.ts';
import { byteSourceOf } from '../../node/shared/formats/backup.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import { basePieces, decodeRecordEntries, type FoundCut, findCut } from './continuous-source.ts';
import type { History } from './history.ts';
import { type RestoreSource, runsIn, type SourceCopy } from './source.ts';

/** The entries of a partition that are still to be read: after `lastIndex`, through `baseIndex`. */
interface Wanted {
  lastIndex: LogIndex;
  readonly baseIndex: LogIndex;
}

interface Run {
  readonly partitionId: PartitionId;
  readonly entries: readonly Entry[];
}

/** @throws BACKUP_STORE_FAILED */
export async function withEarlierEntries(
  source: RestoreSource,
  history: History,
): Promise<RestoreSource> {
  const logs = source.copies.slice(1).filter(({ state, baseIndex }) => !state && baseIndex > 0);
  const oldest = logs.length > 0 ? await unlessDamaged(oldestCut(history)) : undefined;
  if (oldest === undefined) return source;
  const wantedAfter = (indexOf: (log: SourceCopy) => LogIndex): Map<PartitionId, Wanted> =>
    new Map(logs.map((log) => [log.partitionId, { ...log, lastIndex: indexOf(log) }]));
  const unbroken = new Map<PartitionId, { readonly first: Entry; readonly lastIndex: LogIndex }>();
  const all = wantedAfter(() => 0);
  for await (const { partitionId, entries } of wantedRuns(history, oldest, all)) {
    const [before, next] = [unbroken.get(partitionId), must(entries[0], 'a run has an entry')];
    const first = before?.lastIndex === next.index - 1 ? before.first : next;
    unbroken.set(partitionId, { first, lastIndex: next.index + entries.length - 1 });
  }
  const copies = new Map(source.copies.map((copy) => [copy.partitionId, copy]));
  const copyOf = (id: PartitionId): SourceCopy => must(copies.get(id), 'the source has it');
  const extendedIds = new Set<PartitionId>();
  for (const [id, { first, lastIndex }] of unbroken) {
    if (lastIndex < copyOf(id).baseIndex) continue;
    copies.set(id, { ...copyOf(id), baseIndex: first.index - 1, baseTerm: first.term });
    extendedIds.add(id);
  }
  return {
    ...source,
    copies: [...copies.values()],
    async *contents() {
      for (const id of extendedIds) yield { copy: copyOf(id), pieces: undefined };
      const wanted = wantedAfter(({ partitionId }) => copyOf(partitionId).baseIndex);
      for await (const { partitionId, entries } of wantedRuns(history, oldest, wanted))
        yield { copy: copyOf(partitionId), entries };
      for await (const content of source.contents()) {
        const { partitionId } = content.copy;
        if ('entries' in content || !extendedIds.has(partitionId))
          yield { ...content, copy: copyOf(partitionId) };
      }
    },
  };
}

async function oldestCut({ objects, spans, last }: History): Promise<FoundCut | undefined> {
  const { sequence } = last.record;
  const earlierSpans = spans
    .filter(({ fromSequence }) => fromSequence <= sequence)
    .map((span) => ({ ...span, throughSequence: Math.min(span.throughSequence, sequence) }));
  const [period] = (await restorableTimes(objects, { ...last.record, spans: earlierSpans }))
    .periods;
  return period && (await findCut(objects, spans, period.fromMs));
}

/** Each wanted entry that can be read, once and in order. */
async function* wantedRuns(
  history: History,
  oldest: FoundCut,
  wanted: Map<PartitionId, Wanted>,
): AsyncGenerator<Run, undefined> {
  for (const [id, { lastIndex, baseIndex }] of wanted)
    if (lastIndex >= baseIndex) wanted.delete(id);
  if (wanted.size === 0) return;
  const isWanted = ({ partitionId, index }: Base): boolean =>
    index > (wanted.get(partitionId)?.lastIndex ?? Infinity);
  for await (const { partitionId, entries: all } of storedRuns(history, oldest, isWanted)) {
    const rest = wanted.get(partitionId);
    if (rest === undefined) continue;
    const entries = all.filter(({ index }) => index > rest.lastIndex && index <= rest.baseIndex);
    if (entries.length > 0) yield { partitionId, entries };
    rest.lastIndex = Math.max(rest.lastIndex, all.at(-1)?.index ?? 0);
    if (rest.lastIndex >= rest.baseIndex) wanted.delete(partitionId);
    if (wanted.size === 0) return;
  }
}

/** The entries of the records and of their bases, from the oldest cut on, except for lost ones. */
async function* storedRuns(
  { objects, last }: History,
  { record: oldest }: FoundCut,
  isWanted: (base: Base) => boolean,
): AsyncGenerator<Run, undefined> {
  async function* runsOfBases(name: string): AsyncGenerator<Run, undefined> {
    for (const base of (await unlessDamaged(getObject(objects, name, layoutCodec)))?.bases ?? []) {
      if (base.content.kind !== 'log' || !isWanted(base)) continue;
      const bytes = byteSourceOf(basePieces(objects, base, (piece) => piece));
      try {
        for await (const entries of runsIn(bytes, base.name))
          yield { partitionId: base.partitionId, entries };
      } catch (error) {
        if (!isDamage(error)) throw error;
      }
    }
  }
  let { layout } = oldest;
  yield* runsOfBases(layout);
  const range = {
    fromSequence: firstNeededSequence(oldest),
    throughSequence: last.record.sequence,
  };
  for (const fetched of new RecordReader(objects).readRange(range)) {
    const record = await unlessDamaged(fetched);
    if (record === undefined) continue;
    if (record.sequence > oldest.sequence && record.layout !== layout) {
      layout = record.layout;
      yield* runsOfBases(layout);
    }
    for (const { partitionId, runs } of record.logs)
      for await (const entries of decodeRecordEntries(runs, record.sequence))
        yield { partitionId, entries };
  }
}
