// The durable log store on RocksDB. It has one key per run (contiguous entries of one term,
// encoded) and one per record of a partition (`rocksdb/keys.ts`), and one atomic write per batch
// (`rocksdb/write.ts`), which is all that is ever synced. `open` checks the headers and the order
// of all runs, `read` checks checksums.
//
// When the disk is nearly full, batches are refused, except those that a node needs to start, vote
// and lead. If RocksDB itself finds the disk full, it refuses all writes until it is opened again.
// So the store closes and reopens RocksDB as soon as there is space.

import { assert } from '../base/assert.ts';
import { isKommanderError } from '../base/errors.ts';
import { type OptionTable, settingsOf } from '../base/option-table.ts';
import { knownOptions } from '../ports/known-options.ts';
import { portable } from '../ports/portable.ts';
import type { ReadRange, Wal, WalEvents } from '../ports/wal.ts';
import type { Entry } from '../raft/types.ts';
import { directoryFiles } from './directory/node-files.ts';
import { closeToOthers } from './directory/private-files.ts';
import { findStoreFormat, storePath } from './directory/store-directory.ts';
import type { WriterLock } from './directory/store-lock.ts';
import { contentBytes, diskFullError, isEssential } from './engine/reserve.ts';
import { storeShell } from './engine/store-shell.ts';
import { partitionToRead } from './engine/stored-partition.ts';
import type { Files } from './files/files.ts';
import { fileDirectory, type RocksDbDirectory } from './rocksdb/directory.ts';
import { entriesIn, readEntries } from './rocksdb/entries.ts';
import { importRocksDb, type RocksDbLibrary } from './rocksdb/library.ts';
import { checkRocksDb } from './rocksdb/machine.ts';
import type { Interruption, OpenStore, StorePlace } from './rocksdb/store.ts';
import { closeStore, isReserveTooSmall, openStore, startGrowingReserve } from './rocksdb/store.ts';
import { takeTail } from './rocksdb/tails.ts';
import { putBatch } from './rocksdb/write.ts';
import { fileSnapshots } from './snapshots/snapshot-files.ts';

export type { RocksDbDirectory } from './rocksdb/directory.ts';
export type {
  RocksDbHandle,
  RocksDbLibrary,
  RocksDbOperation,
  RocksDbRange,
  RocksDbRow,
  RocksDbScan,
} from './rocksdb/library.ts';

/** Where `rocksdbWal` keeps its data. Only `path` is required. */
export interface RocksDbWalOptions {
  /** Directory of the store, created if missing. Only one process can have it open at a time. */
  readonly path: string;
  /**
   * Disk space in bytes that batches and snapshots must leave free, for the tables that RocksDB
   * writes and for opening the store again. Otherwise they fail with DISK_FULL. Default:
   * 134,217,728, twice as much as RocksDB collects for one table.
   */
  readonly reserveBytes?: number;
  /** Default: the package `@nxtedition/rocksdb`, loaded at `open`. */
  readonly library?: RocksDbLibrary;
  /** Default: the directory `path` of the file system. */
  readonly directory?: RocksDbDirectory;
  /** Where snapshots are stored. Default: the directory `snapshots` in `path`. */
  readonly snapshotFiles?: Files;
}

/** The disk space that a store leaves free without the option `reserveBytes`: 128 MiB. */
export const reserveBytesByDefault = 134_217_728;
const optionTable: OptionTable<{ reserveBytes: number }> = {
  reserveBytes: { min: 0, max: Number.MAX_SAFE_INTEGER, byDefault: reserveBytesByDefault },
};

/**
 * Creates a log store on RocksDB; `open` opens it.
 *
 * There is one sync per batch, for all partitions. Only small batches on a quick disk block the
 * calling thread; a worker thread writes the others. If there is no space for a batch, it fails
 * with DISK_FULL and nothing is written. After any other failed write the store is WAL_FAILED:
 * create a new one on the same directory to continue.
 *
 * @throws INVALID_OPTION `reserveBytes` is not a number of bytes
 * @throws MISSING_DEPENDENCY (from `open`, before anything is written) `@nxtedition/rocksdb` is not
 *   installed or does not work on this host
 */
