// Manages the files of the segment store, which appends all logs to a series of files
// (segments). Before a batch is written, `makeRoom` checks that it fits into the last segment. If
// not, it seals that segment with a footer (a summary of its records), and moves on to the next.
//
// Creating a file is slow, because it is filled with zeros, unless batches are so long that it is
// left sparse (`holes.ts`). So the next file is created in advance. Besides the segments, there
// are:
//
// - the prepared file (`store.nextSegment`): the next segment, still without records;
// - the draft: a new file under a temporary name, which is renamed when it is complete;
// - the spare: the file of a retired (no longer needed) segment, kept for reuse;
// - the reserve file: a short, allocated file that becomes the next segment on a full disk.
//
// A node must be able to start and vote on a full disk (`reserve.ts`). So some allocated space, the
// reserve, is kept for batches without data of the application (`mayUseReserve`). It is the end of
// the last segment. That end may be sparse, which is why there is a reserve file too.

import { assert, must } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { diskFullError } from '../engine/reserve.ts';
import type { StoreEvents } from '../engine/store-shell.ts';
import { blockEnd } from '../files/direct-writes.ts';
import { isOutOfSpace, type StoredFile, usedName } from '../files/files.ts';
import { allocateEnds, isHoleRefused, wantsHoles } from './holes.ts';
import { draftName, reserveName, segmentName, spareName } from './names.ts';
import { oldestNeededBytes, recordBytes, StreamKind, type StreamRecord } from './record.ts';
import {
  closeFile,
  fileOf,
  nextNumber,
  type Segment,
  type SegmentStore,
  segmentOf,
} from './store.ts';
import { foldSegment } from './store-extents.ts';
import { emptySummary, encodeFooter, footerBytesLikely, trailerBytes } from './summary.ts';
import { removeSyncProof } from './sync-proof.ts';
import { sealedOf } from './tombstone.ts';

/** Zeros are synced in chunks of this size, because the sync of a batch waits behind them. */
const zerosBytesMax = 2_097_152;
/**
 * If short batches go through the page cache, the zeros are written in chunks of this size. Linux
 * caches a file in the chunks of its first writes, and every later write and sync walks through a
 * whole chunk.
 */
const zerosBytesMin = 65_536;
/** Size limit of the first segment: a new store starts sooner with a short file. */
const firstBytesMax = 4_194_304;
/** The reserve is an eighth of a segment, up to this size. */
const reserveBytesMax = 2_097_152;
/**
 * What batches and large snapshots leave free on the disk: a copy-on-write file system needs
 * space even to overwrite.
 */
export const freeBytesMin = 8_388_608;
/**
 * A snapshot up to this size need only leave as much free, because its checkpoint may be all that
 * can free a full disk. Batches have left it that room beside the cleaner's.
 */
export const smallSnapshotBytes: number = freeBytesMin / 2;
/** What a record adds to the footer at most, unless it is metadata. */
const footerBytesPerRecord = 148;

let zeros: Uint8Array | undefined;

/** The space that a batch needs. */
export interface SpaceNeed {
  readonly byteLength: number;
  /** The size of the batch plus its likely share of the footer. */
  readonly roomBytes: number;
  readonly mayUseReserve: boolean;
  /** For the cleaner: all that it must still copy. On a full disk, a file for that much will do. */
  readonly restBytes?: number;
}

/** Counts the record of the oldest needed segment too, which may go ahead of any batch. */
export function spaceNeededFor(
  records: readonly StreamRecord[],
  mayUseReserve: boolean,
): SpaceNeed {
  let byteLength = oldestNeededBytes;
  let footerBytes = 0;
  for (const { kind, body } of records) {
    const bytes = recordBytes(body.byteLength);
    byteLength += bytes;
    footerBytes += kind === StreamKind.metadata ? bytes : Math.min(bytes / 2, footerBytesPerRecord);
  }
  return { byteLength, roomBytes: byteLength + footerBytes, mayUseReserve };
}

