// Running totals that a table updates with every write, so that nobody has to scan its keys: their
// number, their bytes, and the sum of the hashes of their records. A sum does not depend on the
// order in which the records came. Replicas compare the sum, also those of different releases, so
// the hash must never change. It detects accidents, not forgeries.

import { crc32 } from 'node:zlib';
import { ByteWriter } from '../../../../base/bytes.ts';
import { fieldsAt } from './record.ts';

/** Bytes per key besides the key and its value, in a snapshot and roughly in memory. */
export const recordOverheadBytes = 32;
/**
 * Longer values enter the hash as their CRC-32, which native code computes several times as fast.
 */
const mixedValueBytesMax = 512;

/**
 * V8 reads whole words quickly only from a buffer that cannot be resized, so a record is copied
 * here.
 */
let copy = new Uint8Array(0);
let words = new DataView(copy.buffer);

export interface Totals {
  keyCount: number;
  /** Bytes of all keys and values with their overhead. */
  bytes: number;
  /** Bytes of the records as they are stored. */
  recordBytes: number;
  /** The sums of two independent hashes of each record, each modulo 2^32. */
  firstSum: number;
  secondSum: number;
}

/** Adds the record at `start` to the totals, or takes it out. */
export function countRecord(
  totals: Totals,
  { bytes, start }: { readonly bytes: Uint8Array; readonly start: number },
  sign: 1 | -1,
): void {
  const { keyStart, keyEnd, valueStart, end } = fieldsAt(bytes, start);
  const isLong = end - valueStart > mixedValueBytesMax;
  const mixedEnd = (isLong ? valueStart : end) - start;
  if (mixedEnd > copy.byteLength) {
    copy = new Uint8Array(2 * mixedEnd);
    words = new DataView(copy.buffer);
  }
  copy.set(bytes.subarray(start, start + mixedEnd));
  let first = isLong ? crc32(bytes.subarray(valueStart, end)) | 0 : 0;
  let second = ~first;
  let at = 0;
  for (; at + 4 <= mixedEnd; at += 4) {
    const word = words.getInt32(at, true);
    first = mixFirst(first, word);
    second = mixSecond(second, word);
  }
  let rest = 0;
  for (; at < mixedEnd; at++) rest = (rest << 8) | (copy[at] as number);
  // The further rounds spread the last bytes over all bits.
  first = mixFirst(mixFirst(first, rest), second);
  second = mixSecond(mixSecond(second, rest), first);
  totals.keyCount += sign;
  totals.bytes += sign * (keyEnd - keyStart + recordOverheadBytes + end - valueStart);
  totals.recordBytes += sign * (end - start);
  totals.firstSum = (totals.firstSum + sign * mixFirst(first, 0)) | 0;
  totals.secondSum = (totals.secondSum + sign * mixSecond(second, 0)) | 0;
}

/** Equal for tables with equal records. */
export function digestOf({ keyCount, bytes, firstSum, secondSum }: Totals): Uint8Array {
  const writer = new ByteWriter(32);
  writer.varint(keyCount);
  writer.varint(bytes);
  writer.uint32(firstSum);
  writer.uint32(secondSum);
  return writer.finish();
}

function mixFirst(hash: number, word: number): number {
  const product = Math.imul(hash ^ word, 0x9e37_79b1);
  return product ^ (product >>> 15);
}

function mixSecond(hash: number, word: number): number {
  const product = Math.imul((hash + word) | 0, 0x85eb_ca77);
  return product ^ (product >>> 13);
}
