// Decodes the rows of a RocksDB store that hold anything but runs (encoded log entries), for the
// engine and for the reader of damaged stores.

import { unreachable } from '../../base/assert.ts';
import type { StoreItem } from '../closed/store-reader.ts';
import {
  decodeBase,
  decodeBatchMark,
  decodeCompactionMark,
  decodeHardState,
  decodeMeta,
} from '../engine/record.ts';
import { KeyKind, type ParsedKey } from './keys.ts';

export type RecordKey = Exclude<ParsedKey, { readonly kind: typeof KeyKind.run }>;

export type RocksDbRecord =
  | Exclude<StoreItem, { readonly kind: 'run' | 'damage' }>
  | { readonly kind: 'batch'; readonly batchNumber: number };

/** @throws MalformedBytesError */
export function decodeRecord(key: RecordKey, value: Uint8Array): RocksDbRecord {
  switch (key.kind) {
    case KeyKind.batch:
      return { kind: 'batch', batchNumber: decodeBatchMark(value).batchNumber };
    case KeyKind.meta:
      return { kind: 'metadata', name: key.name, value: decodeMeta(value) };
    case KeyKind.hardState: {
      const { partitionId } = key;
      return { kind: 'hardState', partitionId, hardState: decodeHardState(value) };
    }
    case KeyKind.base:
      return { kind: 'base', partitionId: key.partitionId, base: decodeBase(value) };
    case KeyKind.compaction: {
      const { partitionId } = key;
      return { kind: 'compaction', partitionId, mark: decodeCompactionMark(value) };
    }
    default:
      return unreachable(key);
  }
}

const names = {
  [KeyKind.batch]: 'batch mark',
  [KeyKind.hardState]: 'hard state',
  [KeyKind.base]: 'base',
  [KeyKind.compaction]: 'compaction mark',
} as const;

/** For error messages. */
export function recordName(key: RecordKey): string {
  return key.kind === KeyKind.meta ? `metadata ${key.name}` : names[key.kind];
}
