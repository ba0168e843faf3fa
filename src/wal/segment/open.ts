// Opens the segments of a store. It merges their summaries in order, from the footers where these are intact, and
// otherwise from the records. A torn write at the end is removed; damage before the end is WAL_CORRUPT. Two things are
// written here: zeros over a torn write, so that no later `open` can mistake it for new records, and once more the
// batches that are not known to be synced.

import { crc32 } from 'node:zlib';
import { assert, must } from '../../base/assert.ts';
import { ByteReader, MalformedBytesError } from '../../base/bytes.ts';
import type { LogBase, PartitionId, StoredPartition, UnreadableEnd } from '../../ports/wal.ts';
import { emptyHardState, type HardState, type LogIndex, type TermRun } from '../../raft/types.ts';
import { corrupt, decoded, missing } from '../engine/damage.ts';
import { type CompactionMark, decodeBase, decodeMeta } from '../engine/record.ts';
import {
  addRun,
  emptyRunIndex,
  exactCountMax,
  type IndexedRun,
  lastRun,
  type RunIndex,
} from '../engine/run-index.ts';
import { emptyPartition } from '../engine/stored-partition.ts';
import { type FileEntry, type Files, readingAhead, type StoredFile } from '../files/files.ts';
import { beginsRecord, type ChainEnd, leftoversIn, lostBatch, scanSegment } from './scan.ts';
import {
  decodeFooter,
  type PartitionSummary,
  placeOf,
  readTrailer,
  type SegmentEnd,
  type SegmentSummary,
  type SummaryBase,
  type SummaryRun,
  trailerBytes,
} from './summary.ts';

/** Names of segments. */
export const namePattern: RegExp = /^(\d{10})\.segment$/;

/** A released segment that waits to be used again. */
export const spareName = 'spare';

/** Number of the first segment of a new store. */
export const firstNumber = 1;

export function segmentName(number: number): string {
  return `${String(number).padStart(10, '0')}.segment`;
}

/** A segment that has records. */
export interface FoundSegment extends SegmentEnd {
  readonly number: number;
  readonly byteLength: number;
  /** Only kept if there is no footer. */
  readonly summary: SegmentSummary | undefined;
  /** Where the next record can be added. Undefined if the segment is closed with a footer. */
  readonly endOffset: number | undefined;
}

interface SummedSegment {
  readonly number: number;
  readonly summary: SegmentSummary;
}

/** The segment of a run, the offset of its first byte in the file, and its size. */
type RunPlace = 'segmentNumber' | 'offset' | 'byteLength';
export type PlacedRun = IndexedRun<RunPlace>;
export type PlacedRuns = RunIndex<RunPlace>;

/** `addRun` for these columns, several times as fast as its loop over their names. */
export function addPlacedRun(runs: PlacedRuns, run: PlacedRun): void {
  assert(run.firstIndex > (lastRun(runs) ?? 0), 'runs ascend');
  const { columns } = runs;
  if (columns.firstIndex.length < exactCountMax) {
    addRun(runs, run);
    return;
  }
  columns.firstIndex.push(run.firstIndex);
  columns.segmentNumber.push(run.segmentNumber);
  columns.offset.push(run.offset);
  columns.byteLength.push(run.byteLength);
}

/** What is stored of a partition, and in which segments. */
export interface FoundPartition {
  readonly stored: StoredPartition;
  readonly runs: PlacedRuns;
  /** Numbers of the segments with the newest records. Undefined if there is none. */
  readonly hardStateAt: number | undefined;
  readonly base: PlacedBase | undefined;
  readonly compactionAt: number | undefined;
}

/** The newest record of a base. */
export interface PlacedBase extends SummaryBase {
  readonly segmentNumber: number;
}

export interface PlacedMetadata {
  /** The record of the value. */
  readonly record: Uint8Array;
  readonly segmentNumber: number;
}

