// The description of a snapshot, without its bytes. It is the `data` of a log's base (the position
// at which the stored log begins) and of an `installSnapshot` message
// (docs/internals/stored-formats.md#snapshots).

import { assert } from '../../../base/assert.ts';
import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { flag, optional, record, whole } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { SnapshotFacts } from '../../../ports/snapshot-store.ts';
import type { SnapshotIdentity } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import { type LogMark, logMarksCodec } from './log-marks.ts';

/** A snapshot in a `SnapshotStore`. */
export interface NamedSnapshot extends SnapshotFacts {
  readonly name: string;
}

/** A named section of the snapshot's bytes. */
export interface SnapshotPart {
  readonly name: string;
  readonly byteLength: number;
}

export interface SnapshotDescriptor {
  /** Undefined if only the state machine's own store has the state. */
  readonly stored: NamedSnapshot | undefined;
  /** Not below the timestamp of any entry in the state. */
  readonly clock: Timestamp;
  /**
   * The last entry in the state. It is higher than the snapshot's index if the state machine's own
   * store was ahead of the log. The entries in between are committed and still in the log, but are
   * not applied again to a machine with this state.
   */
  readonly machineIndex: LogIndex;
  /** The sections of the bytes, in order and without gaps. Later versions may add some. */
  readonly parts: readonly SnapshotPart[];
  /** Absent if no split, merge or removal of the replica has touched the state. */
  readonly range?: RangeState;
  /** Only in the base of a named log: the sizes and ages of the entries up to that base. */
  readonly marks?: readonly LogMark[];
}

/** The part that the state machine's `snapshot()` produced. */
export const machinePart = 'machine';
/** The partition's sessions and tickets, once it has had any. */
export const sessionTablePart = 'ledger';
/** An empty part. It marks a new partition whose state is still in the log of a split's source. */
export const borrowedPart = 'borrowed';
const knownParts: readonly string[] = [machinePart, sessionTablePart, borrowedPart];

/** Whether this is a split's target whose state is still stored only in the source's log. */
export function isBorrowed(descriptor: SnapshotDescriptor | undefined): boolean {
  return descriptor?.stored === undefined && partOf(descriptor, borrowedPart) !== undefined;
}

/** Where a part is in the snapshot's bytes; undefined if there is no such part. */
export function partOf(
  descriptor: SnapshotDescriptor | undefined,
  partName: string,
): { readonly offset: number; readonly byteLength: number } | undefined {
  let offset = 0;
  for (const { name, byteLength } of descriptor?.parts ?? []) {
    if (name === partName) return { offset, byteLength };
    offset += byteLength;
  }
  return undefined;
}

const formatVersion = 1;
/** The version with `range`. Other snapshots keep version 1, which all releases read. */
const rangeFormatVersion = 2;
const rangeCodec = record<RangeState>({
  version: whole,
  sealedFor: optional(whole),
  isEmptied: flag,
});
/** The version with `marks` at its end, and without `range`. */
const marksFormatVersion = 3;
const partsMax = 64;

export function encodeDescriptor(descriptor: SnapshotDescriptor): Uint8Array {
  const { stored, clock, machineIndex, parts, range, marks } = descriptor;
  const writer = new ByteWriter(128);
  const hasRange = range !== undefined && (range.version > 0 || range.isEmptied);
  assert(!hasRange || marks === undefined, 'a named log is never split or merged');
  const withoutRange = marks === undefined ? formatVersion : marksFormatVersion;
  writer.uint8(hasRange ? rangeFormatVersion : withoutRange);
  if (hasRange) rangeCodec.write(writer, range);
  writer.text(stored?.name ?? '');
  writer.uint53(stored?.byteLength ?? 0);
  writer.uint32(stored?.checksum ?? 0);
  writer.uint53(clock);
  writer.uint53(machineIndex);
  writer.varint(parts.length);
  for (const { name, byteLength } of parts) {
    writer.text(name);
    writer.varint(byteLength);
  }
  if (marks !== undefined) logMarksCodec.write(writer, marks);
  return writer.finish();
}

/**
 * @throws MalformedBytesError the bytes are not a valid descriptor
 * @throws WAL_VERSION a newer version wrote it, or it has a part that this version does not know;
 *   without that part, this replica's state would differ from the others'
 */
