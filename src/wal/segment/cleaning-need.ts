// Decides when the cleaner (`cleaner.ts`) frees a segment, and which. With ample space, it lets
// dead data gather, so that it copies little. On a disk that is about to refuse batches it makes a
// sweep: it goes through all segments, whatever that costs, until next to nothing is dead.
//
// It takes the oldest segment, unless the store has lasting logs, whose entries would then be
// copied again and again. Such a store frees the segment with the lowest share of live records.
//
// Some dead space returns with every copy, such as the unused ends of segments. So both ways are
// bounded by what callers have changed, and an idle store comes to rest.

import { must } from '../../base/assert.ts';
import { batchRoomBytesOf, freeBytesMin, keptFreeBytesOf, roomBytesMaxOf } from './room.ts';
import { type Candidate, type Search, searchSparsest } from './sparsest.ts';
import { nextNumber, type Segment, type SegmentStore } from './store.ts';

/** While cleaning is due, the cleaner gets through this many bytes for each byte of a batch. */
const cleanedPerWritten = 4;
/**
 * Cleaning is due when the dead data exceeds this share of the live data, plus `deadSegmentsMax`.
 * Even if all live data must be copied first, the dead data has then grown only to the same size.
 */
const deadShareMax = 1 - 1 / cleanedPerWritten;
const deadSegmentsMax = 3;
/**
 * The same limit for a segment that is wholly dead while there already is a spare file.
 * Such a segment is left to wait until it can become the spare, because reusing a file takes half
 * the disk traffic of a new one. A checkpoint of the default size frees about this many segments at
 * once. On a disk that is nearly full, no segment waits.
 */
const idleSegmentsMax = 5;
/** Each byte that is written or dies allows the cleaner to copy this many. */
const copiedPerChanged = 2;
/**
 * A sweep begins this many segments before batches are refused: one for its copies, and one for the
 * batches that come meanwhile.
 */
const earlySegments = 2;
/**
 * With lasting logs, copying goes on until the dead data is down to this share of the live data,
 * plus a segment. The copies from many segments then lie close together, in segments that can stay.
 * One segment at a time would spread them among short-lived entries, to be copied again.
 */
const deadShareAfterBurst = 1 / 2;
/** With lasting logs, a segment with a higher share of live records stays. */
const liveShareMax = 1 / (1 + deadShareAfterBurst);
/** The same in a sweep. Copies may leave a sixteenth of a segment unused, so more gains nothing. */
const sweptLiveShareMax = 7 / 8;

export interface CleaningNeed {
  /** What may still be copied outside of a sweep. */
  allowedBytes: number;
  /** What callers have written or compacted, and no complete sweep has looked at. */
  unsweptBytes: number;
  /** A batch or a snapshot has found no space since the cleaner last looked. */
  hasRefused: boolean;
  sweep: Sweep | undefined;
  /** Whether copying has begun, and has not reached `deadShareAfterBurst` yet. */
  isInBurst: boolean;
  search: Search | undefined;
}

interface Sweep {
  /** It ends before this segment, and then has looked at `bytes` of the unswept. */
  readonly endNumber: number;
  readonly bytes: number;
  /** What is left of the room that batches had when it began. */
  batchRoomBytes: number;
}

/** A store that was just opened may copy everything once. */
export function newCleaningNeed({ totalBytes }: SegmentStore): CleaningNeed {
  return {
    allowedBytes: totalBytes,
    unsweptBytes: totalBytes,
    hasRefused: false,
    sweep: undefined,
    isInBurst: false,
    search: undefined,
  };
}

/** Notes the bytes that a caller's batch has written or made dead. */
export function noteChanged(store: SegmentStore, need: CleaningNeed, bytes: number): void {
  need.allowedBytes = Math.min(need.allowedBytes + copiedPerChanged * bytes, store.totalBytes);
  need.unsweptBytes += bytes;
}

/**
 * Charges a batch to the room that batches had before the sweep, whose copies use the space that
 * was kept for them. @returns what the batch must leave free
 */
export function claimBatchRoom(store: SegmentStore, need: CleaningNeed, bytes: number): number {
  const { sweep } = need;
  if (sweep === undefined || bytes > sweep.batchRoomBytes) return keptFreeBytesOf(store);
  sweep.batchRoomBytes -= bytes;
  return freeBytesMin;
}

export function noteCopied(need: CleaningNeed, bytes: number): void {
  if (need.sweep === undefined) need.allowedBytes -= bytes;
}

