// Which partition owns a key: the key's 32-bit hash falls into exactly one of the partition map's
// ranges. The hash is xxHash32 with seed 0. It decides where data is stored, so it must never
// change. Each named state machine has a hash space of its own: inside the library, space n has the
// hashes n × 2^32 + hash, so one list of ranges routes the keys of all machines.

import { assert } from '../base/assert.ts';
import { tryWriteAscii, utf8Bytes } from '../base/bytes.ts';
import { invalidArgument } from '../base/errors.ts';
import type { keyRoutings } from '../base/node-limits.ts';
import { rotateLeft } from '../base/random.ts';
import type { KeyRange } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';

/** Hashes are integers, 0 … 2^32 - 1. */
export const hashEnd = 0x1_0000_0000;
/** The highest number of partitions in a map. */
export const partitionCountMax = 65_535;

/**
 * The most hash spaces in a map. Those of removed state machines count too, because none is reused.
 */
export const spaceCountMax = 1_024;

export const partitionIdMax = 0x7fff_ffff;

/** A range of key hashes, such as the one that a partition owns. See `hashOfKey`. */
export interface Hashes {
  /** Inclusive. */
  readonly fromHash: number;
  /** Exclusive. The ranges that a node reports end at 2^32 at most. */
  readonly endHash: number;
}

/** The hashes that one partition owns. */
export interface HashRange extends Hashes {
  readonly partitionId: PartitionId;
}

/**
 * Which part of a key decides its partition: the whole key, or the part before the last `/`, so
 * that `a/b` and `a/c` are in the same partition as `a`.
 */
export type KeyRouting = (typeof keyRoutings)[number];

/**
 * Divides all hashes evenly among partitions 1 … `partitionCount`, in that order.
 *
 * @param partitionCount 1 … 65535
 */
export function evenRanges(partitionCount: number): readonly HashRange[] {
  assert(Number.isSafeInteger(partitionCount), 'the number of partitions is an integer');
  assert(partitionCount >= 1, 'a map has at least one partition');
  assert(partitionCount <= partitionCountMax, 'a map has at most 65535 partitions');
  const ranges = Array.from({ length: partitionCount }, (_, position) => ({
    partitionId: position + 1,
    fromHash: Math.floor((position * hashEnd) / partitionCount),
    endHash: Math.floor(((position + 1) * hashEnd) / partitionCount),
  }));
  assert(brokenRuleOf(ranges) === undefined, 'Invariant: the ranges divide all hashes');
  return ranges;
}

export function spaceOfHash(hash: number): number {
  return Math.floor(hash / hashEnd);
}

/** A range without its space, as applications and operators see it. */
export function plainHashes({ fromHash, endHash }: Hashes): Hashes {
  const start = spaceOfHash(fromHash) * hashEnd;
  return { fromHash: fromHash - start, endHash: endHash - start };
}

/** All hashes of the space that has `hash`. */
export function hashesOfSpaceAt(hash: number): Hashes {
  const fromHash = spaceOfHash(hash) * hashEnd;
  return { fromHash, endHash: fromHash + hashEnd };
}

/**
 * What is wrong with `ranges`; undefined if they ascend and cover every hash of these spaces
 * exactly once.
 */
export function brokenRuleOf(
  ranges: readonly HashRange[],
  spaces: readonly number[] = [0],
): string | undefined {
  let at = 0;
  for (const space of spaces) {
    const spaceEnd = (space + 1) * hashEnd;
    for (let endHash = space * hashEnd; endHash !== spaceEnd;) {
      const range = ranges[at++];
      if (range === undefined || range.endHash > spaceEnd) return 'the ranges cover every hash';
      const { partitionId } = range;
      if (partitionId < 1 || partitionId > partitionIdMax) return 'a range has a partition';
      if (range.fromHash !== endHash) return 'a range begins where the one before it ends';
      if (range.endHash <= range.fromHash) return 'a range is not empty';
      endHash = range.endHash;
    }
  }
  return at === ranges.length ? undefined : 'every range is in a space';
}

