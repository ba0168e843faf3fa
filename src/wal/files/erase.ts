// Zeroes what an incomplete write has left in a file. Works even if the file is sparse and the disk
// is full.

import { blockBytes, blockStart } from './direct-writes.ts';
import type { StoredFile } from './files.ts';

/** What is read at a time in order to erase it. */
const erasedBytesMax = 1_048_576;

/**
 * Makes the bytes `from … end - 1` zeros, without a sync. It needs no free space, because it skips
 * the blocks that are zeros already, and so all holes.
 */
export async function erase(file: StoredFile, from: number, end: number): Promise<void> {
  for (let position = from; position < end;) {
    const chunkEnd = Math.min(blockStart(position) + erasedBytesMax, end);
    const bytes = await file.read({ position, byteLength: chunkEnd - position });
    let usedFrom = position;
    for (let at = position; at < chunkEnd;) {
      const next = Math.min(blockStart(at) + blockBytes, chunkEnd);
      const isUsed = bytes.subarray(at - position, next - position).some((byte) => byte !== 0);
      const usedEnd = isUsed ? next : at;
      if ((!isUsed || next === chunkEnd) && usedEnd > usedFrom)
        await file.write([new Uint8Array(usedEnd - usedFrom)], usedFrom);
      if (!isUsed) usedFrom = next;
      at = next;
    }
    position = chunkEnd;
  }
}