export interface FoundStore {
  /** Oldest first, without gaps. */
  readonly segments: readonly FoundSegment[];
  /** A segment without records that can be used next. */
  readonly prepared: { readonly number: number; readonly byteLength: number } | undefined;
  /** Size of the spare file, if there is one. */
  readonly spareBytes: number | undefined;
  /** Ascending by id. */
  readonly partitions: readonly FoundPartition[];
  readonly metadata: ReadonlyMap<string, PlacedMetadata>;
  /** Where the remains of a batch were found and dropped. */
  readonly torn: UnreadableEnd | undefined;
}

/** Reads the content of the files, and makes it durable. @throws WAL_CORRUPT */
export async function findStore(files: Files): Promise<FoundStore> {
  const entries = await files.list();
  const listed = segmentsAmong(entries);
  const partitions = new Map<PartitionId, MergedPartition>();
  const metadata = new Map<string, PlacedMetadata>();
  const { segments, empty, torn } = await readSegments(files, listed, (segment) =>
    mergeSegment(partitions, metadata, segment),
  );
  const bases = await readBases(files, [...partitions.values()]);
  const found = Array.from(partitions, ([id, partition]) => finish(partition, bases.get(id)));
  found.sort((a, b) => a.stored.partitionId - b.stored.partitionId);
  const spareBytes = entries.find(({ name }) => name === spareName)?.byteLength;
  return { segments, prepared: empty, spareBytes, partitions: found, metadata, torn };
}

interface ListedSegment {
  readonly number: number;
  readonly name: string;
  readonly byteLength: number;
}

function segmentsAmong(entries: readonly FileEntry[]): readonly ListedSegment[] {
  const listed: ListedSegment[] = [];
  for (const { name, byteLength } of entries) {
    const match = namePattern.exec(name);
    if (match !== null) listed.push({ number: Number(match[1]), name, byteLength });
  }
  listed.sort((a, b) => a.number - b.number);
  for (let i = 1; i < listed.length; i++) {
    const number = must(listed[i - 1], 'there is one before').number + 1;
    if (listed[i]?.number !== number)
      throw corrupt('a file is missing', { file: segmentName(number) });
  }
  return listed;
}

/** The first place where a record is missing although there are records after it. */
interface Break {
  readonly segment: ListedSegment;
  readonly offset: number;
  /** Number of the batch that should be there. */
  readonly batch: number;
}

async function readSegments(
  files: Files,
  listed: readonly ListedSegment[],
  merge: (segment: SummedSegment) => void,
): Promise<Pick<FoundStore, 'segments' | 'torn'> & { readonly empty: FoundStore['prepared'] }> {
  const segments: FoundSegment[] = [];
  let before: ChainEnd = { crc: undefined, batch: undefined };
  let broken: Break | undefined;
  const doubtful: {
    readonly segment: ListedSegment;
    readonly from: number;
    readonly end: number;
  }[] = [];
  let empty: FoundStore['prepared'];
  let torn: FoundStore['torn'];
  let unsynced: Unsynced | undefined;
  const surplus: ListedSegment[] = [];
  for (const segment of listed) {
    const file = await files.open(segment.name, { create: false });
    try {
      const sealed = broken === undefined ? await readSealed(file, segment, before) : undefined;
      if (sealed !== undefined) {
        merge(sealed);
        unsynced = undefined;
        segments.push({ ...sealed, summary: undefined });
        before = { crc: sealed.lastCrc, batch: sealed.lastBatch };
        continue;
      }
      const bytes = await file.read({ position: 0, byteLength: segment.byteLength });
      const scanned = broken === undefined ? scanSegment(bytes, { ...segment, before }) : undefined;
      const offset = scanned?.endOffset ?? 0;
      if (scanned !== undefined && offset > 0) {
        const { number, byteLength } = segment;
        merge({ number, summary: scanned.summary });
        segments.push({ number, byteLength, ...scanned });
        const from = scanned.unsyncedOffset;
        unsynced = { name: segment.name, from, bytes: bytes.subarray(from, offset) };
        before = { crc: scanned.lastCrc, batch: scanned.lastBatch };
      } else if (empty === undefined) {
        empty = { number: segment.number, byteLength: segment.byteLength };
        // A segment without records is always the last one. For the oldest segment, no earlier one could show that
        // records are missing.
        broken ??= { segment, offset, batch: (before.batch ?? 0) + 1 };
      } else {
        surplus.push(segment);
      }
      const known = { number: segment.number, lastBatch: before.batch };
      const { syncedBatch, endOffset } = leftoversIn(bytes, offset, known);
      const place = broken ?? { segment, offset, batch: (before.batch ?? 0) + 1 };
      if (syncedBatch >= place.batch) throw await damageAt(files, place);
      if (endOffset > offset) {
        broken = place;
        doubtful.push({ segment, from: offset, end: endOffset });
      }
      if (endOffset > offset || beginsRecord(bytes, offset, before.crc))
        torn ??= { file: segment.name, offset };
    } finally {
      await file.close();
    }
  }
  checkEnd(listed, segments, empty);
  for (const remains of doubtful) await cut(files, remains);
  if (unsynced !== undefined) await writeAgain(files, unsynced);
  // The newest first, so that there is never a gap.
  for (const { name } of surplus.reverse()) {
    await files.remove(name);
    await files.syncNames();
  }
  return { segments, empty, torn };
}