/**
 * The owner of a hash.
 *
 * @param ranges ascending and complete (`brokenRuleOf`)
 * @throws INVALID_ARGUMENT the cluster lacks the space of the hash
 */
export function partitionOfHash(ranges: readonly HashRange[], hash: number): PartitionId {
  assert(hash >= 0, 'a hash is not negative');
  let low = 0;
  let high = ranges.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if ((ranges[middle] as HashRange).fromHash <= hash) low = middle;
    else high = middle - 1;
  }
  const range = ranges[low];
  if (range !== undefined && range.fromHash <= hash && hash < range.endHash)
    return range.partitionId;
  throw invalidArgument(
    'key',
    'no partition owns this key; name one of the machines of the cluster, as in node.route(key, machine)',
  );
}

/** A split hashes every key, and allocating a buffer per key would take most of its time. */
const scratch = new Uint8Array(256);

/** The hash by which a key is routed: an integer, 0 … 2^32 - 1. */
export function hashOfKey(key: string | Uint8Array, routing: KeyRouting = 'key'): number {
  if (
    typeof key === 'string' &&
    key.length <= scratch.byteLength &&
    tryWriteAscii(scratch, 0, key)
  ) {
    const slash = routing === 'prefix' ? key.lastIndexOf('/') : -1;
    return hashOfBytes(scratch, slash === -1 ? key.length : slash);
  }
  const bytes = typeof key === 'string' ? utf8Bytes(key) : key;
  return hashOfBytes(routing === 'prefix' ? prefixOf(bytes) : bytes);
}

/** A range as state machines get it. */
export function keyRange(range: Hashes, routing: KeyRouting): KeyRange {
  const { fromHash, endHash } = plainHashes(range);
  const has = (key: string | Uint8Array): boolean => {
    const hash = hashOfKey(key, routing);
    return fromHash <= hash && hash < endHash;
  };
  return { fromHash, endHash, has };
}

/** The part of a key before the last `/`, or the whole key. */
export function prefixOf(key: Uint8Array): Uint8Array {
  const slash = key.lastIndexOf(0x2f);
  return slash === -1 ? key : key.subarray(0, slash);
}

const prime1 = 0x9e37_79b1;
const prime2 = 0x85eb_ca77;
const prime3 = 0xc2b2_ae3d;
const prime4 = 0x27d4_eb2f;
const prime5 = 0x1656_67b1;

/** xxHash32 with seed 0: an integer, 0 … 2^32 - 1. */
export function hashOfBytes(bytes: Uint8Array, byteLength: number = bytes.byteLength): number {
  let at = 0;
  let hash = prime5;
  if (byteLength >= 16) {
    let lane1 = prime1 + prime2;
    let lane2 = prime2;
    let lane3 = 0;
    let lane4 = -prime1;
    for (; at + 16 <= byteLength; at += 16) {
      lane1 = mixLane(lane1, word(bytes, at));
      lane2 = mixLane(lane2, word(bytes, at + 4));
      lane3 = mixLane(lane3, word(bytes, at + 8));
      lane4 = mixLane(lane4, word(bytes, at + 12));
    }
    hash =
      rotateLeft(lane1, 1) + rotateLeft(lane2, 7) + rotateLeft(lane3, 12) + rotateLeft(lane4, 18);
  }
  hash = (hash + byteLength) | 0;
  for (; at + 4 <= byteLength; at += 4) {
    hash = Math.imul(rotateLeft(hash + Math.imul(word(bytes, at), prime3), 17), prime4);
  }
  for (; at < byteLength; at++) {
    hash = Math.imul(rotateLeft(hash + Math.imul(bytes[at] as number, prime5), 11), prime1);
  }
  hash = Math.imul(hash ^ (hash >>> 15), prime2);
  hash = Math.imul(hash ^ (hash >>> 13), prime3);
  return (hash ^ (hash >>> 16)) >>> 0;
}

function mixLane(lane: number, input: number): number {
  return Math.imul(rotateLeft(lane + Math.imul(input, prime2), 13), prime1);
}

/** The little-endian word at `at`, as a signed integer. */
function word(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)
  );
}
