// Decides when segment files are sparse (have holes) instead of preallocated. A file that is filled
// with zeros first has quick syncs, because they change no metadata of the file system, but every
// byte is written twice. For long batches the bytes cost more than the sync, so their files are
// left unallocated. Holes read as zeros, so readers see no difference. A write into a hole can find
// the disk full. It is then undone, and its file takes no more batches (`isExhausted`).

import { blockBytes, blockEnd } from '../files/direct-writes.ts';
import { isOutOfSpace, type StoredFile } from '../files/files.ts';
import type { SegmentStore } from './store.ts';
import { syncProofOffset } from './sync-proof.ts';

/**
 * Batches count as long if their average size reaches this, or 1/128 of a segment if that is less.
 */
const longBytesMax = 131_072;

function longBytesOf({ segmentBytes }: SegmentStore): number {
  return Math.min(segmentBytes >>> 7, longBytesMax);
}

/** Whether the next file should have holes. */
export function wantsHoles(store: SegmentStore): boolean {
  if (store.isExhausted || store.files.allowsHoles?.() !== true) return false;
  return store.batchBytes >= longBytesOf(store);
}

/**
 * Gives a new file its size, and allocates only what must be writable on a full disk: the block of
 * the first record, and those of the sync proof (`sync-proof.ts`) and the trailer.
 */
export async function allocateEnds(file: StoredFile, byteLength: number): Promise<void> {
  const offset = syncProofOffset(byteLength);
  await file.write([new Uint8Array(blockBytes)], 0);
  await file.write([new Uint8Array(byteLength - offset)], offset);
  await file.sync();
}

/**
 * If batches have become short in a file with holes, writes zeros after the batch that ends at
 * `end`. Otherwise the syncs of those batches would keep allocating blocks, which is slow. This
 * way, one sync allocates the blocks of many batches.
 */
export function fillAhead(
  store: SegmentStore,
  file: StoredFile,
  end: number,
): Promise<void> | undefined {
  if (file.hasHoles !== true || store.isExhausted || end <= store.filledOffset) return undefined;
  const longBytes = longBytesOf(store);
  if (4 * Math.max(store.batchBytes, end - store.endOffset) >= longBytes) return undefined;
  const from = blockEnd(end);
  store.filledOffset = Math.min(blockEnd(from + 2 * longBytes), syncProofOffset(file.byteLength));
  if (from >= store.filledOffset) return undefined;
  return file.write([new Uint8Array(store.filledOffset - from)], from);
}

/**
 * Whether a write failed only because the disk was too full to allocate a block of a sparse file.
 */
export function isHoleRefused({ files }: SegmentStore, error: unknown): boolean {
  return isOutOfSpace(error) && files.allowsHoles?.() === true;
}