/**
 * A footer is written only after the next file exists, and older files are removed only when a newer one has records.
 */
function checkEnd(
  listed: readonly ListedSegment[],
  segments: readonly FoundSegment[],
  empty: FoundStore['prepared'],
): void {
  const last = segments.at(-1);
  if (last !== undefined && last.endOffset === undefined && empty === undefined)
    throw corrupt('a file is missing', { file: segmentName(last.number + 1) });
  const [oldest] = listed;
  if (last === undefined && oldest !== undefined && oldest.number > firstNumber)
    throw corrupt('the records are missing', { file: oldest.name });
}

async function damageAt(files: Files, { segment, offset }: Break): Promise<Error> {
  const { number, name, byteLength } = segment;
  const file = await files.open(name, { create: false });
  try {
    return lostBatch(await file.read({ position: 0, byteLength }), { number, name, offset });
  } finally {
    await file.close();
  }
}

const zerosBytesMax = 1_048_576;

/** Overwrites a torn write, which was never acknowledged. */
async function cut(
  files: Files,
  torn: { readonly segment: ListedSegment; readonly from: number; readonly end: number },
): Promise<void> {
  const file = await files.open(torn.segment.name, { create: false });
  try {
    for (let at = torn.from; at < torn.end; at += zerosBytesMax) {
      await file.write([new Uint8Array(Math.min(zerosBytesMax, torn.end - at))], at);
    }
    await file.sync();
  } finally {
    await file.close();
  }
}

/** The last batches of the store, which may be only in the page cache. */
interface Unsynced {
  readonly name: string;
  readonly from: number;
  readonly bytes: Uint8Array;
}

/** A sync alone is not enough: after a failed one, Linux keeps the pages that it could not write, and calls them clean. */
async function writeAgain(files: Files, { name, from, bytes }: Unsynced): Promise<void> {
  const file = await files.open(name, { create: false });
  try {
    await file.write([bytes], from);
    await file.sync();
  } finally {
    await file.close();
  }
}

/** The part of a record's header that says which segment it belongs to and which record it follows. */
const joinBytes = { from: 8, end: 20 } as const;

/**
 * Reads the segment from its footer, if that is intact and the first record follows the previous segment. A footer is
 * written only after all records before it are synced.
 */
async function readSealed(
  file: StoredFile,
  segment: ListedSegment,
  before: ChainEnd,
): Promise<(FoundSegment & SummedSegment) | undefined> {
  const { number, byteLength } = segment;
  if (byteLength < trailerBytes) return undefined;
  const position = byteLength - trailerBytes;
  const trailer = readTrailer(await file.read({ position, byteLength: trailerBytes }), number);
  if (trailer === undefined || trailer.offset + trailer.byteLength > position) return undefined;
  const head = new ByteReader(
    await file.read({ position: 0, byteLength: joinBytes.end }),
    joinBytes.from,
  );
  const isOfSegment = head.uint32() === number;
  head.skip(4);
  if (!isOfSegment || (before.crc !== undefined && head.uint32() !== before.crc)) return undefined;
  const body = await file.read({ position: trailer.offset, byteLength: trailer.byteLength });
  if (crc32(body) !== trailer.crc) return undefined;
  const { lastCrc, lastBatch } = trailer;
  try {
    const summary = decodeFooter(body, trailer.offset);
    return { number, byteLength, summary, endOffset: undefined, lastCrc, lastBatch };
  } catch (error) {
    if (error instanceof MalformedBytesError) return undefined;
    throw error;
  }
}

