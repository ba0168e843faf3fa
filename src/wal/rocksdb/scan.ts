// Reads a whole RocksDB log store when it is opened, once and in key order. Records are checked in full, runs by their
// headers (`partition-scan.ts`).

import { unreachable } from '../../base/assert.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { decoded } from '../engine/damage.ts';
import {
  addScannedRun,
  finishScan,
  newPartitionScan,
  type PartitionScan,
  type ScannedPartition,
} from '../engine/partition-scan.ts';
import { emptyRunIndex } from '../engine/run-index.ts';
import { KeyKind, keysEnd, keysFrom, parseKey } from './keys.ts';
import type { RocksDbHandle, RocksDbRow } from './library.ts';
import { decodeRecord, type RocksDbRecord, recordName } from './record.ts';
import { keepRun, type Tails, tailLimits } from './tails.ts';

const chunkBytes = 4_194_304;

export interface ScannedStore {
  /** Ascending by id. */
  readonly partitions: readonly ScannedPartition[];
  readonly meta: ReadonlyMap<string, Uint8Array>;
  /** Number of the last batch; 0 for a new store. */
  readonly lastBatch: number;
  readonly tails: Tails;
}

interface StoreScan {
  readonly partitions: Map<PartitionId, PartitionScan>;
  readonly meta: Map<string, Uint8Array>;
  lastBatch: number;
  readonly tails: Tails;
}

/**
 * Reads the store.
 *
 * @throws WAL_CORRUPT a record is damaged, or a run is missing or in the wrong place
 */
export async function scanStore(handle: Pick<RocksDbHandle, 'scan'>): Promise<ScannedStore> {
  const tails: Tails = { kept: new Map(), bytes: 0 };
  const store: StoreScan = { partitions: new Map(), meta: new Map(), lastBatch: 0, tails };
  const scan = handle.scan({ from: keysFrom, end: keysEnd, chunkBytes });
  try {
    for (let rows = await scan.next(); rows.length > 0; rows = await scan.next()) {
      for (const row of rows) takeRow(store, row);
    }
  } finally {
    await scan.close();
  }
  const partitions = [...store.partitions.values()].map((each) => finishScan(each));
  partitions.sort((a, b) => a.stored.partitionId - b.stored.partitionId);
  return { partitions, meta: store.meta, lastBatch: store.lastBatch, tails };
}

function takeRow(store: StoreScan, { key: keyBytes, value }: RocksDbRow): void {
  const key = decoded({ record: 'key' }, () => parseKey(keyBytes));
  if (key.kind === KeyKind.run) {
    const partition = scanOf(store, key.partitionId);
    addScannedRun(partition, key, value);
    if (store.partitions.size >= tailLimits.partitionsMin)
      keepRun(store.tails, partition, { firstIndex: key.firstIndex, value });
    return;
  }
  const name = recordName(key);
  const where =
    'partitionId' in key ? { partitionId: key.partitionId, record: name } : { record: name };
  const record = decoded(where, () => decodeRecord(key, value));
  if (record.kind === 'batch') store.lastBatch = record.batchNumber;
  else if (record.kind === 'metadata') store.meta.set(record.name, record.value);
  else takeRecord(scanOf(store, record.partitionId), record);
}

function scanOf(store: StoreScan, partitionId: PartitionId): PartitionScan {
  const known = store.partitions.get(partitionId);
  if (known !== undefined) return known;
  const made = newPartitionScan(partitionId, emptyRunIndex());
  store.partitions.set(partitionId, made);
  return made;
}

function takeRecord(
  partition: PartitionScan,
  record: Exclude<RocksDbRecord, { readonly kind: 'batch' | 'metadata' }>,
): void {
  const { stored } = partition;
  switch (record.kind) {
    case 'hardState':
      partition.stored = { ...stored, hardState: record.hardState };
      return;
    case 'base':
      partition.stored = { ...stored, base: record.base };
      return;
    case 'compaction': {
      const { index, term } = record.mark;
      partition.stored = { ...stored, compactedIndex: index, compactedTerm: term };
      partition.lastIndex = index;
      return;
    }
    default:
      unreachable(record);
  }
}
