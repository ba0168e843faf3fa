// A reduced form of the hash in `hash.ts`, for what each command does. It must be cheap, and only
// 32 bits are kept anyway. Replicas of two releases compare it, so it must not change.

import { crc32 } from 'node:zlib';

/** From this length on, a checksum in native code is quicker. */
const longLength = 128;
/** Arbitrary, and large so that they differ from the small numbers that results tend to have. */
const salts = { notANumber: 0x27d4_eb2f, text: 0x1656_67b1 } as const;
const float = new DataView(new ArrayBuffer(8));

export function withWord(hash: number, word: number): number {
  const product = Math.imul(hash ^ word, 0x9e3779b1);
  return product ^ (product >>> 15);
}

export function withNumber(hash: number, number: number): number {
  if ((number | 0) === number) return withWord(hash, number);
  // NaN has several patterns of bits, which must all give the same hash.
  if (Number.isNaN(number)) return withWord(hash, salts.notANumber);
  float.setFloat64(0, number);
  return withWord(withWord(hash, float.getInt32(0)), float.getInt32(4));
}

export function withText(before: number, text: string): number {
  const { length } = text;
  if (length >= longLength) return withWord(before + length, crc32(text));
  let hash = before;
  // FNV-1a.
  for (let at = 0; at < length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return withWord(hash, salts.text + length);
}