/**
 * What the cleaner needs in order to free any one segment. Batches and large snapshots leave that
 * much of the disk free, or dead segments could keep it full forever.
 */
function cleaningBytesOf(store: SegmentStore): number {
  return Math.min(store.liveBytes, store.longestBytes);
}

/** What the disk must have free before it takes an ordinary batch. */
export function keptFreeBytesOf(store: SegmentStore | undefined): number {
  return freeBytesMin + (store === undefined ? 0 : cleaningBytesOf(store));
}

/** The free space beyond what is kept. Negative if the disk refuses ordinary batches. */
export function batchRoomBytesOf(store: SegmentStore): number {
  return (store.files.freeBytes?.() ?? Number.POSITIVE_INFINITY) - keptFreeBytesOf(store);
}

/** No more than this can be written before a file is freed. */
export function roomBytesMaxOf(store: SegmentStore): number {
  const { nextSegment, hasSpareFile, segmentBytes, reserveBytes = 0 } = store;
  const fileBytes = (nextSegment?.byteLength ?? 0) + (hasSpareFile ? segmentBytes : 0);
  const freeBytes = store.files.freeBytes?.() ?? Number.POSITIVE_INFINITY;
  return leftBytesOf(store) + fileBytes + reserveBytes + freeBytes;
}

/** @throws DISK_FULL the disk has less free space than `neededBytes` */
export function checkFreeSpace(
  { files, path }: Pick<SegmentStore, 'files' | 'path'>,
  neededBytes: number,
): void {
  const freeBytes = files.freeBytes?.();
  if (freeBytes !== undefined && freeBytes < neededBytes)
    throw diskFullError(path, { freeBytes, neededBytes });
}

/** Runs `task` after the earlier changes of the directory. */
export function changeDirectory(store: SegmentStore, task: () => Promise<void>): Promise<void> {
  const done = store.directoryChanges.then(task);
  store.directoryChanges = done.catch(() => {});
  return done;
}

/**
 * Whether the last segment can take the batch. Until the next file is prepared, an ordinary batch
 * must leave the end of the segment free, as the reserve.
 */
export function hasRoom(store: SegmentStore, { roomBytes, mayUseReserve }: SpaceNeed): boolean {
  const reservedBytes =
    mayUseReserve || store.nextSegment !== undefined ? 0 : reserveBytesOf(store);
  return roomBytes + reservedBytes <= leftBytesOf(store);
}

/**
 * Makes sure that the last segment can take the batch.
 *
 * @throws DISK_FULL nothing was changed
 */
export async function makeRoom(store: SegmentStore, need: SpaceNeed): Promise<void> {
  if (hasRoom(store, need)) return;
  const { segmentBytes } = store;
  // The batch fits only by using the reserved end, which is released once the next file exists.
  if (need.roomBytes <= leftBytesOf(store)) return prepare(store, segmentBytes);
  const last = store.segments.at(-1);
  const nextSummary = emptySummary();
  const neededBytes = need.roomBytes + footerBytesLikely(nextSummary);
  const usualBytes = last === undefined ? Math.min(segmentBytes, firstBytesMax) : segmentBytes;
  try {
    await prepare(store, Math.max(usualBytes, neededBytes + reserveBytesOf(store)));
  } catch (error) {
    if (!isKommanderError(error, 'DISK_FULL')) throw error;
    // On a full disk, an essential batch (one without application data, such as a vote) may use the
    // reserve file as a short next segment. After a crash, that file may have been renamed already,
    // and is then `store.nextSegment`.
    const shortBytes = store.nextSegment?.byteLength ?? store.reserveBytes ?? 0;
    if (need.mayUseReserve && neededBytes <= shortBytes)
      await prepare(store, shortBytes, useReserveAsNextFile);
    else if (need.restBytes === undefined) throw error;
    else await prepare(store, blockEnd(neededBytes + need.restBytes + reserveBytesOf(store)));
  }
  if (last !== undefined && !store.isSealed) await seal(store, last);
  const next = must(store.nextSegment, 'it was prepared');
  next.summary = nextSummary;
  store.nextSegment = undefined;
  store.segments.push(next);
  store.totalBytes += next.byteLength;
  store.longestBytes = Math.max(store.longestBytes, next.byteLength);
  store.recordedOldest = undefined;
  store.isSealed = false;
  store.isExhausted = false;
  store.endOffset = 0;
  store.filledOffset = 0;
  store.syncProof = { unprovenBatch: undefined, isWritten: false };
}