export interface MergedRun extends SummaryRun {
  readonly segmentNumber: number;
}

/** A partition while the segments are merged. */
export interface MergedPartition {
  readonly partitionId: PartitionId;
  hardState: HardState;
  hardStateAt: number | undefined;
  base: PlacedBase | undefined;
  compaction: CompactionMark;
  compactionAt: number | undefined;
  /** Ascending. There may be gaps until the copies of runs from removed segments are merged. */
  runs: MergedRun[];
}

/** Adds the changes of the next segment. */
export function mergeSegment(
  partitions: Map<PartitionId, MergedPartition>,
  metadata: Map<string, PlacedMetadata>,
  { number, summary }: SummedSegment,
): void {
  for (const [name, record] of summary.metadata) {
    if (record === undefined) metadata.delete(name);
    else metadata.set(name, { record: record.slice(), segmentNumber: number });
  }
  for (const [partitionId, changes] of summary.partitions) {
    const known = partitions.get(partitionId);
    const partition = known ?? emptyMergedPartition(partitionId);
    if (known === undefined) partitions.set(partitionId, partition);
    mergeChanges(partition, changes, number);
  }
}

function emptyMergedPartition(partitionId: PartitionId): MergedPartition {
  return {
    partitionId,
    hardState: emptyHardState,
    hardStateAt: undefined,
    base: undefined,
    compaction: { index: 0, term: 0 },
    compactionAt: undefined,
    runs: [],
  };
}

function mergeChanges(
  partition: MergedPartition,
  changes: PartitionSummary,
  segmentNumber: number,
): void {
  const { hardState, base, dropped, compaction, cutIndex, moved, runs } = changes;
  if (hardState !== undefined) {
    partition.hardState = hardState;
    partition.hardStateAt = segmentNumber;
  }
  if (base !== undefined) partition.base = { ...base, segmentNumber };
  if (dropped !== undefined) partition.runs = [];
  const mark = compaction ?? dropped;
  if (mark !== undefined) {
    partition.compaction = mark;
    partition.compactionAt = segmentNumber;
  }
  if (cutIndex > 0) partition.runs.length = placeOf(partition.runs, cutIndex);
  if (moved.length > 0) partition.runs = withMoved(partition.runs, moved, segmentNumber);
  for (const run of runs) partition.runs.push(mergedRun(run, segmentNumber));
}

/** Spelled out: a spread takes several times the time and the memory. */
function mergedRun(run: SummaryRun, segmentNumber: number): MergedRun {
  const { firstIndex, term, entryCount, offset, byteLength } = run;
  return { firstIndex, term, entryCount, offset, byteLength, segmentNumber };
}

/** Merges two sorted lists. A copy replaces the run with the same first index. There may be many of both. */
function withMoved(
  runs: readonly MergedRun[],
  moved: readonly SummaryRun[],
  segmentNumber: number,
): MergedRun[] {
  const merged: MergedRun[] = [];
  let at = 0;
  for (const run of moved) {
    for (; at < runs.length; at++) {
      const kept = runs[at] as MergedRun;
      if (kept.firstIndex >= run.firstIndex) break;
      merged.push(kept);
    }
    if (runs[at]?.firstIndex === run.firstIndex) at += 1;
    merged.push(mergedRun(run, segmentNumber));
  }
  for (; at < runs.length; at++) merged.push(runs[at] as MergedRun);
  return merged;
}

function finish(partition: MergedPartition, storedBase: LogBase | undefined): FoundPartition {
  const { partitionId, hardState, hardStateAt, compaction, compactionAt } = partition;
  const { runs, lastIndex, termRuns } = joinedRuns(partition);
  const base = storedBase ?? emptyPartition(partitionId).base;
  if (base.index < compaction.index) {
    throw corrupt('base below the compaction mark', { partitionId, index: base.index });
  }
  if (base.index > lastIndex) throw missing(partitionId, lastIndex + 1);
  return {
    stored: {
      partitionId,
      hardState,
      base,
      compactedIndex: compaction.index,
      compactedTerm: compaction.term,
      lastIndex,
      termRuns,
    },
    runs,
    hardStateAt,
    base: partition.base,
    compactionAt,
  };
}

