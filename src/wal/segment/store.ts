// The state of an open segment store, and access to its files. The store appends the logs of all
// partitions to a series of files, the segments. Records are added to the last segment, and another
// one is removed once nothing in it is needed. The cleaner hastens that by copying the records that
// are still needed (live) to the last segment.
//
// A record may replace entries in older segments, or drop a whole log. If it were removed before
// those entries, they would come back at the next `open`. So segments are removed oldest first,
// unless a tombstone (`tombstone.ts`) takes over these effects.
//
// Copying can have the same effect. A copy of a run (a record with contiguous entries of one term)
// may be whole although a later run has overwritten its last entries. That later run may then be
// removed before the copy. `liveEnd` in `merge.ts` keeps the overwritten entries from coming back.

import { assert, must } from '../../base/assert.ts';
import { countBefore } from '../../base/binary-search.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { emptyPartition } from '../engine/stored-partition.ts';
import type { Files, StoredFile } from '../files/files.ts';
import type { ExtentTable } from './extents.ts';
import { firstNumber, segmentName } from './names.ts';
import type { FoundStore } from './open.ts';
import type { PlacedMetadata, PlacedRun, SegmentPartition } from './places.ts';
import { emptyPlacedRuns } from './places.ts';
import { type SegmentSummary, spaceOfRun } from './summary.ts';
import type { SyncProof } from './sync-proof.ts';
import type { Cuts, SealedSegment, Tombstone } from './tombstone.ts';

/** How many sealed segments (full, and closed with a footer) stay open for reading. */
const openFilesMax = 64;

export interface Segment {
  readonly number: number;
  readonly byteLength: number;
  /** Open, or being opened. */
  file: Promise<StoredFile> | undefined;
  /**
   * The space of the runs in it that are needed, with their headers and their share of the footer.
   */
  liveBytes: number;
  /** Reads in progress. */
  readerCount: number;
  /** Called when the last read has ended. */
  onIdle: (() => void) | undefined;
  /** Present for the current segment, and for a segment without a footer. */
  summary: SegmentSummary | undefined;
  /** Where its records have replaced or dropped entries. Mere appends are left out. */
  readonly cuts: Cuts;
  /** Present at the latest when a later segment has begun. */
  sealed: SealedSegment | undefined;
  /** Stands for the removed segments between the previous one and this one, if there are any. */
  tombstone: Tombstone | undefined;
  /** Present if the index may have extents of it. */
  extents: ExtentTable | undefined;
}

export interface SegmentStore {
  readonly files: Files;
  readonly path: string;
  readonly segmentBytes: number;
  readonly partitions: Map<PartitionId, SegmentPartition>;
  readonly metadata: Map<string, PlacedMetadata>;
  /** Oldest first. Records are added to the last segment unless `isSealed` is set. */
  readonly segments: Segment[];
  isSealed: boolean;
  /** Whether some logs keep their entries for long, so that any segment may be freed. */
  hasLastingLogs: boolean;
  /** How many runs have died since `open`. */
  deadRunCount: number;
  /** The sums of `byteLength` and `liveBytes` over `segments`. */
  totalBytes: number;
  liveBytes: number;
  /** The size of the longest segment since `open`, and at least `segmentBytes`. */
  longestBytes: number;
  /** The number of the oldest segment that may have live records. */
  oldestNeeded: number;
  /** The `oldestNeeded` that this process has recorded in the last segment, if any. */
  recordedOldest: number | undefined;
  /** Whether the file `usedName` exists. */
  isMarkedUsed: boolean;
  /**
   * Whether there is a spare file of `segmentBytes`: the file of a removed segment, kept for reuse
   * so that the next segment need not be allocated.
   */
  hasSpareFile: boolean;
  /**
   * The size of the reserve file, if there is one: a short, preallocated file that becomes the next
   * segment on a full disk, so that the node can still start and vote.
   */
  reserveBytes: number | undefined;
  /** Where the next record begins in the last segment. */
  endOffset: number;
  /**
   * If the last segment is a sparse file: the end of the zeros that were written ahead of its
   * records.
   */
  filledOffset: number;
  /**
   * Whether the last segment takes no more batches, because it is a sparse file and a write to it
   * failed on a full disk (ENOSPC).
   */
  isExhausted: boolean;
  /** The average size of recent batches. */
  batchBytes: number;
  /**
   * Where batches are encoded. A new buffer for each batch would cost page faults and garbage
   * collections.
   */
  readonly encodeBuffer: Uint8Array;
  lastCrc: number;
  lastBatch: number;
  /** Invariant: syncedBatch <= lastBatch */
  syncedBatch: number;
  /** Tracks the extra record that tells recovery which batches were synced (`sync-proof.ts`). */
  syncProof: SyncProof;
  /** The next segment, whose file is created in advance so that no write waits for it. */
  nextSegment: Segment | undefined;
  pendingPreallocation: Promise<void> | undefined;
  /** A promise chain that serializes the creation, renaming and removal of files. */
  directoryChanges: Promise<void>;
  /** Segments with an open file, the least recently used first. */
  readonly openFiles: Set<Segment>;
}

