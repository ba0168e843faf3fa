// A streaming parser for snapshots, whose format is a table with one JSON array (row) per object.
// It reads chunks that may end anywhere. The reader keeps at most one unfinished cell, and decodes
// a long string part by part. `builder.ts` decides what the cells mean. A table is
// `[1, cell, row, row, …]`: the format's version, the value itself, and the rows. A large one is
// cut into several such arrays, one per line, and only the first has version and value. A *cell* is
// a JSON primitive, `[n]` for the object of row n, or a value that JSON lacks, such as `["NaN"]`.
// `JSON.parse` is not used, because it needs whole rows, and interns short strings in a table of V8
// that blocks the thread when it grows.

import { constants } from 'node:buffer';
import { jsonIn } from '../data/json-codec.ts';
import { pause, type Steps } from '../data/steps.ts';
import { expect, type ReadTable, Reference, TableBuilder } from './builder.ts';

const ascii = { quote: 0x22, comma: 0x2c, open: 0x5b, backslash: 0x5c, close: 0x5d } as const;
const stepBytes = 65_536;
/** An unfinished string with more bytes is decoded as far as it has come. */
const textBytesMax = 4_096;
/**
 * A longer string stays a chain of its parts until it is used, because V8 joins them in one step.
 */
const joinedLengthMax = 4_194_304;
const unfinished = Symbol('unfinished');
const namedValues = new Map<string, unknown>([
  ['undefined', undefined],
  ['NaN', Number.NaN],
  ['Infinity', Number.POSITIVE_INFINITY],
  ['-Infinity', Number.NEGATIVE_INFINITY],
  ['-0', -0],
]);

/** Its methods throw MalformedBytesError. */
export class TableReader {
  readonly #builder = new TableBuilder();
  /** The present bytes, which are unread from `#at` on. */
  #bytes: Buffer = Buffer.alloc(0);
  #at = 0;
  /** 0 between lines, 1 in a line, 2 in a row. */
  #depth = 0;
  /** What came last in the present line or row. */
  #last: 'open' | 'comma' | 'item' = 'open';
  /** The version and the value, which precede the rows. */
  readonly #head: unknown[] = [];
  /** The decoded parts of an unfinished string. */
  #parts: string[] = [];
  /**
   * Recent strings by hash. Equal strings mostly share their memory, and should after a restore
   * too.
   */
  readonly #recentStrings: (string | undefined)[];
  readonly #recentHashes: Int32Array;

  /** @param byteLength the size of the whole table, or a guess */
  constructor(byteLength: number) {
    this.#recentStrings = new Array<string | undefined>(byteLength > 4_096 ? 4_096 : 16);
    this.#recentHashes = new Int32Array(this.#recentStrings.length);
  }

  get imminentHeapBytes(): number {
    return this.#builder.imminentHeapBytes;
  }

  /** Reads the next chunk, and does not keep it. */
  *read(chunk: Uint8Array): Steps {
    for (let from = 0; from < chunk.byteLength; from += stepBytes) {
      if (from > 0) yield pause;
      const rest = this.#bytes.subarray(this.#at);
      this.#bytes = Buffer.concat([rest, chunk.subarray(from, from + stepBytes)]);
      this.#at = 0;
      this.#readTokens();
    }
  }

