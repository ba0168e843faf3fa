// Reserves disk space for opening a RocksDB store on a full disk, with a file of random bytes.
// RocksDB writes when it opens, mainly the content of its logs. Without space for these writes
// RocksDB does not open, and a restarted node could not even serve reads. So the file is removed in
// that case, and created again when there is space. The file grows with the logs, in steps, while
// the store is in use.

import { open, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { seededRandom } from '../../base/random.ts';
import { removePath } from '../../ports/file-system.ts';
import { isOutOfSpace, unlessMissing } from '../files/files.ts';
import { logBytes } from './recovery.ts';

const reserveName = 'RESERVE';
const mebibyte = 1_048_576;
/** What an open writes besides the content of the logs: manifest, options and the next log. */
const openBytes = 2 * mebibyte;
const stepBytes = 8 * mebibyte;
/** This size is enough for nearly all logs that RocksDB leaves behind. */
const reserveBytesMax = 96 * mebibyte;
/**
 * What stays free when the file is created again on a full disk, for votes and the metadata of a
 * start.
 */
const leftBytes = mebibyte;

/** How much RocksDB may write when it opens with write-ahead logs of this size. */
export function bytesToOpen(logByteLength: number): number {
  // In the worst case, tables are a little larger than the logs they are made from.
  return Math.ceil(logByteLength * 1.25) + openBytes;
}

/** Size of the file for a store that has written so many bytes to its logs. */
export function reserveBytesFor(loggedBytes: number): number {
  const steps = Math.ceil(bytesToOpen(loggedBytes) / stepBytes);
  return Math.min(steps * stepBytes, reserveBytesMax);
}

/**
 * Frees the space if the closed store in `path` could not be opened without it.
 * @returns whether the space was freed
 */
export async function freeReserveIfNeeded(path: string, freeBytes: number): Promise<boolean> {
  if (freeBytes >= bytesToOpen(await logBytes(path))) return false;
  await removePath(join(path, reserveName));
  return true;
}

/**
 * Makes the file as large as `wantedBytes`, or as the disk allows. No sync is needed: after a power
 * loss it is created again.
 *
 * @returns the size of the file
 */
export async function fillReserve(
  path: string,
  { wantedBytes, freeBytes }: { readonly wantedBytes: number; readonly freeBytes: number },
): Promise<number> {
  const file = join(path, reserveName);
  let byteLength = (await unlessMissing(stat(file)))?.size ?? 0;
  const endBytes = Math.min(wantedBytes, byteLength + freeBytes - leftBytes);
  if (byteLength + mebibyte > endBytes) return byteLength;
  const chunk = incompressibleChunk();
  const handle = await open(file, 'a', 0o600);
  try {
    for (; byteLength + mebibyte <= endBytes; byteLength += mebibyte)
      await handle.appendFile(chunk);
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
  } finally {
    await handle.close();
  }
  return byteLength;
}

/** Zeros would take no space on a file system that compresses. */
function incompressibleChunk(): Uint8Array {
  const random = seededRandom(1);
  const words = new Uint32Array(mebibyte / 4);
  for (let i = 0; i < words.length; i++) words[i] = random.below(0x1_0000_0000);
  return new Uint8Array(words.buffer);
}
