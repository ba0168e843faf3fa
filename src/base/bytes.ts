// Reading and writing of binary records: little-endian fixed integers, LEB128 varints (as in
// Protocol Buffers), UTF-8 text. Every read is checked against the end of the buffer.

import { assert } from './assert.ts';
import { recogniseCopies } from './copies.ts';

/**
 * Thrown by `ByteReader` when the bytes do not have the expected format. Callers turn it into a
 * typed error.
 */
export class MalformedBytesError extends Error {
  override readonly name = 'MalformedBytesError';
}
recogniseCopies(MalformedBytesError, 'MalformedBytesError');

/**
 * Short arrays are views of a shared buffer, the slab. It is small, because one live view keeps the
 * whole slab in memory.
 */
const slabBytes = 1_024;
let slab = /* @__PURE__ */ new ArrayBuffer(0);
let slabUsed = 0;

/**
 * New bytes. Short ones share their buffer with others, since a buffer costs ten times as much as a
 * view.
 */
export function zeroBytes(length: number): Uint8Array {
  if (length === 0 || length > slabBytes / 4) return new Uint8Array(length);
  if (slabUsed + length > slab.byteLength) {
    slab = new ArrayBuffer(slabBytes);
    slabUsed = 0;
  }
  slabUsed += length;
  return new Uint8Array(slab, slabUsed - length, length);
}

/** Bytes that a varint of `value` takes: 1 … 8. */
export function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 0x80)) bytes += 1;
  return bytes;
}

/**
 * Writes a varint.
 *
 * @param value 0 … 2^53 - 1
 * @returns the offset after it
 */
export function writeVarint(target: Uint8Array, offset: number, value: number): number {
  let rest = value;
  let at = offset;
  while (rest >= 0x80) {
    target[at++] = (rest & 0x7f) | 0x80;
    rest = rest > 0x7fff_ffff ? Math.floor(rest / 0x80) : rest >>> 7;
  }
  target[at++] = rest;
  return at;
}

// Every JavaScript runtime has both classes, but TypeScript's language library, the only one that
// this folder compiles with, lacks them.
declare class TextEncoder {
  encode(text: string): Uint8Array;
}
declare class TextDecoder {
  constructor(label: string, options: { readonly fatal: boolean; readonly ignoreBOM: boolean });
  decode(bytes: Uint8Array): string;
}

const utf8Encoder = new TextEncoder();
const utf8Decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function utf8Bytes(text: string): Uint8Array {
  return utf8Encoder.encode(text);
}

/** @throws MalformedBytesError when `bytes` is not valid UTF-8 */
export function utf8Text(bytes: Uint8Array): string {
  try {
    return utf8Decoder.decode(bytes);
  } catch (error) {
    throw new MalformedBytesError(`invalid UTF-8: ${String(error)}`);
  }
}

/** Up to this length, a loop is faster than the call of a decoder. */
const shortTextBytesMax = 32;

function shortAscii(bytes: Uint8Array, start: number, end: number): string | undefined {
  if (end - start > shortTextBytesMax) return undefined;
  const codes: number[] = [];
  for (let at = start; at < end; at++) {
    const code = bytes[at] as number;
    if (code > 0x7f) return undefined;
    codes.push(code);
  }
  return String.fromCharCode(...codes);
}

/** A cursor over `bytes[at, end)`. */
export class ByteReader {
  declare readonly bytes: Uint8Array;
  declare readonly end: number;
  declare at: number;

  constructor(bytes: Uint8Array, start = 0, end: number = bytes.byteLength) {
    assert(start <= end && end <= bytes.byteLength, 'a reader stays inside its buffer');
    this.bytes = bytes;
    this.at = start;
    this.end = end;
  }

  get remaining(): number {
    return this.end - this.at;
  }

  uint8(): number {
    if (this.at === this.end) throw this.#tooShortError(1);
    return this.bytes[this.at++] as number;
  }

  uint32(): number {
    this.skip(4);
    return readUint32(this.bytes, this.at - 4);
  }

  /** A safe integer in 8 bytes. @throws MalformedBytesError beyond 2^53 - 1 */
  uint53(): number {
    this.skip(8);
    return readUint53(this.bytes, this.at - 8);
  }

  varint(): number {
    let value = 0;
    let scale = 1;
    for (let count = 0; count < 8; count++) {
      if (this.at === this.end) throw this.#tooShortError(1);
      const byte = this.bytes[this.at++] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (!Number.isSafeInteger(value)) throw new MalformedBytesError('varint above 2^53 - 1');
        return value;
      }
      scale *= 0x80;
    }
    throw new MalformedBytesError('varint longer than 8 bytes');
  }

  /** A view of the next `length` bytes; no copy. */
  view(length: number): Uint8Array {
    this.skip(length);
    return this.bytes.subarray(this.at - length, this.at);
  }

  /** A varint length and that many bytes of UTF-8. */
  text(): string {
    const length = this.varint();
    this.skip(length);
    const { bytes, at } = this;
    return shortAscii(bytes, at - length, at) ?? utf8Text(bytes.subarray(at - length, at));
  }

  /** A varint length, and a view of that many bytes. */
  block(): Uint8Array {
    return this.view(this.varint());
  }

  /** One byte: the position of a value among `values`. */
  choice<Value>(values: readonly Value[]): Value {
    const position = this.uint8();
    const value = values[position];
    if (value !== undefined) return value;
    throw new MalformedBytesError(`choice ${position} among ${values.length} values`);
  }

  /** A varint count, and that many values. */
  list<Value>(countMax: number, read: () => Value): Value[] {
    const count = this.varint();
    if (count > countMax) throw new MalformedBytesError(`a list of ${count}, above ${countMax}`);
    const values: Value[] = [];
    while (values.length < count) values.push(read());
    return values;
  }

  skip(length: number): void {
    if (length > this.end - this.at) throw this.#tooShortError(length);
    this.at += length;
  }

  #tooShortError(length: number): MalformedBytesError {
    return new MalformedBytesError(`needs ${length} bytes at ${this.at}, has ${this.remaining}`);
  }
}

