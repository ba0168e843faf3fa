// Reads what has happened between two recovery points (cuts) of a continuous backup, for a replay.
// The backup is a chain of numbered records. Each has new log entries of the partitions, and names
// a layout: the partition map, with a base (a full copy) of each partition.
//
// A partition's base is read at the first cut. From then on the partition is "followed": its
// entries are passed on, record by record. A later base is read only if those entries do not lead
// up to it, as happens after a split, a merge or a gap in the backup.

import { type Base, type Layout, layoutCodec, type Span } from '../../backup/format.ts';
import { getObject, type Objects } from '../../backup/objects.ts';
import { RecordReader } from '../../backup/record-reader.ts';
import { corruptBackup } from '../../node/shared/formats/backup.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import {
  decodeRecordEntries,
  type FoundCut,
  findCut,
  sourceOfLayout,
} from './continuous-source.ts';
import { type Content, checkedContents, type SourceCopy } from './source.ts';

export type HistoryContent =
  | Content
  /**
   * Ends a partition's copy: no more entries follow for it, although the last cut is still ahead.
   */
  | { readonly copy: SourceCopy; readonly isFinished: true };

export interface History {
  readonly objects: Objects;
  readonly spans: readonly Span[];
  readonly last: FoundCut;
}

export interface HistoryFilter {
  readonly sinceMs: number;
  /**
   * Whether to read this base.
   *
   * @param isLast no later base will be offered
   */
  shouldRead(base: Base, layout: Layout, isLast: boolean): boolean;
}

/** A partition whose base was read, and whose later entries are being passed on. */
interface FollowedPartition {
  readonly copy: SourceCopy;
  readonly rangeVersion: number;
  /** The index of the last entry that was yielded. */
  index: LogIndex;
}

/** Begins with the last cut up to `sinceMs`, or else with the first cut. @throws BACKUP_CORRUPT */
export async function* historyContents(
  history: History,
  filter: HistoryFilter,
): AsyncGenerator<HistoryContent, undefined> {
  const { objects, spans, last } = history;
  const followed = new Map<PartitionId, FollowedPartition>();
  const fromSequence = await sequenceAt(history, filter.sinceMs);
  let cachedLayout: { readonly name: string; readonly layout: Layout } | undefined;
  const sequences = { fromSequence, throughSequence: last.record.sequence };
  for (const fetched of new RecordReader(objects).readRange(sequences)) {
    const record = await fetched;
    const { sequence, layout: name } = record;
    if (cachedLayout?.name !== name) {
      cachedLayout = { name, layout: await getObject(objects, name, layoutCodec) };
      yield* dropOutdated(followed, cachedLayout.layout);
    }
    // The last record is read up to the chosen cut, and any other to its end. `tails` has the index
    // of each partition's last stored entry.
    const isLast = sequence === last.record.sequence;
    const cut = {
      ...last.cut,
      ...(!isLast && { indexes: record.tails.map(({ index }) => index) }),
    };
    yield* followedEntries(followed, { record, cut });
    // Only the bases of cuts within a span (a restorable period) are certain to exist: other
    // uploads may have been abandoned.
    const isRestorable = spans.some(
      (span) => span.fromSequence <= sequence && sequence <= span.throughSequence,
    );
    if (!isRestorable || record.cuts.length === 0) continue;
    const { layout } = cachedLayout;
    const bases = layout.bases.filter(
      (base) => !followed.has(base.partitionId) && filter.shouldRead(base, layout, isLast),
    );
    if (bases.length === 0) continue;
    const source = sourceOfLayout(objects, { ...layout, bases }, { record, cut });
    yield* checkedContents(source);
    // The first copy is that of partition 0, which has no contents.
    for (const copy of source.copies.slice(1)) {
      const rangeVersion = layout.map.entries.get(copy.partitionId)?.rangeVersion ?? 0;
      followed.set(copy.partitionId, { copy, rangeVersion, index: copy.index });
    }
  }
}

async function sequenceAt({ objects, spans, last }: History, timeMs: number): Promise<number> {
  const span = spans.findLast(({ fromMs }) => fromMs <= timeMs);
  const found = span && (await findCut(objects, [span], timeMs));
  return Math.min(found?.record.sequence ?? spans[0]?.fromSequence ?? 1, last.record.sequence);
}

/**
 * Stops following the partitions whose entries do not lead up to their base in the new layout (the
 * list of bases): the base is gone, has another range version, or is ahead of the entries read.
 */
function* dropOutdated(
  followed: Map<PartitionId, FollowedPartition>,
  layout: Layout,
): Generator<HistoryContent, undefined> {
  const bases = new Map(layout.bases.map((base) => [base.partitionId, base]));
  for (const [partitionId, { copy, rangeVersion, index }] of followed) {
    const base = bases.get(partitionId);
    if (base?.rangeVersion === rangeVersion && base.index <= index) continue;
    followed.delete(partitionId);
    yield { copy, isFinished: true };
  }
}

async function* followedEntries(
  followed: ReadonlyMap<PartitionId, FollowedPartition>,
  { record, cut }: FoundCut,
): AsyncGenerator<Content, undefined> {
  const ends = new Map(record.tails.map((tail, at) => [tail.partitionId, cut.indexes[at]]));
  for (const { partitionId, runs } of record.logs) {
    const log = followed.get(partitionId);
    if (log === undefined) continue;
    const throughIndex = ends.get(partitionId) ?? 0;
    for await (const run of decodeRecordEntries(runs, record.sequence)) {
      // The entries of a stopped partition are stored again with each new base.
      const entries = run.filter(({ index }) => index > log.index && index <= throughIndex);
      if (entries.length === 0) continue;
      if (entries[0]?.index !== log.index + 1)
        throw corruptBackup(`${log.copy.file} has a gap after entry ${log.index}`);
      log.index += entries.length;
      yield { copy: log.copy, entries };
    }
  }
}
