// A run is the encoded form of contiguous entries of one partition and one term, which are stored
// and sent together. The leader encodes it once. The same bytes go to its own log and to every
// follower, which stores them as received. Layout, little-endian:
//
//   0  u8   format version (1)      4  u32  CRC-32 of bytes 8 … end     16  u53  term         28  u32  body bytes
//   1  3 B  zero                    8  u53  index of the first entry    24  u32  entries      32  body
//
// The body is one record per entry: kind (u8), payload length (varint), payload.

import { assert } from '../base/assert.ts';
import {
  ByteReader,
  MalformedBytesError,
  readUint32,
  readUint53,
  tryReadUint53,
  varintBytes,
  writeUint32,
  writeUint53,
  writeVarint,
  zeroBytes,
} from '../base/bytes.ts';
import { plainConstructor, type Unfinished } from '../base/plain-object.ts';
import {
  type Entry,
  EntryKind,
  LogEntry,
  type LogIndex,
  type ProposedEntry,
  type Term,
} from '../raft/types.ts';
import { checksum } from './checksum.ts';

export const runHeaderBytes = 32;
const runFormatVersion = 1;
const crcStart = 8;
/** Kind and length of an empty payload. */
const recordBytesMin = 2;

export interface RunHeader {
  readonly firstIndex: LogIndex;
  readonly term: Term;
  readonly entryCount: number;
  /** Header and body. */
  readonly totalBytes: number;
}

/** The payload of a future entry. `write` copies it into the buffer of the run. */
export interface RunPayload {
  readonly kind: EntryKind;
  readonly byteLength: number;
  /** Writes exactly `byteLength` bytes at `offset`. */
  write(target: Uint8Array, offset: number): void;
}

/**
 * Writes payloads as the body of one run. `encodeRuns` fills in the header once the Raft core has
 * assigned index and term.
 *
 * @param bytes exactly as long as the run, with zeros in place of the header
 */
export function layOutRun(
  payloads: readonly RunPayload[],
  bytes: Uint8Array = allocateRun(payloads),
): ProposedEntry[] {
  let at = runHeaderBytes;
  const entries: ProposedEntry[] = [];
  for (const payload of payloads) {
    bytes[at] = payload.kind;
    const start = writeVarint(bytes, at + 1, payload.byteLength);
    payload.write(bytes, start);
    at = start + payload.byteLength;
    entries.push(new LaidOutEntry(payload.kind, bytes, start, at));
  }
  return entries;
}

function allocateRun(payloads: readonly RunPayload[]): Uint8Array {
  let totalBytes = runHeaderBytes;
  for (const payload of payloads) totalBytes += recordBytes(payload.byteLength);
  return zeroBytes(totalBytes);
}

const LaidOutEntry = plainConstructor(function (
  this: Unfinished<ProposedEntry>,
  kind: EntryKind,
  bytes: Uint8Array,
  start: number,
  end: number,
) {
  this.kind = kind;
  this.bytes = bytes;
  this.start = start;
  this.end = end;
});

/**
 * Encodes contiguous `entries`, with a new run for each term. Entries that already form a complete
 * run, because they were laid out, received or read together, are not copied.
 */
export function encodeRuns(entries: readonly Entry[]): Uint8Array[] {
  const runs: Uint8Array[] = [];
  for (let from = 0; from < entries.length;) {
    const whole = wholeRunAt(entries, from);
    const end = whole === undefined ? loosePartEnd(entries, from) : whole.end;
    runs.push(whole === undefined ? copyRun(entries, from, end) : whole.bytes);
    from = end;
  }
  return runs;
}

/**
 * Reads and checks one run.
 *
 * @param input exactly one run; the entries keep views of it
 * @throws MalformedBytesError wrong version, length or checksum
 */
