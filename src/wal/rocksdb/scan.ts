// Reads a whole RocksDB log store when it is opened, once and in key order. Records (hard states,
// metadata and the like) are checked in full, runs (contiguous entries of one term, encoded) only
// by their headers (`partition-scan.ts`).

import type { PartitionId } from '../../ports/wal.ts';
import { decodeOrThrowCorrupt } from '../engine/damage.ts';
import {
  addScannedRecord,
  addScannedRun,
  finishScan,
  newPartitionScan,
  type PartitionScan,
} from '../engine/partition-scan.ts';
import type { IndexedPartition } from '../engine/run-index.ts';
import { emptyRunIndex } from '../engine/run-index.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import { KeyKind, keysEnd, keysFrom, parseKey } from './keys.ts';
import type { RocksDbHandle, RocksDbRow } from './library.ts';
import { decodeRecord, recordName } from './record.ts';
import { keepRun, type Tails, tailLimits } from './tails.ts';

const chunkBytes = 4_194_304;

export interface ScannedStore {
  /** Ascending by id. */
  readonly partitions: readonly IndexedPartition[];
  readonly meta: ReadonlyMap<string, Uint8Array>;
  /** Number of the last batch; 0 for a new store. */
  readonly lastBatch: number;
  /** Short Raft logs, cached so that the node's start need not read them again (`tails.ts`). */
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
  const tails: Tails = { byPartition: new Map(), bytes: 0 };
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
  const key = decodeOrThrowCorrupt({ record: 'key' }, () => parseKey(keyBytes));
  if (key.kind === KeyKind.run) {
    const partition = partitionIn(store.partitions, key.partitionId, newScan);
    addScannedRun(partition, key, value);
    if (store.partitions.size >= tailLimits.partitionsMin)
      keepRun(store.tails, partition, { firstIndex: key.firstIndex, value });
    return;
  }
  const name = recordName(key);
  const where =
    'partitionId' in key ? { partitionId: key.partitionId, record: name } : { record: name };
  const record = decodeOrThrowCorrupt(where, () => decodeRecord(key, value));
  if (record.kind === 'batch') store.lastBatch = record.batchNumber;
  else if (record.kind === 'metadata') store.meta.set(record.name, record.value);
  else addScannedRecord(partitionIn(store.partitions, record.partitionId, newScan), record);
}

function newScan(partitionId: PartitionId): PartitionScan {
  return newPartitionScan(partitionId, emptyRunIndex());
}
