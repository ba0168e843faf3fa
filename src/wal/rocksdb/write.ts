// Turns a batch into one atomic write of RocksDB, and updates the index in memory.
// `engine/run-rows.ts` decides which runs (contiguous entries of one term, one row each) are added
// and deleted.

import { assert } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { PartitionId, PartitionWrite, StoredPartition, WalBatch } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import { missingEntryError } from '../engine/damage.ts';
import { encodeBase, encodeHardState, encodeMeta } from '../engine/record.ts';
import type { IndexedPartition } from '../engine/run-index.ts';
import { emptyRunIndex } from '../engine/run-index.ts';
import { planRuns, shortenedRun, straddledRun } from '../engine/run-rows.ts';
import { emptyPartition, isEmptyWrite, partitionIn } from '../engine/stored-partition.ts';
import { decodedRun, readValue } from './entries.ts';
import { KeyKind, metaKey, partitionKey, runKey } from './keys.ts';
import type { RocksDbOperation } from './library.ts';
import { scanStore } from './scan.ts';
import type { OpenStore } from './store.ts';
import { batchMark, indexOf } from './store.ts';
import { dropTails } from './tails.ts';
import { bytesOf } from './writer-thread.ts';

/**
 * Writes one batch. Once the index in memory is changed, every failure is final, because the index
 * may differ from the store. The exception is DISK_FULL, after which the index is rebuilt.
 *
 * @param after for each of `batch.writes`, the state of its partition after that write
 * @returns the bytes written; undefined if there was nothing to do
 */
export async function putBatch(
  store: OpenStore,
  batch: WalBatch,
  after: readonly StoredPartition[],
): Promise<number | undefined> {
  dropTails(store.tails, batch);
  const batchNumber = store.lastBatch + 1;
  // Every batch records its own number and that of the last synced batch, for `recovery.ts`.
  const operations = [batchMark(store, batchNumber)];
  for (let i = 0; i < batch.writes.length; i++) {
    const part = batch.writes[i] as PartitionWrite;
    if (isEmptyWrite(part)) continue;
    const partition = partitionIn(store.partitions, part.partitionId, newPartition);
    // If the new entries replace the end of a stored run, that run is stored again without its end.
    const straddled = straddledRun(partition, part);
    if (straddled !== undefined)
      operations.push(await shorten(store, operations, { part, index: straddled.firstIndex }));
    planWrite(partition, { write: part, after: after[i] as StoredPartition }, operations);
  }
  for (const [name, value] of batch.meta) {
    operations.push({
      key: metaKey(name),
      value: value === undefined ? undefined : encodeMeta(value),
    });
  }
  // A synced batch without content still syncs the batches before it.
  if (operations.length === 1 && !batch.sync) return undefined;
  try {
    await store.handle.write(operations, { sync: batch.sync });
  } catch (error) {
    if (isKommanderError(error, 'DISK_FULL')) await interrupt(store, batchNumber);
    throw error;
  }
  store.lastBatch = batchNumber;
  if (batch.sync) store.syncedBatch = batchNumber;
  return bytesOf(operations);
}

/**
 * After DISK_FULL, RocksDB refuses this batch and all later ones. The index in memory already
 * includes the refused batch, so it is rebuilt from the store to keep reads working.
 */
async function interrupt(store: OpenStore, batchNumber: number): Promise<void> {
  try {
    const { partitions, lastBatch } = await scanStore(store.handle);
    assert(lastBatch === store.lastBatch, 'a refused batch cannot be read');
    store.partitions = indexOf(partitions);
  } catch (cause) {
    throw new Error(`the store cannot be read after the disk was full: ${String(cause)}`, {
      cause,
    });
  }
  const { promise: ended, resolve: end } = Promise.withResolvers<void>();
  store.interruption = { batchNumber, isClosed: false, ended, end };
}

function newPartition(partitionId: PartitionId): IndexedPartition {
  return { stored: emptyPartition(partitionId), runs: emptyRunIndex() };
}

/** The operation that stores the run at `index` again, without the entries that `part` replaces. */
async function shorten(
  store: OpenStore,
  pending: readonly RocksDbOperation[],
  { part, index }: { readonly part: PartitionWrite; readonly index: LogIndex },
): Promise<RocksDbOperation> {
  const { partitionId, entries } = part;
  const key = runKey(partitionId, index);
  // A batch may append to a partition twice, so the run may not be stored yet.
  const bytes =
    pending.findLast((operation) => Buffer.compare(operation.key, key) === 0)?.value ??
    (await readValue(store.handle, key));
  if (bytes === undefined) throw missingEntryError(partitionId, index);
  const run = decodedRun(bytes, { partitionId, index });
  return { key, value: shortenedRun(run, (entries[0] as Entry).index) };
}

/** Adds the operations for one part of a batch, and updates the partition. */
function planWrite(
  partition: IndexedPartition,
  part: { readonly write: PartitionWrite; readonly after: StoredPartition },
  operations: RocksDbOperation[],
): void {
  const { partitionId, hardState, base } = part.write;
  const putRecord = (kind: KeyKind, value: Uint8Array): void => {
    operations.push({ key: partitionKey(kind, partitionId), value });
  };
  if (hardState !== undefined) putRecord(KeyKind.hardState, encodeHardState(hardState));
  if (base !== undefined) putRecord(KeyKind.base, encodeBase(base));
  const mark = planRuns(partition, part, {
    put(firstIndex, value) {
      operations.push({ key: runKey(partitionId, firstIndex), value });
      return { firstIndex };
    },
    delete: (run) =>
      operations.push({ key: runKey(partitionId, run.firstIndex), value: undefined }),
  });
  if (mark !== undefined) putRecord(KeyKind.compaction, mark);
}
