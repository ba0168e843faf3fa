// A key with its value as bytes. It has the form of a record in a snapshot, so that a snapshot
// copies many at once: the key (varint length and UTF-8), index, term, bytes of the value
// (varints), the value.

import {
  tryWriteAscii,
  utf8Bytes,
  varintBytes,
  writeVarint,
  zeroBytes,
} from '../../../../base/bytes.ts';
import { keyValueLimits } from '../command.ts';
import type { StoredValue } from '../stored-value.ts';

/** Where the parts of a record are, and its numbers. */
export interface Fields {
  readonly start: number;
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly index: number;
  readonly term: number;
  readonly valueStart: number;
  readonly end: number;
}

/** A key in the form in which it is compared with records. */
export interface Probe {
  readonly bytes: Uint8Array;
  readonly byteLength: number;
  /** 15 bits of a hash, which rules out most other keys. */
  readonly tag: number;
}

const probeBytes = new Uint8Array(keyValueLimits.keyBytesMax);
/** Up to this length, a loop is faster than a native call. */
const shortBytesMax = 32;
/** An array for each length, because making one takes longer than making the string. */
const shortCodes = Array.from({ length: shortBytesMax + 1 }, (_, length) =>
  Array.from({ length }, () => 0),
);

/** The probe is valid until the next call. */
export function probeOf(key: string): Probe {
  const isPlain = key.length <= probeBytes.byteLength && tryWriteAscii(probeBytes, 0, key);
  const bytes = isPlain ? probeBytes : utf8Bytes(key);
  const byteLength = isPlain ? key.length : bytes.byteLength;
  let hash = 0;
  for (let at = 0; at < byteLength; at++)
    hash = Math.imul(hash + (bytes[at] as number), 0x9e37_79b1);
  return { bytes, byteLength, tag: hash >>> 17 };
}

/**
 * Negative, zero or positive as the key of the record at `start` is before, at or after `key` among
 * JavaScript strings.
 */
export function compareKey(bytes: Uint8Array, start: number, key: Probe): number {
  const byteLength = varintAt(bytes, start);
  const keyStart = start + varintBytes(byteLength);
  const commonBytes = Math.min(byteLength, key.byteLength);
  for (let at = 0; at < commonBytes; at++) {
    const one = bytes[keyStart + at] as number;
    const other = key.bytes[at] as number;
    if (one !== other) return rankOf(one) - rankOf(other);
  }
  return byteLength - key.byteLength;
}

export function recordLength(key: Probe, { index, term, value }: StoredValue): number {
  const numberBytes = varintBytes(index) + varintBytes(term) + varintBytes(value.byteLength);
  return varintBytes(key.byteLength) + key.byteLength + numberBytes + value.byteLength;
}

/** There must be room for `recordLength` bytes. */
export function writeRecord(
  bytes: Uint8Array,
  start: number,
  { key, stored }: { readonly key: Probe; readonly stored: StoredValue },
): void {
  let at = writeVarint(bytes, start, key.byteLength);
  if (key.byteLength > shortBytesMax) bytes.set(key.bytes.subarray(0, key.byteLength), at);
  else
    for (let each = 0; each < key.byteLength; each++) bytes[at + each] = key.bytes[each] as number;
  at = writeVarint(bytes, at + key.byteLength, stored.index);
  at = writeVarint(bytes, at, stored.term);
  bytes.set(stored.value, writeVarint(bytes, at, stored.value.byteLength));
}

export function fieldsAt(bytes: Uint8Array, start: number): Fields {
  const keyBytes = varintAt(bytes, start);
  const keyStart = start + varintBytes(keyBytes);
  const keyEnd = keyStart + keyBytes;
  const index = varintAt(bytes, keyEnd);
  const termStart = keyEnd + varintBytes(index);
  const term = varintAt(bytes, termStart);
  const lengthStart = termStart + varintBytes(term);
  const valueBytes = varintAt(bytes, lengthStart);
  const valueStart = lengthStart + varintBytes(valueBytes);
  return { start, keyStart, keyEnd, index, term, valueStart, end: valueStart + valueBytes };
}

/** The key of the record at `start`. */
export function keyAt(bytes: Uint8Array, start: number): string {
  const byteLength = varintAt(bytes, start);
  const keyStart = start + varintBytes(byteLength);
  const codes = shortCodes[byteLength];
  if (codes !== undefined) {
    let bits = 0;
    for (let at = 0; at < byteLength; at++) {
      const code = bytes[keyStart + at] as number;
      codes[at] = code;
      bits |= code;
    }
    if (bits < 0x80) return String.fromCharCode(...codes);
  }
  return Buffer.from(bytes.buffer, keyStart, byteLength).toString();
}

/** The value is a copy, so it never changes. */
export function storedAt(bytes: Uint8Array, start: number): StoredValue {
  const { index, term, valueStart, end } = fieldsAt(bytes, start);
  const value = zeroBytes(end - valueStart);
  value.set(bytes.subarray(valueStart, end));
  return { value, index, term };
}

/**
 * Makes UTF-8 bytes sort as JavaScript strings (UTF-16) do. There, U+E000 … U+FFFF, whose first
 * byte is 0xEE or 0xEF, come after the four-byte characters.
 */
function rankOf(byte: number): number {
  return byte === 0xee || byte === 0xef ? byte + 0x10 : byte;
}

/** Unchecked, because only `writeRecord` writes these bytes. */
function varintAt(bytes: Uint8Array, start: number): number {
  let value = bytes[start] as number;
  if (value < 0x80) return value;
  value &= 0x7f;
  for (let at = start + 1, scale = 0x80; ; at++, scale *= 0x80) {
    const byte = bytes[at] as number;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return value;
  }
}