/**
 * The index after the run's last entry that was not replaced; 0 if no entry above the compaction mark is left.
 *
 * Entries are replaced from the next run's first index on. If that run was compacted, it may be gone while a copy of
 * this one still exists, with its replaced entries. Its term is then below the term of the mark, which no run has that
 * continues above the mark.
 */
export function liveEnd(
  run: MergedRun,
  around: { readonly next: MergedRun | undefined; readonly compaction: CompactionMark },
): LogIndex {
  const { next, compaction } = around;
  if (run.firstIndex <= compaction.index && run.term < compaction.term) return 0;
  const ownEnd = run.firstIndex + run.entryCount;
  return Math.min(ownEnd, next?.firstIndex ?? ownEnd);
}

/** The runs above the compaction mark. There must be no gap between them. */
function joinedRuns({ partitionId, compaction, runs }: MergedPartition): {
  readonly runs: PlacedRuns;
  readonly lastIndex: LogIndex;
  readonly termRuns: readonly TermRun[];
} {
  const placed: PlacedRuns = emptyRunIndex('segmentNumber', 'offset', 'byteLength');
  const termRuns: TermRun[] = [];
  let lastIndex = compaction.index;
  let lastTerm = compaction.term;
  for (let i = 0; i < runs.length; i++) {
    const run = runs[i] as MergedRun;
    const endIndex = liveEnd(run, { next: runs[i + 1], compaction });
    if (endIndex <= compaction.index + 1) continue;
    if (run.firstIndex > lastIndex + 1) throw missing(partitionId, lastIndex + 1);
    if (run.term < lastTerm) {
      throw corrupt(`term falls to ${run.term}`, { partitionId, index: run.firstIndex });
    }
    if (run.firstIndex <= (lastRun(placed) ?? 0)) {
      throw corrupt('runs out of order', { partitionId, index: run.firstIndex });
    }
    if (run.term !== termRuns.at(-1)?.term) {
      const firstIndex = Math.max(run.firstIndex, compaction.index + 1);
      termRuns.push({ firstIndex, term: run.term });
    }
    addPlacedRun(placed, run);
    lastIndex = endIndex - 1;
    lastTerm = run.term;
  }
  return { runs: placed, lastIndex, termRuns };
}

const pieceBytes = 65_536;

/** Reads the records of the bases, neighbours together. @throws WAL_CORRUPT */
async function readBases(
  files: Files,
  partitions: readonly MergedPartition[],
): Promise<Map<PartitionId, LogBase>> {
  const places = partitions
    .flatMap(({ partitionId, base }) => (base === undefined ? [] : [{ partitionId, ...base }]))
    .sort((a, b) => a.offset - b.offset);
  const bases = new Map<PartitionId, LogBase>();
  for (const [name, group] of Map.groupBy(places, (each) => segmentName(each.segmentNumber))) {
    const file = await files.open(name, { create: false });
    try {
      const read = readingAhead((range) => file.read(range), pieceBytes);
      for (const { partitionId, offset, byteLength, index } of group) {
        const bytes = await read({ position: offset, byteLength });
        const where = { partitionId, index, record: 'base', file: name, offset };
        // A copy, because the base keeps its bytes.
        const base = decoded(where, () => decodeBase(bytes.slice()));
        if (base.index !== index) throw corrupt(`base of index ${base.index}`, where);
        bases.set(partitionId, base);
      }
    } finally {
      await file.close();
    }
  }
  return bases;
}

/** The value of metadata. @throws WAL_CORRUPT */
export function metadataValue(name: string, { record, segmentNumber }: PlacedMetadata): Uint8Array {
  const file = segmentName(segmentNumber);
  return decoded({ record: `metadata ${name}`, file }, () => decodeMeta(record));
}