export function decodeRun(input: Uint8Array): Entry[] {
  // Convert a `Buffer` to a plain `Uint8Array`, which creates the payloads' views twice as fast.
  const bytes =
    input.constructor === Uint8Array
      ? input
      : new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
  const { firstIndex, term, entryCount, totalBytes } = readRunHeader(bytes);
  if (totalBytes !== bytes.byteLength)
    throw new MalformedBytesError(`run of ${totalBytes} bytes in ${bytes.byteLength}`);
  const expected = readUint32(bytes, 4);
  const actual = checksum(bytes, crcStart, totalBytes);
  if (expected !== actual)
    throw new MalformedBytesError(`run checksum is ${actual}, expected ${expected}`);
  const entries: Entry[] = [];
  let at = runHeaderBytes;
  for (let i = 0; i < entryCount; i++) {
    const kind = bytes[at] as EntryKind;
    if (kind !== EntryKind.normal && kind !== EntryKind.confChange)
      throw new MalformedBytesError(`entry kind ${kind} at ${at}`);
    // Most payloads are shorter than 128 bytes; their length is one byte.
    let length = bytes[at + 1] as number;
    let start = at + 2;
    if (!(length < 0x80)) {
      const reader = new ByteReader(bytes, at + 1);
      length = reader.varint();
      start = reader.at;
    }
    at = start + length;
    if (at > totalBytes) throw new MalformedBytesError(`entry ends at ${at} of ${totalBytes}`);
    entries.push(new LogEntry(firstIndex + i, term, kind, bytes, start, at));
  }
  if (at !== totalBytes)
    throw new MalformedBytesError(`${totalBytes - at} bytes after the last entry`);
  return entries;
}

/**
 * Reads a run's header without checking the checksum.
 *
 * @param bytes a run, or its first `runHeaderBytes`
 * @throws MalformedBytesError
 */
export function readRunHeader(bytes: Uint8Array): RunHeader {
  if (bytes.length < runHeaderBytes)
    throw new MalformedBytesError(`run of only ${bytes.length} bytes`);
  const versionWord = readUint32(bytes, 0);
  if (versionWord !== runFormatVersion)
    throw new MalformedBytesError(`run format version ${versionWord}`);
  const firstIndex = readUint53(bytes, 8);
  const term = readUint53(bytes, 16);
  const entryCount = readUint32(bytes, 24);
  const bodyBytes = readUint32(bytes, 28);
  // A forged count must not make the reader allocate more memory than the message has.
  if (entryCount === 0 || entryCount * recordBytesMin > bodyBytes)
    throw new MalformedBytesError(`run of ${entryCount} entries in ${bodyBytes} bytes`);
  if (firstIndex === 0) throw new MalformedBytesError('run that begins at index 0');
  if (!Number.isSafeInteger(firstIndex + entryCount))
    throw new MalformedBytesError(`run that ends after index ${Number.MAX_SAFE_INTEGER}`);
  return { firstIndex, term, entryCount, totalBytes: runHeaderBytes + bodyBytes };
}

/** What a payload takes in a run. */
export function recordBytes(payloadBytes: number): number {
  return 1 + varintBytes(payloadBytes) + payloadBytes;
}

function recordStart(entry: Entry): number {
  return entry.start - varintBytes(entry.end - entry.start) - 1;
}

/** The buffer that holds exactly the entries `from … end - 1` as a run, if there is one. */
function wholeRunAt(
  entries: readonly Entry[],
  from: number,
): { bytes: Uint8Array; end: number } | undefined {
  const first = entries[from] as Entry;
  const { bytes } = first;
  if (bytes.byteLength < runHeaderBytes || recordStart(first) !== runHeaderBytes) return undefined;
  let end = from + 1;
  while (end < entries.length && (entries[end] as Entry).bytes === bytes) end += 1;
  const last = entries[end - 1] as Entry;
  if (last.end !== bytes.byteLength || last.term !== first.term) return undefined;
  if (isBlankRun(entries, from, end)) writeRunHeader(bytes, first, end - from);
  else if (!hasMatchingHeader(bytes, first, end - from)) return undefined;
  return { bytes, end };
}

/**
 * Whether the entries are in their buffer as `layOutRun` wrote them, after a header that is still
 * empty.
 */
function isBlankRun(entries: readonly Entry[], from: number, end: number): boolean {
  const { bytes } = entries[from] as Entry;
  for (let at = 0; at < runHeaderBytes; at++) {
    if (bytes[at] !== 0) return false;
  }
  let recordAt = runHeaderBytes;
  for (let i = from; i < end; i++) {
    const entry = entries[i] as Entry;
    if (recordStart(entry) !== recordAt || !hasRecord(entry)) return false;
    recordAt = entry.end;
  }
  return true;
}

