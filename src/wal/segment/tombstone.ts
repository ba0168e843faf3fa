// A tombstone is a short file that stands for consecutive segments which were removed while older
// ones are still needed. Their live records were copied, so it has only what a copy cannot say:
// which entries and metadata of the older segments they have removed, and how the chain of
// checksums passes through them. Layout, little-endian:
//
//    0  u32  CRC-32 of all that follows        16  u32  CRC-32 of the record before the segments
//    4  u8   format version (1), 3 zero bytes  20  u32  CRC-32 of their last record
//    8  u32  number of the first segment       24  u53  number of their last batch
//   12  u32  number of the last segment        32  u53  last batch that was synced at the removal
//
// Two lists follow, each after its length: the cuts (partition and index, as varints), and the
// names of the removed metadata.

import { crc32 } from 'node:zlib';
import { ByteReader, ByteWriter, MalformedBytesError, writeUint32 } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { SegmentRange } from './names.ts';
import type { SegmentEnd, SegmentSummary } from './summary.ts';

const formatVersion = 1;

/** For some partitions, the index from which on the entries of all older segments are invalid. */
export type Cuts = Map<PartitionId, LogIndex>;

/** The cut by which a base discards a whole log. */
export const wholeLogCut: LogIndex = 1;

export interface Tombstone extends SegmentRange, SegmentEnd {
  readonly previousCrc: number;
  /** The copies are in batches up to this one, so a log that ends earlier has lost data. */
  readonly syncedBatch: number;
  readonly cuts: Cuts;
  readonly removedNames: readonly string[];
}

/** What a tombstone needs to know of a full segment, besides its cuts. */
export interface SealedSegment extends SegmentEnd {
  /** The metadata that it leaves with a value, and without one. */
  readonly setNames: readonly string[];
  readonly removedNames: readonly string[];
}

export function sealedOf(
  { metadata }: SegmentSummary,
  { lastCrc, lastBatch }: SegmentEnd,
): SealedSegment {
  const names = [...metadata.keys()];
  const setNames = names.filter((name) => metadata.get(name) !== undefined);
  const removedNames = names.filter((name) => metadata.get(name) === undefined);
  return { lastCrc, lastBatch, setNames, removedNames };
}

/** Adds a cut. Of two cuts, the lower one has the effect of both. */
export function noteCut(cuts: Cuts, partitionId: PartitionId, index: LogIndex): void {
  cuts.set(partitionId, Math.min(index, cuts.get(partitionId) ?? index));
}

export function encodeTombstone(tombstone: Tombstone): Uint8Array {
  const writer = new ByteWriter();
  const { firstNumber, lastNumber, previousCrc, lastCrc, cuts, removedNames } = tombstone;
  for (const value of [0, formatVersion, firstNumber, lastNumber, previousCrc, lastCrc])
    writer.uint32(value);
  writer.uint53(tombstone.lastBatch);
  writer.uint53(tombstone.syncedBatch);
  writer.varint(cuts.size);
  for (const [partitionId, index] of cuts) {
    writer.varint(partitionId);
    writer.varint(index);
  }
  writer.varint(removedNames.length);
  for (const name of removedNames) writer.text(name);
  const bytes = writer.finish();
  writeUint32(bytes, 0, crc32(bytes.subarray(4)));
  return bytes;
}

/**
 * @param range the segments that the name of the file says
 * @throws MalformedBytesError
 */
export function decodeTombstone(bytes: Uint8Array, range: SegmentRange): Tombstone {
  const reader = new ByteReader(bytes);
  if (reader.uint32() !== crc32(bytes.subarray(4))) throw new MalformedBytesError('wrong checksum');
  const version = reader.uint32();
  if (version !== formatVersion) throw new MalformedBytesError(`version ${version}`);
  const [firstNumber, lastNumber] = [reader.uint32(), reader.uint32()];
  if (firstNumber !== range.firstNumber || lastNumber !== range.lastNumber)
    throw new MalformedBytesError(`it stands for segments ${firstNumber} … ${lastNumber}`);
  const [previousCrc, lastCrc] = [reader.uint32(), reader.uint32()];
  const [lastBatch, syncedBatch] = [reader.uint53(), reader.uint53()];
  if (syncedBatch <= lastBatch) throw new MalformedBytesError('no batch follows the segments');
  const cuts: Cuts = new Map();
  for (let left = reader.varint(); left > 0; left--) cuts.set(reader.varint(), reader.varint());
  const removedNames: string[] = [];
  for (let left = reader.varint(); left > 0; left--) removedNames.push(reader.text());
  if (reader.remaining !== 0) throw new MalformedBytesError('bytes after the tombstone');
  const chain = { previousCrc, lastCrc, lastBatch, syncedBatch };
  return { firstNumber, lastNumber, ...chain, cuts, removedNames };
}