/**
 * Creates the file `usedName`, which must follow the first segment. It only reveals later losses,
 * so it needs no sync, and a full disk puts it off until the next `open`.
 */
export async function markUsed(store: SegmentStore): Promise<void> {
  store.isMarkedUsed = true;
  try {
    await (await store.files.open(usedName, { create: true })).close();
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
  }
}

function reserveBytesOf({ segmentBytes }: SegmentStore): number {
  return Math.min(segmentBytes >>> 3, reserveBytesMax);
}

/** The space for more records in the last segment. */
function leftBytesOf(store: SegmentStore): number {
  const last = store.segments.at(-1);
  if (last === undefined || store.isSealed || store.isExhausted) return 0;
  const summary = must(last.summary, 'the current segment has a summary');
  return last.byteLength - store.endOffset - footerBytesLikely(summary);
}

/**
 * Starts to prepare the next segment when the last one is a third full, so that no write has to
 * wait for it. A full disk is ignored: the write that needs the segment tries again and reports it.
 * Any other error makes the store fail.
 */
export function prepareAhead(store: SegmentStore, events: StoreEvents): void {
  const last = must(store.segments.at(-1), 'something was written');
  if (store.endOffset * 3 < last.byteLength || store.nextSegment !== undefined) return;
  if (store.pendingPreallocation !== undefined) return;
  // A file that is not needed yet must not be the reason why batches are refused.
  if (!store.hasSpareFile && batchRoomBytesOf(store) < store.segmentBytes) return;
  prepare(store, store.segmentBytes).catch((error: unknown) => {
    if (!isKommanderError(error, 'DISK_FULL')) events.failed(error);
  });
}

/** Makes sure that `store.nextSegment` is a file of at least `byteLength`. @throws DISK_FULL */
async function prepare(
  store: SegmentStore,
  byteLength: number,
  provideFile = createNextFile,
): Promise<void> {
  if (store.pendingPreallocation !== undefined) await store.pendingPreallocation.catch(() => {});
  // A second file with the same number could replace the first one after records were written to
  // it.
  assert(store.pendingPreallocation === undefined, 'one file is prepared at a time');
  const { nextSegment } = store;
  if (nextSegment !== undefined && nextSegment.byteLength >= byteLength) return;
  const preparing = changeDirectory(store, async () => {
    try {
      await provideFile(store, byteLength);
    } catch (cause) {
      throw isOutOfSpace(cause) ? diskFull(store, byteLength, cause) : cause;
    }
    await store.files.syncNames();
    store.nextSegment = segmentOf(nextNumber(store), byteLength, undefined);
  });
  store.pendingPreallocation = preparing.finally(() => {
    store.pendingPreallocation = undefined;
  });
  await store.pendingPreallocation;
}

async function useReserveAsNextFile(store: SegmentStore): Promise<void> {
  await store.files.rename(reserveName, segmentName(nextNumber(store)));
  store.reserveBytes = undefined;
}

/**
 * Gives the name of the next segment to a file of the right size. Can be repeated after a failure.
 */
async function createNextFile(store: SegmentStore, byteLength: number): Promise<void> {
  const { files, nextSegment } = store;
  // The first segment is never sparse. Any other may be, even a reused one, so the reserve file
  // must exist first.
  const mayHaveHoles = store.segments.length > 0 && files.allowsHoles?.() === true;
  if (mayHaveHoles && store.reserveBytes === undefined) await makeReserve(store);
  const isRecycled = byteLength === store.segmentBytes && store.hasSpareFile;
  if (!isRecycled) await makeDraft(store, byteLength, wantsHoles(store));
  if (nextSegment !== undefined) {
    store.nextSegment = undefined;
    await closeFile(store, nextSegment);
  }
  // Replaces a prepared file that is too short, so that there is always a file after a footer.
  await files.rename(isRecycled ? spareName : draftName, segmentName(nextNumber(store)));
  if (isRecycled) store.hasSpareFile = false;
}

