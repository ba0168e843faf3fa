// The state of an open RocksDB store, and how the store is opened and closed. Opening checks that
// RocksDB has recovered every acknowledged batch. A batch is one atomic write, and includes a batch
// mark, which records its own number and that of the last synced batch. So copies of RocksDB's
// write-ahead logs ("logs" in this file), made before it opens, prove which batches it must have
// (`recovery.ts`).
//
// To open, RocksDB must write the content of its logs to tables, which would fail on a full disk.
// So while the logs grow, a file reserves disk space for the next open (`reserve.ts`).

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { readmissionAdvice } from '../../base/wording.ts';
import type { PartitionId, WalContents } from '../../ports/wal.ts';
import { encodeBatchMark } from '../engine/record.ts';
import type { IndexedPartition } from '../engine/run-index.ts';
import type { RocksDbDirectory } from './directory.ts';
import { batchMarkKey } from './keys.ts';
import type { RocksDbHandle, RocksDbLibrary, RocksDbOperation } from './library.ts';
import { reserveBytesFor } from './reserve.ts';
import { scanStore } from './scan.ts';
import type { Tails } from './tails.ts';

/** Where a store is, and how much of its disk must stay free. */
export interface StorePlace {
  readonly path: string;
  readonly directory: RocksDbDirectory;
  readonly reserveBytes: number;
}

export interface OpenStore {
  handle: RocksDbHandle;
  partitions: Map<PartitionId, IndexedPartition>;
  /** Short Raft logs that were cached when the store was opened (`tails.ts`). */
  readonly tails: Tails;
  /** Number of the last batch that was written. */
  lastBatch: number;
  /** Number of the last batch that is known to be synced. Invariant: syncedBatch <= lastBatch */
  syncedBatch: number;
  /** `lastBatch` when RocksDB was opened. All batches up to this one are in tables. */
  openedBatch: number;
  /** Set while RocksDB refuses writes after a full disk. */
  interruption: Interruption | undefined;
  /**
   * The batch that is being written. Until it is done, the index in memory is ahead of the store.
   */
  pendingBatch: Promise<number | undefined> | undefined;
  /** Reads that are using the handle. */
  readonly pendingReads: Set<Promise<unknown>>;
  /** Bytes written since RocksDB was opened. The logs of RocksDB are no larger than this. */
  loggedBytes: number;
  /** Disk space reserved for the next open (`rocksdb/reserve.ts`). */
  keptBytes: number;
  /** The running attempt to reserve more space. */
  pendingReservation: Promise<void> | undefined;
}

/**
 * RocksDB found the disk full: it can still read, but it refuses writes until it is opened again.
 */
export interface Interruption {
  /** The batch that was refused. */
  readonly batchNumber: number;
  /** RocksDB is closed and will be opened again. Reads wait. */
  isClosed: boolean;
  readonly ended: Promise<void>;
  readonly end: () => void;
}

export async function openStore(
  library: RocksDbLibrary,
  location: StorePlace,
): Promise<{ store: OpenStore; contents: WalContents }> {
  const { directory } = location;
  const wasReserveFreed = (await directory.reserve?.makeRoomToOpen(directory.freeBytes())) === true;
  const handle = await openHandle(library, location);
  try {
    const { partitions: scanned, meta, lastBatch, tails } = await scanStore(handle);
    await checkNothingLost(location, { identity: handle.identity, lastBatch });
    const partitions = indexOf(scanned);
    // RocksDB has written what it recovered to tables, and synced them.
    const batches = { lastBatch, syncedBatch: lastBatch, openedBatch: lastBatch };
    const idle = {
      interruption: undefined,
      pendingBatch: undefined,
      pendingReads: new Set<never>(),
    };
    const space = { loggedBytes: 0, keptBytes: 0, pendingReservation: undefined };
    const store: OpenStore = { handle, partitions, tails, ...batches, ...idle, ...space };
    // The disk may be full at the next start, too.
    if (wasReserveFreed) await fillReserve(store, location);
    return { store, contents: { partitions: scanned.map(({ stored }) => stored), meta } };
  } catch (error) {
    await handle.close();
    throw error;
  }
}