export function rocksdbWal(options: RocksDbWalOptions): Wal {
  const path = storePath(options);
  const known = knownOptions('rocksdbWal', options, [
    'path',
    'reserveBytes',
    'library',
    'directory',
    'snapshotFiles',
  ]);
  const { directory = fileDirectory(path), snapshotFiles = directoryFiles(path, 'snapshots') } =
    options;
  const { reserveBytes } = settingsOf(optionTable, { reserveBytes: options.reserveBytes });
  const location: StorePlace = { path, directory, reserveBytes };
  let lock: WriterLock | undefined;

  async function loadLibraryAndClaimDirectory(): Promise<RocksDbLibrary> {
    const library = options.library ?? (await libraryFor(path));
    await directory.claim();
    return library;
  }

  async function open(events: WalEvents): ReturnType<typeof openStore> {
    const library = await loadLibraryAndClaimDirectory();
    lock = await directory.lock?.();
    try {
      const end = await directory.unreadableEnd?.();
      const opened = await openStore(library, location);
      // RocksDB has just made files for all to read, in a directory that may have stayed open.
      if (options.directory === undefined) closeToOthers(path);
      if (end !== undefined) events.cut?.(end);
      return opened;
    } catch (error) {
      lock?.unlock();
      throw error;
    }
  }

  /** @throws DISK_FULL */
  function checkFreeSpace(neededBytes: number): void {
    const freeBytes = directory.freeBytes();
    if (freeBytes < neededBytes) throw diskFullError(path, { freeBytes, neededBytes });
  }

  /**
   * Closes and reopens RocksDB after it has refused a write on a full disk. `interruption` stands
   * for the time from that refusal until this succeeds.
   *
   * @throws DISK_FULL there is not enough space for that yet
   */
  async function resume(store: OpenStore, interruption: Interruption): Promise<void> {
    // On opening, RocksDB removes its write-ahead logs only after it has written them to tables,
    // which in the worst case are a little larger.
    checkFreeSpace(Math.ceil((await directory.logBytes()) * 1.25));
    if (!interruption.isClosed) {
      interruption.isClosed = true;
      await Promise.allSettled([...store.pendingReads]);
      await store.handle.close();
    }
    const before = store.lastBatch;
    const library = await loadLibraryAndClaimDirectory();
    const { handle, partitions, lastBatch, syncedBatch } = (await openStore(library, location))
      .store;
    Object.assign(store, { handle, partitions, lastBatch, syncedBatch, openedBatch: lastBatch });
    Object.assign(store, { loggedBytes: 0, keptBytes: 0 });
    interruption.isClosed = false;
    // Every written batch must be there, even without a sync, and the refused batch must be absent.
    // Otherwise an earlier answer of this store was wrong.
    assert(lastBatch >= before, 'written batches survive');
    assert(lastBatch < interruption.batchNumber, 'refused batches do not survive');
    store.interruption = undefined;
    interruption.end();
  }

  const wal = storeShell<OpenStore>({
    blockedMs: ({ handle }) => handle.blockedMs?.(),
    path,
    isOnDisk: options.directory === undefined,
    snapshots: fileSnapshots(snapshotFiles, (byteLength) =>
      checkFreeSpace(reserveBytes + byteLength),
    ),
    open,
    checkLock: () => lock?.check(),
    stored: ({ partitions }, partitionId) => partitions.get(partitionId)?.stored,
    async prepareWrite(store, batch) {
      // A batch is essential if it has no data of the application, such as a vote.
      if (!isEssential(batch)) checkFreeSpace(reserveBytes + contentBytes(batch));
      if (store.interruption !== undefined) await resume(store, store.interruption);
    },
    async write(store, batch, after) {
      store.pendingBatch = putBatch(store, batch, after);
      try {
        const byteLength = await store.pendingBatch;
        store.loggedBytes += byteLength ?? 0;
        // Reopening needs space to turn RocksDB's write-ahead logs into tables. As those logs grow,
        // more space is set aside for that in the background (`rocksdb/reserve.ts`).
        if (isReserveTooSmall(store, reserveBytes) && !isEssential(batch))
          startGrowingReserve(store, location);
        return byteLength;
      } finally {
        store.pendingBatch = undefined;
      }
    },
    read: readLog,
    stop: ({ interruption }) => interruption?.end(),
    close: (store, isHealthy) =>
      closeStore(store, location, isHealthy).finally(() => lock?.unlock()),
  });
  return portable(wal, { module: import.meta.url, factory: 'rocksdbWal', options: known });
}

async function readLog(store: OpenStore, range: ReadRange): Promise<readonly Entry[]> {
  if (store.interruption?.isClosed === true) {
    await store.interruption.ended;
    if (store.interruption !== undefined) throw new Error('the store was not opened again');
  }
  const task = readRetryingAfterWrite(store, range);
  store.pendingReads.add(task);
  try {
    return await task;
  } finally {
    store.pendingReads.delete(task);
  }
}

/**
 * While a batch is written, the index in memory is ahead of RocksDB, so an entry may seem to be
 * missing. The read is then retried after the batch.
 */
async function readRetryingAfterWrite(store: OpenStore, range: ReadRange): Promise<Entry[]> {
  const { pendingBatch } = store;
  try {
    return await readNow(store, range);
  } catch (error) {
    if (pendingBatch === undefined || !isKommanderError(error, 'WAL_CORRUPT')) throw error;
  }
  await Promise.allSettled([pendingBatch]);
  return readNow(store, range);
}

async function readNow(
  { handle, partitions, tails }: OpenStore,
  range: ReadRange,
): Promise<Entry[]> {
  const { runs } = partitionToRead(partitions, range);
  // A short log was cached when the store was opened, and serves one read (`rocksdb/tails.ts`).
  const tail = takeTail(tails, range);
  return tail === undefined ? readEntries(handle, runs, range) : entriesIn(tail, range);
}

/**
 * An existing store is opened wherever RocksDB runs. A new one is only created where RocksDB is
 * safe.
 */
async function libraryFor(path: string): Promise<RocksDbLibrary> {
  if ((await findStoreFormat(path)) === undefined) checkRocksDb('beginStore');
  return importRocksDb();
}
