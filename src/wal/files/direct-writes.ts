// Lays out writes that bypass the page cache (`O_DIRECT`): whole blocks, from aligned memory. A log
// is rarely read, and caching the log costs more processor time than everything else in a large
// write. `node-file.ts` makes the system calls.
//
// This is done only on ext4 and XFS, because other file systems may not keep cached reads coherent.
// The first read of an entry then goes to the disk.

import { constants } from 'node:fs';
import { diskFiguresAt } from './free-bytes.ts';

/** A multiple of the sector size of all usual disks. */
export const blockBytes = 4_096;
/** The most bytes that one system call writes. */
export const directBytesMax = 4_194_304;

/** ext4 and XFS. They keep cached reads coherent with direct writes; not every file system does. */
const coherentTypes: readonly number[] = [0xef53, 0x5846_5342];

/** Whether files in this directory can be written directly. */
export function hasDirectWrites(directory: string): boolean {
  return 'O_DIRECT' in constants && coherentTypes.includes(diskFiguresAt(directory)?.type ?? 0);
}

/**
 * Memory for one direct write. V8 gives a resizable buffer pages of its own, so the buffer is
 * aligned.
 */
export function alignedBuffer(): Uint8Array {
  return new Uint8Array(new ArrayBuffer(directBytesMax, { maxByteLength: directBytesMax }));
}

export function blockStart(position: number): number {
  return position - (position % blockBytes);
}

export function blockEnd(position: number): number {
  return blockStart(position + blockBytes - 1);
}

/**
 * Yields `head` and `parts` as whole blocks in `buffer`, which is overwritten for each chunk. Zeros
 * fill the last block.
 *
 * @param head what the first block holds before the parts
 */
export function* wholeBlocks(
  buffer: Uint8Array,
  head: Uint8Array,
  parts: readonly Uint8Array[],
): Generator<Uint8Array> {
  buffer.set(head);
  let used = head.length;
  for (let part of parts) {
    while (used + part.length > buffer.length) {
      const count = buffer.length - used;
      buffer.set(part.subarray(0, count), used);
      yield buffer;
      part = part.subarray(count);
      used = 0;
    }
    buffer.set(part, used);
    used += part.length;
  }
  yield buffer.fill(0, used, blockEnd(used)).subarray(0, blockEnd(used));
}