function hasMatchingHeader(bytes: Uint8Array, first: Entry, entryCount: number): boolean {
  return (
    readUint32(bytes, 0) === runFormatVersion &&
    tryReadUint53(bytes, 8) === first.index &&
    tryReadUint53(bytes, 16) === first.term &&
    readUint32(bytes, 24) === entryCount &&
    readUint32(bytes, 28) === bytes.byteLength - runHeaderBytes
  );
}

/** End of the entries of one term from `from` on that do not form a complete run. */
function loosePartEnd(entries: readonly Entry[], from: number): number {
  const { term } = entries[from] as Entry;
  let end = from + 1;
  while (end < entries.length) {
    const entry = entries[end] as Entry;
    if (entry.term !== term) break;
    if (entry.bytes !== (entries[end - 1] as Entry).bytes && wholeRunAt(entries, end) !== undefined)
      break;
    end += 1;
  }
  return end;
}

function copyRun(entries: readonly Entry[], from: number, end: number): Uint8Array {
  let totalBytes = runHeaderBytes;
  for (let i = from; i < end; i++) {
    const entry = entries[i] as Entry;
    totalBytes += recordBytes(entry.end - entry.start);
  }
  const bytes = zeroBytes(totalBytes);
  let at = runHeaderBytes;
  for (let i = from; i < end;) {
    const stretchEnd = recordsEnd(entries, i, end);
    if (stretchEnd === i) {
      at = writeRecord(bytes, at, entries[i] as Entry);
      i += 1;
    } else {
      const first = entries[i] as Entry;
      const records = first.bytes.subarray(
        recordStart(first),
        (entries[stretchEnd - 1] as Entry).end,
      );
      bytes.set(records, at);
      at += records.byteLength;
      i = stretchEnd;
    }
  }
  assert(at === totalBytes, 'the records fill the run');
  writeRunHeader(bytes, entries[from] as Entry, end - from);
  return bytes;
}

/**
 * End of the entries from `from` on that are adjacent records in one buffer, so that a single copy
 * moves them.
 */
function recordsEnd(entries: readonly Entry[], from: number, end: number): number {
  let at = from;
  while (at < end) {
    const entry = entries[at] as Entry;
    if (!hasRecord(entry)) break;
    const previous = entries[at - 1] as Entry;
    if (at > from && (entry.bytes !== previous.bytes || recordStart(entry) !== previous.end)) break;
    at += 1;
  }
  return at;
}

/** Whether the payload follows its kind and length, as in a record. */
function hasRecord(entry: Entry): boolean {
  const { bytes, start } = entry;
  const at = recordStart(entry);
  if (at < runHeaderBytes || bytes[at] !== entry.kind) return false;
  let rest = entry.end - start;
  for (let byteAt = at + 1; byteAt < start; byteAt++) {
    const more = byteAt + 1 < start ? 0x80 : 0;
    if (bytes[byteAt] !== ((rest % 0x80) | more)) return false;
    rest = Math.floor(rest / 0x80);
  }
  return true;
}

function writeRecord(target: Uint8Array, offset: number, entry: Entry): number {
  target[offset] = entry.kind;
  const start = writeVarint(target, offset + 1, entry.end - entry.start);
  target.set(entry.bytes.subarray(entry.start, entry.end), start);
  return start + entry.end - entry.start;
}

function writeRunHeader(bytes: Uint8Array, first: Entry, entryCount: number): void {
  assert(entryCount > 0, 'a run holds an entry');
  assert(first.index > 0, 'a log begins at index 1');
  bytes[0] = runFormatVersion;
  writeUint53(bytes, 8, first.index);
  writeUint53(bytes, 16, first.term);
  writeUint32(bytes, 24, entryCount);
  writeUint32(bytes, 28, bytes.byteLength - runHeaderBytes);
  writeUint32(bytes, 4, checksum(bytes, crcStart, bytes.length));
}