export function indexOf(scanned: readonly IndexedPartition[]): Map<PartitionId, IndexedPartition> {
  return new Map(scanned.map((partition) => [partition.stored.partitionId, partition]));
}

async function openHandle(
  library: RocksDbLibrary,
  { path, directory }: StorePlace,
): Promise<RocksDbHandle> {
  const keptLogs = await directory.keepLogsAside();
  try {
    return await library.open(path);
  } catch (error) {
    if (isKommanderError(error, 'WAL_LOCKED')) await directory.dropKeptLogs(keptLogs);
    throw error;
  }
}

/** If something is lost, the copies of the logs stay, so that the next `open` finds out too. */
async function checkNothingLost(
  { path, directory }: StorePlace,
  recovered: { readonly identity: string; readonly lastBatch: number },
): Promise<void> {
  const proven = await directory.provenBatch(recovered.identity);
  if (proven > recovered.lastBatch) {
    throw new KommanderError(
      `the log store ${path} lost acknowledged batches ${recovered.lastBatch + 1} … ${proven}: ` +
        `its log is damaged in the middle, or was shortened. ${readmissionAdvice}`,
      { code: 'WAL_CORRUPT', details: { path, recovered: recovered.lastBatch, proven } },
    );
  }
  await directory.forgetKeptLogs();
}

export async function closeStore(
  store: OpenStore,
  { directory }: StorePlace,
  isHealthy: boolean,
): Promise<void> {
  const { interruption, syncedBatch, openedBatch, handle } = store;
  await store.pendingReservation;
  if (interruption?.isClosed === true) return;
  try {
    if (isHealthy && interruption === undefined && syncedBatch > openedBatch) {
      await proveLastBatch(store);
      const batchNumber = store.lastBatch + 1;
      await directory._keepMarkAside?.({ identity: handle.identity, batchNumber, syncedBatch });
    }
  } finally {
    await handle.close();
  }
}

/**
 * On close, writes one more batch mark (`keys.ts`), which says that the last batch was synced.
 * Without the mark, damage to that batch would look like a torn write. The mark itself needs no
 * sync: if the mark is lost, the store looks like one whose process was killed.
 */
async function proveLastBatch(store: OpenStore): Promise<void> {
  const { handle, lastBatch, syncedBatch } = store;
  if (syncedBatch < lastBatch) return;
  try {
    await handle.write([batchMark(store, lastBatch + 1)], { sync: false });
  } catch (error) {
    if (!isKommanderError(error, 'DISK_FULL')) throw error;
  }
}

export function batchMark(store: OpenStore, batchNumber: number): RocksDbOperation {
  const { syncedBatch, handle } = store;
  const value = encodeBatchMark({ identity: handle.identity, batchNumber, syncedBatch });
  return { key: batchMarkKey, value };
}

/** Whether the logs have grown beyond the reserved space. */
export function isReserveTooSmall(store: OpenStore, reserveBytes: number): boolean {
  return store.keptBytes < wantedBytesOf(store, reserveBytes);
}

function wantedBytesOf({ loggedBytes }: OpenStore, reserveBytes: number): number {
  return Math.min(reserveBytesFor(loggedBytes), reserveBytes);
}

/** Starts to reserve more space. Only `closeStore` waits for the result. */
export function startGrowingReserve(store: OpenStore, location: StorePlace): void {
  store.pendingReservation ??= fillReserve(store, location).finally(() => {
    store.pendingReservation = undefined;
  });
}

async function fillReserve(
  store: OpenStore,
  { directory, reserveBytes }: StorePlace,
): Promise<void> {
  const wantedBytes = wantedBytesOf(store, reserveBytes);
  try {
    const space = { wantedBytes, freeBytes: directory.freeBytes() };
    store.keptBytes = (await directory.reserve?.fill(space)) ?? Number.POSITIVE_INFINITY;
  } catch {
    // If the disk has failed, writes to the log fail as well and report it. The reserve is only
    // needed for a start on a full disk.
    store.keptBytes = Number.POSITIVE_INFINITY;
  }
}