export function newStore(
  files: Files,
  found: FoundStore,
  options: { readonly path: string; readonly segmentBytes: number },
): SegmentStore {
  const last = found.segments.at(-1);
  const store: SegmentStore = {
    files,
    ...options,
    partitions: new Map(),
    metadata: new Map(found.metadata),
    segments: found.segments.map(
      ({ number, byteLength, summary, cuts, sealed, tombstone, extents }) => ({
        ...segmentOf(number, byteLength, summary),
        cuts,
        sealed,
        tombstone,
        extents,
      }),
    ),
    hasLastingLogs: found.segments.some(({ tombstone }) => tombstone !== undefined),
    deadRunCount: 0,
    isSealed: last?.endOffset === undefined,
    totalBytes: found.segments.reduce((sum, { byteLength }) => sum + byteLength, 0),
    liveBytes: 0,
    longestBytes: found.segments.reduce(
      (most, each) => Math.max(most, each.byteLength),
      options.segmentBytes,
    ),
    oldestNeeded: found.segments[0]?.number ?? firstNumber,
    recordedOldest: undefined,
    isMarkedUsed: found.isMarkedUsed,
    hasSpareFile: found.spareBytes === options.segmentBytes,
    endOffset: last?.endOffset ?? 0,
    reserveBytes: found.reserveBytes,
    filledOffset: 0,
    isExhausted: false,
    batchBytes: 0,
    encodeBuffer: new Uint8Array(options.segmentBytes >>> 4),
    lastCrc: last?.lastCrc ?? 0,
    // A new store numbers its batches from a secret random number. So recovery (`leftoversIn` in
    // `scan.ts`) can distinguish real records from entry data that only looks like a record.
    lastBatch: last?.lastBatch ?? files.secretNumber?.() ?? 0,
    syncedBatch: last?.lastBatch ?? 0,
    syncProof: { unprovenBatch: last?.lastBatch, isWritten: true },
    nextSegment: undefined,
    pendingPreallocation: undefined,
    directoryChanges: Promise.resolve(),
    openFiles: new Set(),
  };
  if (found.prepared !== undefined && found.prepared.number === nextNumber(store)) {
    store.nextSegment = segmentOf(found.prepared.number, found.prepared.byteLength, undefined);
  }
  for (const partition of found.partitions) {
    store.partitions.set(partition.stored.partitionId, partition);
    const { segmentNumber, byteLength } = partition.runs.columns;
    for (let at = 0; at < segmentNumber.length; at++)
      noteLive(store, {
        segmentNumber: segmentNumber[at] as number,
        byteLength: byteLength[at] as number,
      });
  }
  return store;
}

export function newPartition(partitionId: PartitionId): SegmentPartition {
  return {
    stored: emptyPartition(partitionId),
    storedBatch: 0,
    runs: emptyPlacedRuns(),
    hardStateAt: undefined,
    base: undefined,
    compactionAt: undefined,
  };
}

