// Encodes and decodes the records of the segment engine. All segments together are the "stream". A
// segment file is a sequence of records, each at a multiple of 8 bytes. A record has the checksum
// of the previous one, and the last record of a batch has a flag. A run holds contiguous entries of
// one term; a base is the point from which a log is replayed. Layout, little-endian:
//
//   0  u32  CRC-32 of bytes 4 … 39 and the body (of a run: its header)   16  u32  CRC-32 of the record before
//   4  u8   format version (1)                                           20  u32  partition
//   5  u8   kind            6  u8  flags           7  u8  writer         24  u53  batch number
//   8  u32  segment number                        12  u32 body bytes     32  u53  last batch that was known to be synced
//
// The writer is 1 if it records the oldest needed segment (`oldestNeededRecord`), and 0 in
// segments that do not.

import { assert } from '../../base/assert.ts';
import {
  ByteReader,
  MalformedBytesError,
  tryReadUint53,
  tryWriteAscii,
  utf8Bytes,
  utf8Text,
  writeUint32,
  writeUint53,
} from '../../base/bytes.ts';
import { checksum } from '../../ports/checksum.ts';
import { runHeaderBytes } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { partitionIdEnd } from '../engine/stored-partition.ts';

export const recordHeaderBytes = 40;
export const recordAlignment = 8;
const formatVersion = 1;
const writerVersion = 1;

export const StreamKind = {
  /**
   * Changes no partition. It marks a clean shutdown, serves as a sync proof (`sync-proof.ts`), or
   * has the number of the oldest needed segment (u32) as its body.
   */
  closed: 1,
  hardState: 2,
  base: 3,
  compaction: 4,
  /**
   * The body is the length of the name (u32), the name, and the record of the value. It has no
   * value if the metadata is removed.
   */
  metadata: 5,
  run: 6,
} as const;
export type StreamKind = (typeof StreamKind)[keyof typeof StreamKind];

const flagLast = 1;
const flagDropsLog = 2;
const flagMoved = 4;
const flagsKnown = 7;

/** A record to be written. */
export interface StreamRecord {
  readonly kind: StreamKind;
  readonly partitionId: PartitionId;
  readonly body: Uint8Array;
  /** For a base: it removes all stored entries. */
  readonly dropsLog?: boolean;
  /**
   * For a run: the cleaner has copied it from an older segment, and the copy supersedes the
   * original. If a later run had overwritten the original's last entries, the copy may contain
   * them too, but they remain invalid.
   */
  readonly isMoved?: boolean;
  /** For metadata: the body in decoded form. */
  readonly metadata?: Metadata;
}

export const closedRecord: StreamRecord = {
  kind: StreamKind.closed,
  partitionId: 0,
  body: new Uint8Array(0),
};

/** The record which says that no segment before this one is needed, and that this one may be. */
export function oldestNeededRecord(segmentNumber: number): StreamRecord {
  const body = new Uint8Array(4);
  writeUint32(body, 0, segmentNumber);
  return { ...closedRecord, body };
}

interface Metadata {
  readonly name: string;
  /** The record of the value; undefined removes the metadata. */
  readonly value: Uint8Array | undefined;
}

/** Position of a record in the stream. */
export interface StreamPosition {
  readonly segmentNumber: number;
  readonly batchNumber: number;
  readonly syncedBatch: number;
}

/**
 * A record that was read. Its body is only checked as far as the record's own checksum covers it.
 */
export interface ReadRecord extends StreamPosition {
  readonly kind: StreamKind;
  readonly partitionId: PartitionId;
  readonly dropsLog: boolean;
  readonly isMoved: boolean;
  readonly isLast: boolean;
  /** Its writer removes segments without recording the oldest needed one. */
  readonly isOfEarlierRelease: boolean;
  readonly crc: number;
  readonly previousCrc: number;
  readonly bodyOffset: number;
  readonly bodyBytes: number;
  /** Offset of the next record. */
  readonly endOffset: number;
}

/** Size of a record with a body of this size, including the padding after it. */
export function recordBytes(bodyBytes: number): number {
  return aligned(recordHeaderBytes + bodyBytes);
}

/** The size of an `oldestNeededRecord`. */
export const oldestNeededBytes: number = recordBytes(4);

function aligned(byteCount: number): number {
  return Math.ceil(byteCount / recordAlignment) * recordAlignment;
}

/** Bodies of at least this size are not copied before they are written. */
const copiedBytesMax = 4_096;

/** Encoded records, and the checksum that the next record must contain. */
export interface EncodedBatch {
  readonly parts: readonly Uint8Array[];
  readonly byteLength: number;
  readonly lastCrc: number;
  /** Offset of each record's body from the first byte of the batch. */
  readonly bodyOffsets: readonly number[];
}

/**
 * Encodes the records of one batch, in order.
 * @param buffer is used for the result, if it is large enough
 */