/** A growing buffer. `finish` returns its bytes and empties it. */
export class ByteWriter {
  #bytes: Uint8Array;
  #at = 0;

  constructor(capacity = 256) {
    this.#bytes = new Uint8Array(capacity);
  }

  get length(): number {
    return this.#at;
  }

  uint8(value: number): void {
    this.#reserve(1);
    this.#bytes[this.#at++] = value;
  }

  uint32(value: number): void {
    this.#reserve(4);
    writeUint32(this.#bytes, this.#at, value);
    this.#at += 4;
  }

  uint53(value: number): void {
    assert(Number.isSafeInteger(value) && value >= 0, 'uint53 is a safe, non-negative integer');
    this.uint32(value >>> 0);
    this.uint32(Math.floor(value / 0x1_0000_0000));
  }

  varint(value: number): void {
    assert(Number.isSafeInteger(value) && value >= 0, 'a varint is a safe, non-negative integer');
    this.#reserve(8);
    this.#at = writeVarint(this.#bytes, this.#at, value);
  }

  raw(bytes: Uint8Array): void {
    this.#reserve(bytes.byteLength);
    this.#bytes.set(bytes, this.#at);
    this.#at += bytes.byteLength;
  }

  text(value: string): void {
    const start = this.#at;
    this.varint(value.length);
    this.#reserve(value.length);
    if (tryWriteAscii(this.#bytes, this.#at, value)) {
      this.#at += value.length;
      return;
    }
    this.#at = start;
    this.block(utf8Bytes(value));
  }

  block(bytes: Uint8Array): void {
    this.varint(bytes.byteLength);
    this.raw(bytes);
  }

  /** A view of the bytes from `start` on. Later writes do not change it. */
  bytesSince(start: number): Uint8Array {
    return this.#bytes.subarray(start, this.#at);
  }

  finish(): Uint8Array {
    const bytes = this.#bytes.subarray(0, this.#at);
    this.#bytes = new Uint8Array(0);
    this.#at = 0;
    return bytes;
  }

  #reserve(length: number): void {
    const needed = this.#at + length;
    if (needed <= this.#bytes.byteLength) return;
    const grown = new Uint8Array(Math.max(needed, this.#bytes.byteLength * 2, 64));
    grown.set(this.#bytes.subarray(0, this.#at));
    this.#bytes = grown;
  }
}

export function writeUint32(target: Uint8Array, offset: number, value: number): void {
  target[offset] = value;
  target[offset + 1] = value >>> 8;
  target[offset + 2] = value >>> 16;
  target[offset + 3] = value >>> 24;
}

/** Writes a safe integer in 8 bytes. */
export function writeUint53(target: Uint8Array, offset: number, value: number): void {
  writeUint32(target, offset, value >>> 0);
  writeUint32(target, offset + 4, Math.floor(value / 0x1_0000_0000));
}

/**
 * The safe integer in the 8 bytes at `offset`, which must exist.
 * @throws MalformedBytesError above 2^53 - 1
 */
export function readUint53(bytes: Uint8Array, offset: number): number {
  const low = readUint32(bytes, offset);
  const high = readUint32(bytes, offset + 4);
  if (high > highWordMax) throw new MalformedBytesError('integer above 2^53 - 1');
  // Return `low` itself if possible. V8 would store the sum as a heap number, and from then on
  // would also box every term and index of every Raft core.
  return high === 0 ? low : high * 0x1_0000_0000 + low;
}

/** As `readUint53`, but returns undefined when the integer is above 2^53 - 1. */
export function tryReadUint53(bytes: Uint8Array, offset: number): number | undefined {
  return readUint32(bytes, offset + 4) > highWordMax ? undefined : readUint53(bytes, offset);
}

const highWordMax = 0x1f_ffff;

/** The 4 bytes at `offset`, which must exist. */
export function readUint32(bytes: Uint8Array, offset: number): number {
  return (
    ((bytes[offset] as number) |
      ((bytes[offset + 1] as number) << 8) |
      ((bytes[offset + 2] as number) << 16) |
      ((bytes[offset + 3] as number) << 24)) >>>
    0
  );
}

/**
 * Writes `text` if it is ASCII, without the allocation of an encoder. There must be room for one
 * byte per character.
 */
export function tryWriteAscii(target: Uint8Array, offset: number, text: string): boolean {
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at);
    if (code > 0x7f) return false;
    target[offset + at] = code;
  }
  return true;
}

/** The parts one after the other, in a new buffer that has nothing else. */
export function joined(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