export function segmentOf(
  number: number,
  byteLength: number,
  summary: SegmentSummary | undefined,
): Segment {
  const unopened = { readerCount: 0, onIdle: undefined, file: undefined };
  const unwritten = {
    cuts: new Map(),
    sealed: undefined,
    tombstone: undefined,
    extents: undefined,
  };
  return { number, byteLength, liveBytes: 0, summary, ...unopened, ...unwritten };
}

export function nextNumber(store: SegmentStore): number {
  const last = store.segments.at(-1);
  return last === undefined ? firstNumber : last.number + 1;
}

export function segmentAt({ segments }: SegmentStore, number: number): Segment {
  // The newest segments are asked for most, and their numbers seldom have gaps.
  const newest = must(segments.at(-1), 'a place is in a segment').number;
  const guessed = segments[Math.max(0, segments.length - 1 - (newest - number))];
  return guessed?.number === number ? guessed : searchSegment(segments, number);
}

function searchSegment(segments: readonly Segment[], number: number): Segment {
  const found = segments[countBefore(segments, (each) => each.number < number)];
  assert(found?.number === number, 'segments that are needed are kept');
  return found;
}

export function noteLive(
  store: SegmentStore,
  run: Pick<PlacedRun, 'segmentNumber' | 'byteLength'>,
): void {
  segmentAt(store, run.segmentNumber).liveBytes += spaceOfRun(run.byteLength);
  store.liveBytes += spaceOfRun(run.byteLength);
}

export function noteDead(
  store: SegmentStore,
  runs: readonly Pick<PlacedRun, 'segmentNumber' | 'byteLength'>[],
): void {
  for (const { segmentNumber, byteLength } of runs) {
    segmentAt(store, segmentNumber).liveBytes -= spaceOfRun(byteLength);
    store.liveBytes -= spaceOfRun(byteLength);
    store.deadRunCount += 1;
  }
}

/** The segment's file. Opens it if necessary. */
export function fileOf(store: SegmentStore, segment: Segment): Promise<StoredFile> {
  // The last segment is never closed, so its position in the LRU order does not matter.
  if (segment !== store.segments.at(-1)) store.openFiles.delete(segment);
  store.openFiles.add(segment);
  segment.file ??= store.files.open(segmentName(segment.number), {
    create: false,
    isAppended: true,
  });
  return segment.file;
}

/** Closes the least recently used files. */
async function closeOldest(store: SegmentStore): Promise<void> {
  const last = store.segments.at(-1);
  for (const segment of store.openFiles) {
    if (store.openFiles.size <= openFilesMax) return;
    if (segment.readerCount === 0 && segment !== last) await closeFile(store, segment);
  }
}

export async function closeFile(store: SegmentStore, segment: Segment): Promise<void> {
  store.openFiles.delete(segment);
  const { file } = segment;
  segment.file = undefined;
  // If the file could not be opened, the caller that needed the file has got the error.
  const opened = await file?.catch(() => undefined);
  await opened?.close();
}

/** Reads from a segment. The segment is not removed during the read. */
export async function readFrom(
  store: SegmentStore,
  segment: Segment,
  range: { readonly position: number; readonly byteLength: number },
): Promise<Uint8Array> {
  segment.readerCount += 1;
  try {
    const file = await fileOf(store, segment);
    return await file.read(range);
  } finally {
    endRead(segment);
    if (store.openFiles.size > openFilesMax) await closeOldest(store);
  }
}

/** Ends what has raised the segment's `readerCount`. */
export function endRead(segment: Segment): void {
  segment.readerCount -= 1;
  if (segment.readerCount === 0) segment.onIdle?.();
}

/** Makes all written batches durable. The batches in earlier segments are durable already. */
export async function syncLast(store: SegmentStore): Promise<void> {
  const last = store.segments.at(-1);
  if (last === undefined) return;
  await (await fileOf(store, last)).sync();
  store.syncedBatch = store.lastBatch;
}