/** How far the cleaner is behind after a caller's batch of `writtenBytes`. */
export function behindBytesAfter(
  store: SegmentStore,
  { need, behindBytes }: { readonly need: CleaningNeed; readonly behindBytes: number },
  writtenBytes: number,
): number {
  const isDue = need.isInBurst || hasTooMuchDead(store, deadSegmentsMax);
  return isDue ? behindBytes + cleanedPerWritten * writtenBytes : 0;
}

/**
 * The segment to free now, if any. There are at least two. Begins and ends the sweeps and bursts.
 * @param damaged segments that cannot be freed
 */
export function nextVictim(
  store: SegmentStore,
  need: CleaningNeed,
  damaged: readonly Segment[],
): Segment | undefined {
  if (store.hasLastingLogs) return sparseVictim(store, need, damaged);
  const oldest = must(store.segments[0], 'there is a segment to free');
  if (damaged.includes(oldest)) return undefined;
  reviewSweep(store, need, need.sweep !== undefined && oldest.number >= need.sweep.endNumber);
  return isDueFor(store, need, oldest) ? oldest : undefined;
}

function sparseVictim(
  store: SegmentStore,
  need: CleaningNeed,
  damaged: readonly Segment[],
): Segment | undefined {
  reviewSweep(store, need, need.sweep !== undefined && !sparsestOf(store, need, damaged));
  const victim = sparsestOf(store, need, damaged)?.segment;
  const { totalBytes, liveBytes, segmentBytes } = store;
  const hasEnoughDead = totalBytes - liveBytes > deadShareAfterBurst * liveBytes + segmentBytes;
  if (victim === undefined || !hasEnoughDead) need.isInBurst = false;
  if (victim === undefined || !isDueFor(store, need, victim)) return undefined;
  if (victim.liveBytes > 0 && need.sweep === undefined) need.isInBurst = true;
  return victim;
}

/** The segment that costs least to free, if that is worth it. */
function sparsestOf(
  store: SegmentStore,
  need: CleaningNeed,
  excluded: readonly Segment[],
): Candidate | undefined {
  const { sweep } = need;
  const endNumber = sweep?.endNumber ?? nextNumber(store);
  need.search = searchSparsest(store, need.search, { endNumber, excluded });
  const { found } = need.search;
  const shareMax = sweep === undefined ? liveShareMax : sweptLiveShareMax;
  return found !== undefined && found.liveShare <= shareMax ? found : undefined;
}

function isDueFor(store: SegmentStore, need: CleaningNeed, victim: Segment): boolean {
  // Copies that cannot be finished would only take the last space, with every refused batch.
  if (need.sweep !== undefined) return victim.liveBytes <= roomBytesMaxOf(store);
  if (need.allowedBytes <= 0) return false;
  if (need.isInBurst) return true;
  if (victim.liveBytes > 0) return hasTooMuchDead(store, deadSegmentsMax);
  // The segment has no live entries. Take it now if its file is needed as the spare.
  if (!store.hasSpareFile || hasTooMuchDead(store, idleSegmentsMax)) return true;
  return isNearlyFull(store, idleSegmentsMax);
}

function reviewSweep(store: SegmentStore, need: CleaningNeed, isSweepDone: boolean): void {
  const { segmentBytes } = store;
  const { hasRefused, sweep } = need;
  need.hasRefused = false;
  if (sweep !== undefined && isSweepDone) {
    need.unsweptBytes -= sweep.bytes;
    need.sweep = undefined;
  }
  // Space returns only in whole files.
  if (deadBytesOf(store) < segmentBytes) need.sweep = undefined;
  else if (need.sweep === undefined && need.unsweptBytes >= segmentBytes) {
    if (hasRefused || isNearlyFull(store, earlySegments))
      need.sweep = {
        endNumber: nextNumber(store),
        bytes: need.unsweptBytes,
        batchRoomBytes: batchRoomBytesOf(store),
      };
  }
}

/** The dead space, without the end of the last segment, which batches have yet to fill. */
function deadBytesOf(store: SegmentStore): number {
  const last = must(store.segments.at(-1), 'there is a segment');
  const unusedBytes = store.isSealed ? 0 : last.byteLength - store.endOffset;
  return store.totalBytes - store.liveBytes - unusedBytes;
}

/** Whether so many more segments would make the disk refuse batches. */
function isNearlyFull(store: SegmentStore, segmentCount: number): boolean {
  return batchRoomBytesOf(store) < segmentCount * store.segmentBytes;
}

function hasTooMuchDead(store: SegmentStore, segmentsMax: number): boolean {
  const { totalBytes, liveBytes, segmentBytes } = store;
  return totalBytes - liveBytes > deadShareMax * liveBytes + segmentsMax * segmentBytes;
}
