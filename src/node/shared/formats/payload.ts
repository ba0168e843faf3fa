// The payload of a normal entry: type length (u8), type (UTF-8), timestamp (u53), data. Only the
// node layer reads it; the core, the log and the wire treat it as bytes. The first entry of a new
// leader has no payload.

import {
  ByteReader,
  MalformedBytesError,
  readUint53,
  utf8Bytes,
  utf8Text,
  writeUint53,
  zeroBytes,
} from '../../../base/bytes.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { RunPayload } from '../../../ports/run.ts';
import { type Entry, EntryKind } from '../../../raft/types.ts';

/** Maximum length of an entry's type in bytes. */
export const typeBytesMax = 255;

const timestampBytes = 8;

/** Up to this size, a loop is faster than `set` with a subarray. */
const loopBytesMax = 32;

/** A payload to be written to a log. The leader sets the timestamp when it appends the entry. */
export class OutgoingPayload implements RunPayload {
  declare readonly kind: typeof EntryKind.normal;
  declare readonly type: Uint8Array;
  /** The data is the range from `start` to `end`. */
  declare source: Uint8Array;
  declare readonly start: number;
  declare readonly end: number;
  declare timestamp: Timestamp;
  declare readonly byteLength: number;
  /**
   * Whether `source` can become a run (a block of encoded entries) that begins with this payload
   * (`write-buffer.ts`).
   */
  declare beginsBlock: boolean;

  constructor(type: Uint8Array, source: Uint8Array, start = 0, end: number = source.byteLength) {
    this.kind = EntryKind.normal;
    this.type = type;
    this.source = source;
    this.start = start;
    this.end = end;
    this.timestamp = 0;
    this.byteLength = payloadHeadBytes(type) + end - start;
    this.beginsBlock = false;
  }

  /** A view of `source`, not a copy. */
  get data(): Uint8Array {
    const { source, start, end } = this;
    return end - start === source.length ? source : source.subarray(start, end);
  }

  write(target: Uint8Array, offset: number): void {
    const { type, timestamp, source, start, end } = this;
    target[offset] = type.length;
    copyInto(target, offset + 1, type, 0, type.length);
    const at = offset + 1 + type.length;
    writeUint53(target, at, timestamp);
    if (target !== source) copyInto(target, at + timestampBytes, source, start, end);
  }
}

/** Bytes of a payload before its data. */
export function payloadHeadBytes(type: Uint8Array): number {
  return 1 + type.length + timestampBytes;
}

function copyInto(
  target: Uint8Array,
  at: number,
  source: Uint8Array,
  start: number,
  end: number,
): void {
  if (end - start > loopBytesMax) {
    target.set(source.subarray(start, end), at);
    return;
  }
  for (let i = start; i < end; i++) target[at + i - start] = source[i] as number;
}

/** Encodes a payload to forward it to the leader. */
export function encodePayload(payload: OutgoingPayload): Uint8Array {
  const bytes = zeroBytes(payload.byteLength);
  payload.write(bytes, 0);
  return bytes;
}

/**
 * Decodes a forwarded payload; it keeps views of `bytes`.
 *
 * @throws MalformedBytesError
 */
export function outgoingPayloadFrom(bytes: Uint8Array): OutgoingPayload {
  const reader = new ByteReader(bytes);
  const type = reader.view(reader.uint8());
  if (type.length === 0) throw new MalformedBytesError('a payload without a type');
  utf8Text(type);
  reader.skip(timestampBytes);
  return new OutgoingPayload(type, reader.view(reader.remaining));
}

export interface DecodedPayload {
  readonly type: string;
  readonly timestamp: Timestamp;
  /** A view of the entry's bytes, not a copy. */
  readonly data: Uint8Array;
}

/** @throws MalformedBytesError */
export function decodePayload(entry: Entry): DecodedPayload {
  // Every replica decodes every entry, so this reads in place, without a `ByteReader`.
  const { bytes, start, end } = entry;
  const timestampAt = timestampOffset(entry);
  return {
    type: typeText(bytes, start + 1, timestampAt),
    timestamp: readUint53(bytes, timestampAt),
    data: bytes.subarray(timestampAt + timestampBytes, end),
  };
}

/** Where the data begins in `entry.bytes`. */
export function payloadDataStart(entry: Entry): number {
  return timestampOffset(entry) + timestampBytes;
}

/** Decodes only the type. */
export function payloadType(entry: Entry): string {
  return typeText(entry.bytes, entry.start + 1, timestampOffset(entry));
}

/** Decodes only the timestamp. */
export function payloadTimestamp(entry: Entry): Timestamp {
  return readUint53(entry.bytes, timestampOffset(entry));
}

function timestampOffset({ bytes, start, end }: Entry): number {
  if (start === end) throw new MalformedBytesError('an entry without a payload has no type');
  const offset = start + 1 + (bytes[start] as number);
  if (offset + timestampBytes <= end) return offset;
  throw new MalformedBytesError(`a payload of ${end - start} bytes ends before its timestamp does`);
}

/** An application has few types, so this many are cached, and decoding allocates no string. */
const knownTypesMax = 32;
const knownTypes: { readonly bytes: Uint8Array; readonly text: string }[] = [];
let nextKnownType = 0;
let lastType: (typeof knownTypes)[number] = { bytes: new Uint8Array(0), text: '' };

/** The type as UTF-8, from the cache if possible. */
export function typeBytes(type: string): Uint8Array {
  if (lastType.text === type) return lastType.bytes;
  for (const known of knownTypes) if (known.text === type) return known.bytes;
  const bytes = utf8Bytes(type);
  remember(bytes, type);
  return bytes;
}

/** The type in `bytes[start, end)`, from the cache if possible. */
export function typeText(bytes: Uint8Array, start: number, end: number): string {
  if (matchesAt(lastType.bytes, bytes, start, end)) return lastType.text;
  for (const known of knownTypes) {
    if (!matchesAt(known.bytes, bytes, start, end)) continue;
    lastType = known;
    return known.text;
  }
  const copy = bytes.slice(start, end);
  const text = utf8Text(copy);
  remember(copy, text);
  return text;
}

function remember(bytes: Uint8Array, text: string): void {
  knownTypes[nextKnownType] = { bytes, text };
  nextKnownType = (nextKnownType + 1) % knownTypesMax;
}

function matchesAt(known: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  if (known.length !== end - start) return false;
  for (let i = 0; i < known.length; i++) if (known[i] !== bytes[start + i]) return false;
  return true;
}