async function makeReserve(store: SegmentStore): Promise<void> {
  // Delete the spare file first: on a full disk, that is the only way to get space for the reserve.
  await store.files.remove(spareName);
  store.hasSpareFile = false;
  const byteLength = reserveBytesOf(store);
  await makeDraft(store, byteLength, false);
  await store.files.rename(draftName, reserveName);
  store.reserveBytes = byteLength;
}

async function makeDraft(
  store: SegmentStore,
  byteLength: number,
  hasHoles: boolean,
): Promise<void> {
  await store.files.remove(draftName);
  try {
    const file = await store.files.open(draftName, { create: true, isAppended: true });
    try {
      await (hasHoles ? allocateEnds(file, byteLength) : fill(store, file, byteLength));
    } finally {
      await file.close();
    }
  } catch (cause) {
    // The space is freed, because other writers need it too. The next attempt starts from the
    // beginning.
    await store.files.remove(draftName).catch(() => {});
    throw cause;
  }
}

/** Fills the file with zeros to allocate its blocks. So no batch in it can find the disk full. */
async function fill(store: SegmentStore, file: StoredFile, byteLength: number): Promise<void> {
  const isShort = file.isDirect !== true && store.batchBytes < zerosBytesMin;
  const chunkBytes = isShort ? zerosBytesMin : zerosBytesMax;
  zeros ??= new Uint8Array(zerosBytesMax);
  for (let at = 0; at < byteLength; at += chunkBytes) {
    const end = Math.min(at + chunkBytes, byteLength);
    await file.write([zeros.subarray(0, end - at)], at);
    if (end % zerosBytesMax === 0 || end === byteLength) await file.sync();
  }
}

function diskFull(store: SegmentStore, byteLength: number, cause: unknown): KommanderError {
  const { path } = store;
  return new KommanderError(
    `the disk of the log store ${path} has no space for the next segment of ${byteLength} bytes: free some space, and the store continues`,
    { code: 'DISK_FULL', details: { path, byteLength }, cause },
  );
}

/**
 * Closes the last segment with a footer. Its records are synced first, because the footer will be
 * trusted.
 */
async function seal(store: SegmentStore, last: Segment): Promise<void> {
  const file = await fileOf(store, last);
  if (store.syncedBatch < store.lastBatch) {
    await file.sync();
    store.syncedBatch = store.lastBatch;
  }
  const summary = must(last.summary, 'the current segment has a summary');
  const { endOffset: offset, lastCrc, lastBatch } = store;
  last.sealed = sealedOf(summary, store);
  const footerPosition = { segmentNumber: last.number, offset, lastCrc, lastBatch };
  const { body, trailer } = encodeFooter(summary, footerPosition);
  // The footer only makes `open` faster. Without a footer, `open` reads the records.
  let hasFooter = offset + body.byteLength + trailerBytes <= last.byteLength;
  try {
    if (hasFooter) await file.write([body], offset);
  } catch (error) {
    if (!isHoleRefused(store, error)) throw error;
    hasFooter = false;
  }
  // The sync proof is an extra record near the end of the file, which only the last segment may
  // have (`sync-proof.ts`).
  if (store.syncProof.isWritten)
    await removeSyncProof(file, hasFooter ? offset + body.byteLength : offset);
  if (!hasFooter) return;
  await file.write([trailer], last.byteLength - trailerBytes);
  // The cleaner may ask for the room that is left before the next segment has begun.
  store.isSealed = true;
  last.summary = undefined;
  if (store.hasLastingLogs) foldSegment(store, last, { body, offset });
}
