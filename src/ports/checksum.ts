// The CRC-32 of encoded log entries and stored records. For a few bytes, making a view and calling
// zlib take longer than the sum itself.

import { crc32 } from 'node:zlib';

const shortBytesMax = 96;

const table = Int32Array.from({ length: 256 }, (_, byte) => {
  let sum = byte;
  for (let bit = 0; bit < 8; bit++) sum = sum & 1 ? (sum >>> 1) ^ 0xedb8_8320 : sum >>> 1;
  return sum;
});

/** The CRC-32 of `bytes[start, end)`. @param seed the checksum of the preceding bytes */
export function checksum(bytes: Uint8Array, start: number, end: number, seed = 0): number {
  if (end - start > shortBytesMax) return crc32(bytes.subarray(start, end), seed);
  let sum = ~seed;
  for (let at = start; at < end; at++)
    sum = (table[(sum ^ (bytes[at] as number)) & 0xff] as number) ^ (sum >>> 8);
  return ~sum >>> 0;
}

/**
 * The CRC-32 of a sequence after one more piece. For some empty views, zlib would return 0 instead
 * of `seed`.
 */
export function checksumAfter(seed: number, piece: Uint8Array): number {
  return checksum(piece, 0, piece.byteLength, seed);
}