export function decodeDescriptor(bytes: Uint8Array): SnapshotDescriptor {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version < formatVersion || version > marksFormatVersion)
    throw newerVersion(`format ${version}`);
  const range = version === rangeFormatVersion ? rangeCodec.read(reader) : undefined;
  if (range?.version === 0 && !range.isEmptied)
    throw new MalformedBytesError('a first range in the format of later ones');
  const name = reader.text();
  const metadata = { byteLength: reader.uint53(), checksum: reader.uint32() };
  const clock = reader.uint53();
  const machineIndex = reader.uint53();
  const count = reader.varint();
  if (count > partsMax)
    throw new MalformedBytesError(`a snapshot with ${count} parts; the limit is ${partsMax}`);
  const parts = Array.from({ length: count }, () => ({
    name: reader.text(),
    byteLength: reader.varint(),
  }));
  const marks = version === marksFormatVersion ? logMarksCodec.read(reader) : undefined;
  if (reader.remaining > 0)
    throw new MalformedBytesError('unexpected bytes after a snapshot descriptor');
  if (!/^[a-z0-9-]{0,128}$/.test(name)) throw new MalformedBytesError('invalid snapshot name');
  if (name === '' && (metadata.byteLength > 0 || metadata.checksum > 0))
    throw new MalformedBytesError('a snapshot without a name has bytes');
  const partBytes = parts.reduce((sum, part) => sum + part.byteLength, 0);
  if (partBytes !== metadata.byteLength)
    throw new MalformedBytesError('the sizes of the parts of a snapshot do not add up');
  const unknown = parts.find((part) => !knownParts.includes(part.name));
  if (unknown !== undefined) throw newerVersion(`part "${unknown.name}"`);
  if (new Set(parts.map((part) => part.name)).size < parts.length)
    throw new MalformedBytesError('a snapshot has the same part twice');
  const stored = name === '' ? undefined : { name, ...metadata };
  return { stored, clock, machineIndex, parts, ...(range && { range }), ...(marks && { marks }) };
}

/** Decodes the `data` of a log's base or of a message; undefined without a state machine. */
export function descriptorOf(data: Uint8Array | undefined): SnapshotDescriptor | undefined {
  return data === undefined || data.byteLength === 0 ? undefined : decodeDescriptor(data);
}

/** The name of the stored snapshot that the `data` of a log's base or of a message refers to. */
export function storedName(data: Uint8Array | undefined): string | undefined {
  return descriptorOf(data)?.stored?.name;
}

function newerVersion(what: string): KommanderError {
  return new KommanderError(
    `a snapshot has ${what}, which this version does not support; use the version that wrote it, or a newer one`,
    { code: 'WAL_VERSION', details: { found: what } },
  );
}

/** Name of a snapshot that this replica takes itself. */
export function localSnapshotName(
  partitionId: PartitionId,
  position: { readonly index: LogIndex; readonly term: Term },
): string {
  return `p${partitionId}-i${position.index}-t${position.term}-own`;
}

/**
 * The name for a snapshot that overrules a machine's own store with the same index, such as the
 * copy from which a replica is rebuilt. There may be another snapshot at the same position.
 */
export function rebuiltName(
  partitionId: PartitionId,
  position: { readonly index: LogIndex; readonly term: Term },
  number: number,
): string {
  return `p${partitionId}-i${position.index}-t${position.term}-rebuilt-${number}`;
}

export function isRebuiltName(name: string): boolean {
  return name.includes('-rebuilt-');
}

/**
 * The name of a received snapshot. Equal bytes have equal names, so any sender can resume.
 *
 * @param aheadCount the entries that its state has beyond its index. They precede the checksum's
 *   digits
 */
export function receivedName(
  partitionId: PartitionId,
  { index, byteLength, checksum }: SnapshotIdentity,
  aheadCount = 0,
): string {
  const digits = ((BigInt(aheadCount) << 32n) + BigInt(checksum)).toString(16);
  return `p${partitionId}-i${index}-b${byteLength}-c${digits}`;
}

/** Parses the name of a received snapshot; undefined for names that `localSnapshotName` made. */
export function receivedPosition(
  name: string,
): { readonly partitionId: PartitionId; readonly index: LogIndex } | undefined {
  const match = /^p(\d+)-i(\d+)-b\d+-c[0-9a-f]+$/.exec(name);
  const [partitionId, index] = [Number(match?.[1]), Number(match?.[2])];
  const isValid = Number.isSafeInteger(partitionId) && Number.isSafeInteger(index);
  return isValid ? { partitionId, index } : undefined;
}

/** What splits and merges have made of a replica's state. Snapshots carry it. */
export interface RangeState {
  /** The version of the last change that the replica has applied; 0 if there was none. */
  readonly version: number;
  /** The target of the replica's merge. Once this is set, it takes no more writes or reads. */
  readonly sealedFor: PartitionId | undefined;
  /**
   * The replica was removed, and this node has given up its state. Only a snapshot brings it back.
   */
  readonly isEmptied: boolean;
}