export function encodeBatchRecords(
  records: readonly StreamRecord[],
  position: StreamPosition,
  previousCrc: number,
  buffer?: Uint8Array,
): EncodedBatch {
  assert(position.syncedBatch < position.batchNumber, 'a batch names an earlier one as synced');
  let copiedBytes = 0;
  for (const { body } of records) {
    const isCopied = body.byteLength < copiedBytesMax;
    copiedBytes += recordBytes(isCopied ? body.byteLength : 0) + recordAlignment;
  }
  const isUsable = buffer !== undefined && buffer.byteLength >= copiedBytes;
  const staging = isUsable ? buffer.fill(0, 0, copiedBytes) : new Uint8Array(copiedBytes);
  const parts: Uint8Array[] = [];
  const bodyOffsets: number[] = [];
  let crc = previousCrc;
  let at = 0;
  let partStart = 0;
  let byteLength = 0;
  for (let i = 0; i < records.length; i++) {
    const record = records[i] as StreamRecord;
    const { body } = record;
    writeHeader(staging, at, {
      record,
      position,
      previousCrc: crc,
      isLast: i === records.length - 1,
    });
    crc = writeChecksum(staging, at, record);
    bodyOffsets.push(byteLength + recordHeaderBytes);
    byteLength += recordBytes(body.byteLength);
    at += recordHeaderBytes;
    if (body.byteLength < copiedBytesMax) {
      staging.set(body, at);
      at += aligned(body.byteLength);
      continue;
    }
    parts.push(staging.subarray(partStart, at), body);
    partStart = at;
    at += aligned(body.byteLength) - body.byteLength;
  }
  if (at > partStart) parts.push(staging.subarray(partStart, at));
  return { parts, byteLength, lastCrc: crc, bodyOffsets };
}

function writeHeader(
  target: Uint8Array,
  at: number,
  header: {
    readonly record: StreamRecord;
    readonly position: StreamPosition;
    readonly previousCrc: number;
    readonly isLast: boolean;
  },
): void {
  const { record, position, previousCrc, isLast } = header;
  target[at + 4] = formatVersion;
  target[at + 5] = record.kind;
  target[at + 6] =
    (isLast ? flagLast : 0) |
    (record.dropsLog === true ? flagDropsLog : 0) |
    (record.isMoved === true ? flagMoved : 0);
  target[at + 7] = writerVersion;
  writeUint32(target, at + 8, position.segmentNumber);
  writeUint32(target, at + 12, record.body.byteLength);
  writeUint32(target, at + 16, previousCrc);
  writeUint32(target, at + 20, record.partitionId);
  writeUint53(target, at + 24, position.batchNumber);
  writeUint53(target, at + 32, position.syncedBatch);
}

function writeChecksum(target: Uint8Array, at: number, { kind, body }: StreamRecord): number {
  const coveredBytes = kind === StreamKind.run ? runHeaderBytes : body.byteLength;
  const crc = checksum(body, 0, coveredBytes, checksum(target, at + 4, at + recordHeaderBytes));
  writeUint32(target, at, crc);
  return crc;
}

/**
 * Reads the record at `offset`, if there is an intact record of segment `segmentNumber`.
 *
 * @returns undefined if there is not
 */
export function tryReadRecord(
  segment: Uint8Array,
  offset: number,
  segmentNumber: number,
): ReadRecord | undefined {
  if (offset + recordHeaderBytes > segment.byteLength) return undefined;
  if (segment[offset + 4] !== formatVersion) return undefined;
  const kind = segment[offset + 5] as StreamKind;
  const flags = segment[offset + 6] as number;
  if (kind < StreamKind.closed || kind > StreamKind.run || flags > flagsKnown) return undefined;
  const reader = new ByteReader(segment, offset);
  const crc = reader.uint32();
  reader.skip(4);
  if (reader.uint32() !== segmentNumber) return undefined;
  const bodyBytes = reader.uint32();
  const bodyOffset = offset + recordHeaderBytes;
  if (bodyOffset + bodyBytes > segment.byteLength) return undefined;
  if (kind === StreamKind.run && bodyBytes < runHeaderBytes) return undefined;
  const coveredEnd = bodyOffset + (kind === StreamKind.run ? runHeaderBytes : bodyBytes);
  if (checksum(segment, offset + 4, coveredEnd) !== crc) return undefined;
  const previousCrc = reader.uint32();
  const partitionId = reader.uint32();
  const batchNumber = tryReadUint53(segment, offset + 24);
  const syncedBatch = tryReadUint53(segment, offset + 32);
  if (partitionId >= partitionIdEnd || batchNumber === undefined) return undefined;
  if (syncedBatch === undefined || syncedBatch >= batchNumber) return undefined;
  return {
    kind,
    dropsLog: (flags & flagDropsLog) !== 0,
    isMoved: (flags & flagMoved) !== 0,
    isLast: (flags & flagLast) !== 0,
    isOfEarlierRelease: segment[offset + 7] === 0,
    crc,
    segmentNumber,
    previousCrc,
    partitionId,
    batchNumber,
    syncedBatch,
    bodyOffset,
    bodyBytes,
    endOffset: offset + recordBytes(bodyBytes),
  };
}

/** The record that sets or removes metadata. */
export function metadataRecord(name: string, value: Metadata['value']): StreamRecord {
  const body = encodeMetadata(name, value);
  return { kind: StreamKind.metadata, partitionId: 0, body, metadata: { name, value } };
}

/**
 * Body of a metadata record. `value` is the record of the value; undefined removes the metadata.
 */
export function encodeMetadata(name: string, value: Uint8Array | undefined): Uint8Array {
  const ascii = new Uint8Array(name.length);
  const text = tryWriteAscii(ascii, 0, name) ? ascii : utf8Bytes(name);
  const body = new Uint8Array(4 + text.byteLength + (value?.byteLength ?? 0));
  writeUint32(body, 0, text.byteLength);
  body.set(text, 4);
  if (value !== undefined) body.set(value, 4 + text.byteLength);
  return body;
}

/** @throws MalformedBytesError */
export function decodeMetadata(body: Uint8Array): Metadata {
  const reader = new ByteReader(body);
  const length = reader.uint32();
  if (length > reader.remaining) throw new MalformedBytesError(`name of ${length} bytes`);
  const name = utf8Text(reader.view(length));
  return { name, value: reader.remaining === 0 ? undefined : reader.view(reader.remaining) };
}
