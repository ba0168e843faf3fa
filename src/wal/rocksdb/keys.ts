// The keys of the RocksDB log store. A run holds contiguous entries of one term; the base is the
// point from which a log is replayed; the compaction mark is its last removed index. Every batch
// overwrites the batch mark with its own number and that of the last synced batch, so that
// `recovery.ts` can detect lost batches. The first byte sorts runs after all other keys, and
// integers are big-endian, so that runs sort by partition and index:
//
//   0 + "kommander"      mark of the last batch  3 + partition u32                       base
//   1 + name             metadata of the node    4 + partition u32                       compaction mark
//   2 + partition u32    hard state              5 + partition u32 + first index u64     run
//
// Frequently built keys are allocated from the `Buffer` pool: native code needs them outside the
// heap, where each allocation is expensive.

import { MalformedBytesError, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { partitionIdEnd } from '../engine/stored-partition.ts';

export const KeyKind = { batch: 0, meta: 1, hardState: 2, base: 3, compaction: 4, run: 5 } as const;
export type KeyKind = (typeof KeyKind)[keyof typeof KeyKind];

/** A decoded key. */
export type ParsedKey =
  | { readonly kind: typeof KeyKind.batch }
  | { readonly kind: typeof KeyKind.meta; readonly name: string }
  | {
      readonly kind: typeof KeyKind.hardState | typeof KeyKind.base | typeof KeyKind.compaction;
      readonly partitionId: PartitionId;
    }
  | {
      readonly kind: typeof KeyKind.run;
      readonly partitionId: PartitionId;
      readonly firstIndex: LogIndex;
    };

const partitionKeyBytes = 5;
const runKeyBytes = 13;

/** The limits of all keys. */
export const keysFrom: Uint8Array = Uint8Array.of(0);
export const keysEnd: Uint8Array = Uint8Array.of(0xff);

/** Key of the batch mark, which is part of every batch. */
export const batchMarkKey: Uint8Array = Uint8Array.of(KeyKind.batch, ...utf8Bytes('kommander'));

/** @throws MalformedBytesError this store has no such key */
export function parseKey(key: Uint8Array): ParsedKey {
  const kind = key[0];
  if (kind === KeyKind.batch && Buffer.compare(key, batchMarkKey) === 0) return { kind };
  if (kind === KeyKind.meta) return { kind, name: utf8Text(key.subarray(1)) };
  if (kind === KeyKind.run && key.byteLength === runKeyBytes) {
    const high = readUint32BigEndian(key, 5);
    const low = readUint32BigEndian(key, 9);
    const firstIndex = high === 0 ? low : high * 0x1_0000_0000 + low;
    if (!Number.isSafeInteger(firstIndex)) throw unknownKey(key);
    return { kind, partitionId: partitionIn(key), firstIndex };
  }
  const isRecord =
    kind === KeyKind.hardState || kind === KeyKind.base || kind === KeyKind.compaction;
  if (isRecord && key.byteLength === partitionKeyBytes)
    return { kind, partitionId: partitionIn(key) };
  throw unknownKey(key);
}

function partitionIn(key: Uint8Array): PartitionId {
  const partitionId = readUint32BigEndian(key, 1);
  if (partitionId >= partitionIdEnd) throw unknownKey(key);
  return partitionId;
}

function unknownKey(key: Uint8Array): MalformedBytesError {
  return new MalformedBytesError(`unknown key ${[...key.subarray(0, 32)].join(' ')}`);
}

/** Key of metadata of the node. */
export function metaKey(name: string): Uint8Array {
  const text = utf8Bytes(name);
  const key = new Uint8Array(1 + text.byteLength);
  key[0] = KeyKind.meta;
  key.set(text, 1);
  return key;
}

/** Key of a partition's record of type `kind`. */
export function partitionKey(kind: KeyKind, partitionId: PartitionId): Uint8Array {
  const key = Buffer.allocUnsafe(partitionKeyBytes);
  key[0] = kind;
  writeUint32BigEndian(key, 1, partitionId);
  return key;
}

/** Key of the run that begins at `firstIndex`. */
export function runKey(partitionId: PartitionId, firstIndex: LogIndex): Uint8Array {
  const key = Buffer.allocUnsafe(runKeyBytes);
  key[0] = KeyKind.run;
  writeUint32BigEndian(key, 1, partitionId);
  writeUint32BigEndian(key, 5, Math.floor(firstIndex / 0x1_0000_0000));
  writeUint32BigEndian(key, 9, firstIndex % 0x1_0000_0000);
  return key;
}

function writeUint32BigEndian(target: Uint8Array, offset: number, value: number): void {
  target[offset] = value >>> 24;
  target[offset + 1] = value >>> 16;
  target[offset + 2] = value >>> 8;
  target[offset + 3] = value;
}

function readUint32BigEndian(bytes: Uint8Array, offset: number): number {
  let value = 0;
  for (let at = offset; at < offset + 4; at++) value = (value << 8) | (bytes[at] as number);
  return value >>> 0;
}
