// Finds the recovery point of a continuous backup for a given time, and reads it as the source of a
// restore. As in PostgreSQL's point-in-time recovery, a partition is restored from a full copy and
// the log entries after it. The backup's store has these things:
//
// - A base is the full copy of one partition, stored in chunks called pieces. A layout lists the
//   partition map and one base for each partition.
// - Records form a chain, numbered by `sequence`. Each has new log entries and any number of cuts,
//   and names the layout of those cuts.
// - A cut is a recovery point: a time, and a committed index for each partition.
// - A partition's tail is its entries after its base, which are spread over the records.
// - A span is an unbroken series of cuts that can be restored. Between two spans is a gap.
//
// The source gives all bases first, and then the tails up to the cut.

import {
  type BackupRecord,
  type Base,
  codeTagIn,
  type Layout,
  layoutCodec,
  pieceCodec,
  pieceName,
  type RecordedCut,
  recordName,
  runtimeIn,
  type Span,
} from '../../backup/format.ts';
import { damagedObject, getObject, type Objects } from '../../backup/objects.ts';
import { awaitedLater, RecordReader } from '../../backup/record-reader.ts';
import { spanAt } from '../../backup/spans.ts';
import { invalidOption, type KommanderError } from '../../base/errors.ts';
import { byteSourceOf } from '../../node/shared/formats/backup.ts';
import { cutOrigin } from '../../node/shared/formats/genesis-record.ts';
import type { Entry } from '../../raft/types.ts';
import { bytesIn, type Content, type RestoreSource, runsIn, type SourceCopy } from './source.ts';

/** A cut, and the record that has it. */
export interface FoundCut {
  readonly record: BackupRecord;
  readonly cut: RecordedCut;
}

/**
 * The last cut up to a time.
 * @throws INVALID_OPTION the time is before the first recovery point, or within a gap
 * @throws BACKUP_CORRUPT the record that may have the cut is damaged
 */
export async function findCut(
  objects: Objects,
  spans: readonly Span[],
  timeMs: number | undefined,
): Promise<FoundCut> {
  const span = timeMs === undefined ? spans.at(-1) : spanAt(spans, timeMs);
  if (span === undefined) throw notRestorable(spans, timeMs ?? 0);
  const wantedMs = Math.min(timeMs ?? Infinity, span.throughMs);
  const reader = new RecordReader(objects);
  const isUpToWantedTime = ({ timeMs }: { readonly timeMs: number }): boolean => timeMs <= wantedMs;
  // Find the last record that has no cut after the wanted time. A record's `timeMs` is the time of
  // the last cut in it, or else in an earlier record.
  const recordBefore =
    wantedMs === span.throughMs
      ? await reader.get(span.throughSequence)
      : await reader.findLast(span, isUpToWantedTime);
  let record = recordBefore;
  if (record?.timeMs !== wantedMs && wantedMs < span.throughMs) {
    // The last cut of the next record is after the wanted time, but its first cuts may be before.
    const next = await reader.get(
      recordBefore === undefined
        ? span.fromSequence
        : Math.min(recordBefore.sequence + 1, span.throughSequence),
    );
    if (next.cuts.some(isUpToWantedTime)) record = next;
  }
  // `previousSequence` is the last earlier record that has a cut.
  if (record?.cuts.length === 0) record = await reader.get(record.previousSequence);
  const cut = record?.cuts.findLast(isUpToWantedTime);
  if (record === undefined || cut === undefined)
    throw damagedObject(objects, recordName(span.fromSequence), 'lacks a listed recovery point');
  return { record, cut };
}

function notRestorable(spans: readonly Span[], timeMs: number): KommanderError {
  const shown = (ms: number): string => new Date(ms).toISOString();
  const before = spans.findLast(({ fromMs }) => fromMs <= timeMs);
  const after = spans.find(({ fromMs }) => fromMs > timeMs);
  const nearest = [before?.throughMs ?? [], after?.fromMs ?? []].flat().map(shown).join(' or ');
  const where = before === undefined ? 'before the first recovery point' : 'within a gap';
  return invalidOption('at', `is ${shown(timeMs)}, ${where} of the backup; choose ${nearest}`);
}

/**
 * All partitions at a cut.
 *
 * @param onProgress is called with the fraction that has been read
 */
export async function continuousSource(
  objects: Objects,
  found: FoundCut,
  onProgress?: (share: number) => void,
): Promise<RestoreSource> {
  const layout = await getObject(objects, found.record.layout, layoutCodec);
  return sourceOfLayout(objects, layout, { ...found, onProgress });
}