  /** Completes the value after the last chunk. */
  *end(): Steps<ReadTable> {
    expect(this.#depth === 0 && this.#head.length === 2, 'a whole table');
    return yield* this.#builder.end(this.#head[1]);
  }

  #readTokens(): void {
    for (let nextByte = this.#peekByte(); nextByte !== undefined; nextByte = this.#peekByte()) {
      if (nextByte === ascii.comma) {
        expect(this.#depth > 0 && this.#last === 'item', 'an item before a comma');
        this.#last = 'comma';
      } else if (nextByte === ascii.close) {
        expect(this.#depth > 0 && this.#last !== 'comma', 'an item after a comma');
        if (this.#depth-- === 2) this.#builder.endRow();
        this.#last = 'item';
      } else if (this.#depth === 0 || (this.#depth === 1 && this.#head.length === 2)) {
        expect(nextByte === ascii.open, 'a line or a row');
        expect(this.#depth++ === 0 || this.#last !== 'item', 'a comma');
        this.#last = 'open';
      } else if (this.#tryReadCell(nextByte)) continue;
      else return;
      this.#at += 1;
    }
  }

  /** Skips white space, and returns the next byte without consuming it. */
  #peekByte(): number | undefined {
    for (; this.#at < this.#bytes.length; this.#at++) {
      const nextByte = this.#bytes[this.#at] as number;
      if (
        nextByte > 0x20 ||
        (nextByte !== 0x20 && nextByte !== 0x0a && nextByte !== 0x0d && nextByte !== 0x09)
      )
        return nextByte;
    }
    return undefined;
  }

  #tryReadCell(nextByte: number): boolean {
    expect(this.#last !== 'item', 'a comma');
    const start = this.#at;
    let cell = nextByte === ascii.open ? this.#readBracketed() : this.#readPrimitive(nextByte);
    if (cell === unfinished) {
      this.#at = start;
      if (nextByte === ascii.quote && this.#bytes.length - start > textBytesMax) this.#takePart();
      return false;
    }
    if (this.#parts.length > 0) cell = this.#joinParts(cell as string);
    this.#last = 'item';
    if (this.#depth === 2) this.#builder.add(cell);
    else if (this.#head.push(cell) === 1) expect(cell === 1, 'a table of version 1');
    return true;
  }

  #readBracketed(): unknown {
    this.#at += 1;
    const first = this.#peekByte();
    const name = first === undefined ? unfinished : this.#readPrimitive(first);
    const last = name === unfinished ? undefined : this.#peekByte();
    if (last === undefined) return unfinished;
    expect(last === ascii.close, 'a cell');
    this.#at += 1;
    if (typeof name === 'number') return new Reference(name);
    expect(typeof name === 'string', 'a cell');
    if (namedValues.has(name)) return namedValues.get(name);
    expect(/^-?\d+n$/.test(name), 'a primitive');
    return BigInt(name.slice(0, -1));
  }

  #readPrimitive(nextByte: number): unknown {
    if (nextByte === ascii.quote) return this.#text();
    const bytes = this.#bytes;
    const start = this.#at;
    let end = start;
    let whole = 0;
    let isWhole = true;
    for (; end < bytes.length; end++) {
      const byte = bytes[end] as number;
      if (byte === ascii.comma || byte === ascii.close || byte <= 0x20) break;
      isWhole &&= byte >= 0x30 && byte <= 0x39;
      whole = isWhole ? 10 * whole + byte - 0x30 : 0;
    }
    const length = end - start;
    expect(length > 0 && length <= textBytesMax, 'a number');
    if (end === bytes.length) return unfinished;
    this.#at = end;
    if (isWhole && length <= 15 && (length === 1 || nextByte !== 0x30))
      return length <= 9 ? whole | 0 : whole;
    const word =
      nextByte < 0x61
        ? bytes.toString('latin1', start, end)
        : this.#shortText(start, end, nextByte);
    if (word === 'true' || word === 'false') return word === 'true';
    if (word === 'null') return null;
    expect(/^-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?$/.test(word), 'a number');
    return Number(word);
  }

  #text(): string | typeof unfinished {
    const bytes = this.#bytes;
    const start = this.#at + 1;
    const { length } = bytes;
    let isPlain = true;
    let hash = 0;
    let end = start;
    for (; end < length; end++) {
      const byte = bytes[end] as number;
      if (byte === ascii.quote) break;
      hash = (Math.imul(hash, 31) + byte) | 0;
      if (byte >= 0x20 && byte <= 0x7f && byte !== ascii.backslash) continue;
      isPlain = false;
      if (byte === ascii.backslash) end += 1;
    }
    if (end >= length) return unfinished;
    this.#at = end + 1;
    if (!isPlain) return this.#intern(jsonIn(bytes.subarray(start - 1, end + 1)) as string);
    if (end - start > 32) return this.#intern(bytes.toString('latin1', start, end));
    return this.#shortText(start, end, hash);
  }

  /** Reuses a recent string if it can, as it does for the names of kinds and properties. */
  #shortText(start: number, end: number, hash: number): string {
    const bytes = this.#bytes;
    const slot = hash & (this.#recentStrings.length - 1);
    const recent = this.#recentHashes[slot] === hash ? this.#recentStrings[slot] : undefined;
    if (recent?.length === end - start) {
      let at = start;
      while (at < end && recent.charCodeAt(at - start) === bytes[at]) at += 1;
      if (at === end) return recent;
    }
    const text = bytes.toString('latin1', start, end);
    this.#recentStrings[slot] = text;
    this.#recentHashes[slot] = hash;
    return text;
  }

  #intern(text: string): string {
    let hash = text.length;
    for (let at = text.length - 1; at >= 0; at -= 1 + (text.length >>> 4))
      hash = (Math.imul(hash, 31) + text.charCodeAt(at)) | 0;
    const slot = hash & (this.#recentStrings.length - 1);
    const recent = this.#recentStrings[slot];
    if (recent === text) return recent;
    this.#recentStrings[slot] = text;
    return text;
  }

  /**
   * Decodes an unfinished string as far as possible without cutting a UTF-8 sequence or an escape.
   * It then writes a quote in front of the unread rest, so that the rest is read like a new string.
   */
  #takePart(): void {
    const bytes = this.#bytes;
    let end = bytes.length - 1;
    while (end > bytes.length - 4 && ((bytes[end] as number) & 0xc0) === 0x80) end -= 1;
    for (let at = bytes.indexOf(ascii.backslash, this.#at); at >= 0 && at < end;) {
      const next = at + (bytes[at + 1] === 0x75 ? 6 : 2);
      if (next > end) end = at;
      at = bytes[next] === ascii.backslash ? next : bytes.indexOf(ascii.backslash, next);
    }
    const quoted = Buffer.concat([bytes.subarray(this.#at, end), Uint8Array.of(ascii.quote)]);
    const part = jsonIn(quoted) as string;
    if (!(this.#depth === 2 && this.#builder.tryAddDigits(part))) this.#parts.push(part);
    this.#at = end - 1;
    bytes[this.#at] = ascii.quote;
  }

  #joinParts(last: string): string {
    const parts = [...this.#parts, last];
    this.#parts = [];
    const length = parts.reduce((sum, part) => sum + part.length, 0);
    if (length <= joinedLengthMax) return this.#intern(parts.join(''));
    expect(length <= constants.MAX_STRING_LENGTH, 'a text that fits into a string');
    return parts.reduce((text, part) => text + part);
  }
}