/** Reads only the partitions that have a base in `layout`. */
export function sourceOfLayout(
  objects: Objects,
  layout: Layout,
  given: FoundCut & { readonly onProgress?: ((share: number) => void) | undefined },
): RestoreSource {
  const { record, cut, onProgress = () => {} } = given;
  const indexes = new Map(record.tails.map((tail, at) => [tail.partitionId, cut.indexes[at]]));
  const copies = layout.bases.map((base) => ({
    base,
    copy: copyOf(base, indexes.get(base.partitionId) ?? base.index),
  }));
  const sizes = [...layout.bases.map(sizeOf), ...record.tails.map((tail) => tail.byteLength)];
  // One byte more, so that an empty backup causes no division by zero.
  const shareOfByte = 1 / sizes.reduce((a, b) => a + b, 1);
  // The names tell the runtimes at the beginning of each tail, and at the end of all.
  const names = copies.flatMap(({ base, copy }) => (copy.index > copy.baseIndex ? base.name : []));
  const runtimes = new Set([...names, record.layout].flatMap((name) => runtimeIn(name) ?? []));
  return {
    cutId: cutOrigin(record.clusterId, record.sequence, cut.timestamp),
    timestamp: layout.bases.reduce((max, base) => Math.max(max, base.timestamp), cut.timestamp),
    map: layout.map,
    runtime: runtimes.size > 0 ? [...runtimes].join(' and ') : undefined,
    copies: [systemCopy(layout), ...copies.map(({ copy }) => copy)],
    async *contents() {
      let share = 0;
      const count = (bytes: Uint8Array): Uint8Array => {
        share += bytes.byteLength * shareOfByte;
        onProgress(Math.min(share, 0.99));
        return bytes;
      };
      for (const { base, copy } of copies) {
        const pieces = basePieces(objects, base, count);
        yield { copy, pieces: copy.state && pieces };
        if (copy.state !== undefined) continue;
        for await (const entries of runsIn(byteSourceOf(pieces), copy.file))
          yield { copy, entries };
      }
      yield* tailsOf(objects, record, { copies, count });
      onProgress(1);
    },
  };
}

function sizeOf({ content, byteLength }: Base): number {
  return content.kind === 'log' ? byteLength : bytesIn(content.parts);
}

function systemCopy({ system: { index, term, timestamp, gaps } }: Layout): SourceCopy {
  const commonFields = { baseIndex: index, baseTerm: term, index, timestamp, gaps };
  return {
    partitionId: 0,
    file: 'the layout',
    ...commonFields,
    state: undefined,
    machineVersion: 0,
  };
}

function copyOf(base: Base, index: number): SourceCopy {
  const { partitionId, gaps, timestamp, content, machineVersion } = base;
  const file = `the log of partition ${partitionId}`;
  const commonFields = { partitionId, file, gaps, index, timestamp, machineVersion };
  if (content.kind === 'log')
    return {
      ...commonFields,
      baseIndex: content.baseIndex,
      baseTerm: content.baseTerm,
      state: undefined,
    };
  const state = { machineIndex: content.machineIndex, parts: content.parts };
  const codeTag = codeTagIn(base.name);
  return { ...commonFields, baseIndex: base.index, baseTerm: base.term, state, codeTag };
}

/**
 * The content of a base. The next piece is fetched while the present one is used.
 *
 * @throws BACKUP_CORRUPT
 */
export async function* basePieces(
  objects: Objects,
  base: Base,
  count: (bytes: Uint8Array) => Uint8Array,
): AsyncGenerator<Uint8Array, undefined> {
  let next = getObject(objects, pieceName(base, 0), pieceCodec);
  let byteLength = 0;
  for (let at = 1, isLast = false; !isLast; at++) {
    const { bytes, pieceCount } = await next;
    // Only the last piece states the number of pieces; the others have 0.
    isLast = pieceCount > 0;
    if (!isLast) next = awaitedLater(getObject(objects, pieceName(base, at), pieceCodec));
    byteLength += bytes.byteLength;
    yield count(bytes);
  }
  if (base.content.kind === 'state' && byteLength !== sizeOf(base))
    throw damagedObject(objects, base.name, `has ${byteLength} bytes, expected ${sizeOf(base)}`);
}

/** The entries from each base to the cut, from the records up to `last`. */
async function* tailsOf(
  objects: Objects,
  last: BackupRecord,
  given: {
    readonly copies: readonly { readonly base: Base; readonly copy: SourceCopy }[];
    readonly count: (bytes: Uint8Array) => Uint8Array;
  },
): AsyncGenerator<Content, undefined> {
  const copies = new Map(given.copies.map((each) => [each.base.partitionId, each]));
  const tails = last.tails.filter(({ partitionId }) => copies.has(partitionId));
  const firstSequences = new Map(tails.map((tail) => [tail.partitionId, tail.fromSequence]));
  const fromSequence = [...firstSequences.values()].reduce((a, b) => Math.min(a, b), Infinity);
  const sequences = { fromSequence, throughSequence: last.sequence };
  for (const fetched of new RecordReader(objects).readRange(sequences)) {
    const { sequence, logs } = await fetched;
    for (const { partitionId, runs } of logs) {
      const { base, copy } = copies.get(partitionId) ?? {};
      if (!base || !copy || sequence < (firstSequences.get(partitionId) ?? Infinity)) continue;
      for await (const run of decodeRecordEntries(given.count(runs), sequence)) {
        const entries = run.filter(({ index }) => index > base.index && index <= copy.index);
        if (entries.length > 0) yield { copy, entries };
      }
    }
  }
}

/** Decodes the runs of entries that a record has for one partition. */
export function decodeRecordEntries(
  runs: Uint8Array,
  sequence: number,
): AsyncIterable<readonly Entry[]> {
  async function* whole(): AsyncGenerator<Uint8Array> {
    yield runs;
  }
  return runsIn(byteSourceOf(whole()), recordName(sequence));
}
