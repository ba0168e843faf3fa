// The durable log store on RocksDB. It has one key per run and one per record of a partition (`rocksdb/keys.ts`), and
// one atomic write per batch, which is all that is ever synced. Truncation inside a run writes the run again in the
// same batch, without its end. Compaction inside a run only moves the compaction mark; the run is deleted once the mark
// has passed it. `open` checks the headers and the order of all runs, `read` checks checksums.
//
// When the disk is nearly full, batches are refused, except those that a node needs to start, vote and lead. If RocksDB
// itself finds the disk full, it refuses all writes until it is opened again. So the store closes and opens it as soon
// as there is space.

import { assert, must } from '../base/assert.ts';
import { isKommanderError, KommanderError } from '../base/errors.ts';
import { type OptionTable, settingsOf } from '../base/option-table.ts';
import { portable } from '../ports/portable.ts';
import { encodeRuns, readRunHeader } from '../ports/run.ts';
import type {
  PartitionId,
  PartitionWrite,
  ReadRange,
  StoredPartition,
  Wal,
  WalBatch,
  WalContents,
  WalEvents,
} from '../ports/wal.ts';
import type { Entry, LogIndex } from '../raft/types.ts';
import { directoryFiles } from './directory/node-files.ts';
import { findStoreFormat, storePath } from './directory/store-directory.ts';
import type { WriterLock } from './directory/store-lock.ts';
import { missing } from './engine/damage.ts';
import type { ScannedPartition } from './engine/partition-scan.ts';
import {
  encodeBase,
  encodeBatchMark,
  encodeCompactionMark,
  encodeHardState,
  encodeMeta,
} from './engine/record.ts';
import { contentBytes, isEssential, noRoom } from './engine/reserve.ts';
import {
  addRun,
  emptyRunIndex,
  type IndexedRun,
  type RunIndex,
  removeFrom,
  removeThrough,
  runOf,
} from './engine/run-index.ts';
import { storeShell } from './engine/store-shell.ts';
import {
  checkReadRange,
  dropsLog,
  emptyPartition,
  isEmptyWrite,
} from './engine/stored-partition.ts';
import type { Files } from './files/files.ts';
import { fileDirectory, type RocksDbDirectory } from './rocksdb/directory.ts';
import { decodedRun, entriesIn, readEntries, readValue } from './rocksdb/entries.ts';
import { batchMarkKey, KeyKind, metaKey, partitionKey, runKey } from './rocksdb/keys.ts';
import {
  importRocksDb,
  type RocksDbHandle,
  type RocksDbLibrary,
  type RocksDbOperation,
} from './rocksdb/library.ts';
import { checkRocksDb } from './rocksdb/machine.ts';
import { reserveBytesFor } from './rocksdb/reserve.ts';
import { scanStore } from './rocksdb/scan.ts';
import { dropTails, type Tails, takeTail } from './rocksdb/tails.ts';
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

export interface RocksDbWalOptions {
  /** Directory of the store, created if missing. Only one process can have it open at a time. */
  readonly path: string;
  /**
   * Disk space in bytes that batches and snapshots must leave free, for the tables that RocksDB writes and for opening
   * the store again. Otherwise they fail with DISK_FULL. Default: 134,217,728, twice as much as RocksDB collects for
   * one table.
   */
  readonly reserveBytes?: number;
  /** Default: the package `@nxtedition/rocksdb`, loaded at `open`. */
  readonly library?: RocksDbLibrary;
  /** Default: the directory `path` of the file system. */
  readonly directory?: RocksDbDirectory;
  /** Where snapshots are stored. Default: the directory `snapshots` in `path`. */
  readonly snapshotFiles?: Files;
}

export const reserveBytesByDefault = 134_217_728;
const optionTable: OptionTable<{ reserveBytes: number }> = {
  reserveBytes: { min: 0, max: Number.MAX_SAFE_INTEGER, byDefault: reserveBytesByDefault },
};

interface RocksDbPartition {
  stored: StoredPartition;
  /** Runs of `stored.compactedIndex + 1 … stored.lastIndex`. The first one may begin earlier. */
  readonly runs: RunIndex;
}

interface OpenStore {
  handle: RocksDbHandle;
  partitions: Map<PartitionId, RocksDbPartition>;
  readonly tails: Tails;
  /** Number of the last batch that was written. */
  lastBatch: number;
  /** Number of the last batch that is known to be synced. Invariant: syncedBatch <= lastBatch */
  syncedBatch: number;
  /** `lastBatch` when RocksDB was opened. Everything up to it is in tables. */
  openedBatch: number;
  interruption: Interruption | undefined;
  /** The batch that is being written. Until it is done, the index in memory is ahead of the store. */
  putting: Promise<number | undefined> | undefined;
  /** Reads that are using the handle. */
  readonly reading: Set<Promise<unknown>>;
  /** Bytes written since RocksDB was opened. Its logs contain no more than that. */
  loggedBytes: number;
  /** Disk space reserved for the next open (`rocksdb/reserve.ts`). */
  keptBytes: number;
  keeping: Promise<void> | undefined;
}

/** RocksDB found the disk full: it can still read, but it refuses writes until it is opened again. */
interface Interruption {
  /** The batch that was refused. */
  readonly batchNumber: number;
  /** RocksDB is closed and will be opened again. Reads wait. */
  isClosed: boolean;
  readonly ended: Promise<void>;
  readonly end: () => void;
}

/**
 * Creates a log store on RocksDB; `open` opens it.
 *
 * A sync blocks the calling thread, because the binding offers nothing else. There is one per batch, for all
 * partitions. If there is no space for a batch, it fails with DISK_FULL and nothing is written. After any other failed
 * write the store is WAL_FAILED: create a new one on the same directory to continue.
 *
 * @throws INVALID_OPTION `reserveBytes` is not a number of bytes
 * @throws MISSING_DEPENDENCY (from `open`, before anything is written) `@nxtedition/rocksdb` is not installed or does
 * not work on this machine
 */
export function rocksdbWal(options: RocksDbWalOptions): Wal {
  const path = storePath(options);
  const { directory = fileDirectory(path), snapshotFiles = directoryFiles(path, 'snapshots') } =
    options;
  const { reserveBytes } = settingsOf(optionTable, { reserveBytes: options.reserveBytes });
  let lock: WriterLock | undefined;

  async function claim(): Promise<RocksDbLibrary> {
    const library = options.library ?? (await libraryFor(path));
    await directory.claim();
    return library;
  }

  async function open(events: WalEvents): ReturnType<typeof openStore> {
    const library = await claim();
    lock = await directory.lock?.();
    try {
      const end = await directory.unreadableEnd?.();
      const opened = await openStore(library, options, directory);
      if (end !== undefined) events.cut?.(end);
      return opened;
    } catch (error) {
      lock?.release();
      throw error;
    }
  }

  /** @throws DISK_FULL */
  function checkRoom(neededBytes: number): void {
    const freeBytes = directory.freeBytes();
    if (freeBytes < neededBytes) throw noRoom(path, { freeBytes, neededBytes });
  }

  /** Opens the store again. @throws DISK_FULL there is not enough space for that yet */
  async function resume(store: OpenStore, interruption: Interruption): Promise<void> {
    // The logs are removed after they are written to tables. In the worst case, these are a little larger.
    checkRoom(Math.ceil((await directory.logBytes()) * 1.25));
    if (!interruption.isClosed) {
      interruption.isClosed = true;
      await Promise.allSettled([...store.reading]);
      await store.handle.close();
    }
    const before = store.lastBatch;
    const library = await claim();
    const { handle, partitions, lastBatch, syncedBatch } = (
      await openStore(library, options, directory)
    ).store;
    Object.assign(store, { handle, partitions, lastBatch, syncedBatch, openedBatch: lastBatch });
    Object.assign(store, { loggedBytes: 0, keptBytes: 0 });
    interruption.isClosed = false;
    // Every written batch must be there, even without a sync, and the refused one must not. Otherwise an earlier answer
    // of this store was wrong.
    assert(lastBatch >= before, 'written batches survive');
    assert(lastBatch < interruption.batchNumber, 'refused batches do not survive');
    store.interruption = undefined;
    interruption.end();
  }

  const wal = storeShell<OpenStore>({
    blockedMs: ({ handle }) => handle.blockedMs?.(),
    path,
    isOnDisk: options.directory === undefined,
    snapshots: fileSnapshots(snapshotFiles, (byteLength) => checkRoom(reserveBytes + byteLength)),
    open,
    checkLock: () => lock?.check(),
    stored: ({ partitions }, partitionId) => partitions.get(partitionId)?.stored,
    async prepareWrite(store, batch) {
      if (!isEssential(batch)) checkRoom(reserveBytes + contentBytes(batch));
      if (store.interruption !== undefined) await resume(store, store.interruption);
    },
    async write(store, batch, after) {
      store.putting = put(store, batch, after);
      try {
        const byteLength = await store.putting;
        store.loggedBytes += byteLength ?? 0;
        if (isShortOfRoom(store, reserveBytes) && !isEssential(batch))
          keepRoom(store, directory, reserveBytes);
        return byteLength;
      } finally {
        store.putting = undefined;
      }
    },
    read,
    unblockReads: ({ interruption }) => interruption?.end(),
    close: (store, isSound) => close(store, isSound).finally(() => lock?.release()),
  });
  return portable(wal, { module: import.meta.url, factory: 'rocksdbWal', options });
}

/** Once the index in memory is changed, every failure is final, because the index may differ from the store. */
async function put(
  store: OpenStore,
  batch: WalBatch,
  after: readonly StoredPartition[],
): Promise<number | undefined> {
  dropTails(store.tails, batch);
  const batchNumber = store.lastBatch + 1;
  const operations = [batchMark(store, batchNumber)];
  for (let i = 0; i < batch.writes.length; i++) {
    const part = batch.writes[i] as PartitionWrite;
    if (isEmptyWrite(part)) continue;
    const partition = partitionOf(store, part.partitionId);
    const straddledIndex = straddledRun(partition, part);
    if (straddledIndex !== undefined)
      operations.push(await shortenedRun(store, operations, { part, straddledIndex }));
    planWrite(partition, { part, after: after[i] as StoredPartition, operations });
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
 * RocksDB refuses this batch and all later ones. The index in memory is read again from the store, so that reads work.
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

async function read(store: OpenStore, range: ReadRange): Promise<readonly Entry[]> {
  if (store.interruption?.isClosed === true) {
    await store.interruption.ended;
    if (store.interruption !== undefined) throw new Error('the store was not opened again');
  }
  const task = readBesideWrite(store, range);
  store.reading.add(task);
  try {
    return await task;
  } finally {
    store.reading.delete(task);
  }
}

/** If something seems to be missing while a batch is written, it is read again afterwards. */
async function readBesideWrite(store: OpenStore, range: ReadRange): Promise<Entry[]> {
  const { putting } = store;
  try {
    return await readNow(store, range);
  } catch (error) {
    if (putting === undefined || !isKommanderError(error, 'WAL_CORRUPT')) throw error;
  }
  await Promise.allSettled([putting]);
  return readNow(store, range);
}

async function readNow(
  { handle, partitions, tails }: OpenStore,
  range: ReadRange,
): Promise<Entry[]> {
  const partition = partitions.get(range.partitionId);
  checkReadRange(partition?.stored, range);
  const { runs } = must(partition, 'a checked range is of a stored partition');
  const tail = takeTail(tails, range);
  return tail === undefined ? readEntries(handle, runs, range) : entriesIn(tail, range);
}

async function close(store: OpenStore, isSound: boolean): Promise<void> {
  const { interruption, syncedBatch, openedBatch, handle } = store;
  await store.keeping;
  if (interruption?.isClosed === true) return;
  try {
    if (isSound && interruption === undefined && syncedBatch > openedBatch)
      await proveLastBatch(store);
  } finally {
    await handle.close();
  }
}

async function openStore(
  library: RocksDbLibrary,
  options: RocksDbWalOptions,
  directory: RocksDbDirectory,
): Promise<{ store: OpenStore; contents: WalContents }> {
  const { path } = options;
  const isTight = (await directory.reserve?.makeRoomToOpen(directory.freeBytes())) === true;
  const handle = await openHandle(library, path, directory);
  try {
    const { partitions: scanned, meta, lastBatch, tails } = await scanStore(handle);
    await checkNothingLost(path, directory, { identity: handle.identity, lastBatch });
    const partitions = indexOf(scanned);
    // RocksDB has written what it recovered to tables, and synced them.
    const batches = { lastBatch, syncedBatch: lastBatch, openedBatch: lastBatch };
    const idle = { interruption: undefined, putting: undefined, reading: new Set<never>() };
    const room = { loggedBytes: 0, keptBytes: 0, keeping: undefined };
    const store: OpenStore = { handle, partitions, tails, ...batches, ...idle, ...room };
    // The disk may be full at the next start, too.
    if (isTight) await fillReserve(store, directory, options.reserveBytes ?? reserveBytesByDefault);
    return { store, contents: { partitions: scanned.map(({ stored }) => stored), meta } };
  } catch (error) {
    await handle.close();
    throw error;
  }
}

/** An existing store is opened wherever RocksDB runs. A new one is only created where RocksDB is safe. */
async function libraryFor(path: string): Promise<RocksDbLibrary> {
  if ((await findStoreFormat(path)) === undefined) checkRocksDb('beginStore');
  return importRocksDb();
}

function indexOf(scanned: readonly ScannedPartition[]): Map<PartitionId, RocksDbPartition> {
  return new Map(scanned.map(({ stored, runs }) => [stored.partitionId, { stored, runs }]));
}

async function openHandle(
  library: RocksDbLibrary,
  path: string,
  directory: RocksDbDirectory,
): Promise<RocksDbHandle> {
  const keptLogs = await directory.keepLogsAside();
  try {
    return await library.open(path);
  } catch (error) {
    if (isKommanderError(error, 'WAL_LOCKED')) await directory.dropKeptLogs(keptLogs);
    throw error;
  }
}

/** Whether the logs have grown beyond the reserved space. */
function isShortOfRoom(store: OpenStore, reserveBytes: number): boolean {
  return store.keptBytes < wantedBytesOf(store, reserveBytes);
}

function wantedBytesOf({ loggedBytes }: OpenStore, reserveBytes: number): number {
  return Math.min(reserveBytesFor(loggedBytes), reserveBytes);
}

/** Starts to reserve more space. Only `close` waits for it. */
function keepRoom(store: OpenStore, directory: RocksDbDirectory, reserveBytes: number): void {
  store.keeping ??= fillReserve(store, directory, reserveBytes).finally(() => {
    store.keeping = undefined;
  });
}

async function fillReserve(
  store: OpenStore,
  directory: RocksDbDirectory,
  reserveBytes: number,
): Promise<void> {
  const wantedBytes = wantedBytesOf(store, reserveBytes);
  try {
    const room = { wantedBytes, freeBytes: directory.freeBytes() };
    store.keptBytes = (await directory.reserve?.fill(room)) ?? Number.POSITIVE_INFINITY;
  } catch {
    // If the disk has failed, writes to the log fail as well and report it. The reserve is only needed for a start on a
    // full disk.
    store.keptBytes = Number.POSITIVE_INFINITY;
  }
}

/** If something is lost, the copies of the logs stay, so that the next `open` finds out too. */
async function checkNothingLost(
  path: string,
  directory: RocksDbDirectory,
  recovered: { readonly identity: string; readonly lastBatch: number },
): Promise<void> {
  const proven = await directory.provenBatch(recovered.identity);
  if (proven > recovered.lastBatch) {
    throw new KommanderError(
      `the log store ${path} lost acknowledged batches ${recovered.lastBatch + 1} … ${proven}: ` +
        'its log is damaged in the middle. Restore the directory or replace the node',
      { code: 'WAL_CORRUPT', details: { path, recovered: recovered.lastBatch, proven } },
    );
  }
  await directory.forgetKeptLogs();
}

/**
 * Writes a mark which says that the last batch was synced. Without it, damage to that batch would look like a torn
 * write. The mark itself needs no sync: without it, the store looks like one whose process was killed.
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

function batchMark(store: OpenStore, batchNumber: number): RocksDbOperation {
  const { syncedBatch, handle } = store;
  const value = encodeBatchMark({ identity: handle.identity, batchNumber, syncedBatch });
  return { key: batchMarkKey, value };
}

function bytesOf(operations: readonly RocksDbOperation[]): number {
  let bytes = 0;
  for (const { key, value } of operations) bytes += key.byteLength + (value?.byteLength ?? 0);
  return bytes;
}

function partitionOf(store: OpenStore, partitionId: PartitionId): RocksDbPartition {
  const known = store.partitions.get(partitionId);
  if (known !== undefined) return known;
  const made = { stored: emptyPartition(partitionId), runs: emptyRunIndex() };
  store.partitions.set(partitionId, made);
  return made;
}

/** First index of the run that the write truncates in the middle. */
function straddledRun(partition: RocksDbPartition, part: PartitionWrite): LogIndex | undefined {
  const [first] = part.entries;
  if (first === undefined || first.index > partition.stored.lastIndex) return undefined;
  if (first.index === partition.stored.compactedIndex + 1) return undefined;
  if (dropsLog(partition.stored, part)) return undefined;
  const runIndex = runOf(partition.runs, first.index)?.firstIndex;
  return runIndex === first.index ? undefined : runIndex;
}

/** That run without the entries that the write replaces. */
async function shortenedRun(
  store: OpenStore,
  pending: readonly RocksDbOperation[],
  cut: { readonly part: PartitionWrite; readonly straddledIndex: LogIndex },
): Promise<RocksDbOperation> {
  const { partitionId, entries } = cut.part;
  const key = runKey(partitionId, cut.straddledIndex);
  // A batch may append to a partition twice, so the run may not be stored yet.
  const bytes =
    pending.findLast((operation) => sameBytes(operation.key, key))?.value ??
    (await readValue(store.handle, key));
  if (bytes === undefined) throw missing(partitionId, cut.straddledIndex);
  const run = decodedRun(bytes, { partitionId, index: cut.straddledIndex });
  const endIndex = (entries[0] as Entry).index;
  const [value] = encodeRuns(run.filter((entry) => entry.index < endIndex));
  return { key, value: must(value, 'a truncated run begins before the cut') };
}

/** Adds the operations for one part of a batch, and updates the partition. */
function planWrite(
  partition: RocksDbPartition,
  plan: {
    readonly part: PartitionWrite;
    readonly after: StoredPartition;
    readonly operations: RocksDbOperation[];
  },
): void {
  const { part, after, operations } = plan;
  const { stored: before, runs } = partition;
  const { partitionId, base } = part;
  const remove = (removed: readonly IndexedRun[]): void => {
    for (const { firstIndex } of removed)
      operations.push({ key: runKey(partitionId, firstIndex), value: undefined });
  };
  if (part.hardState !== undefined) {
    const key = partitionKey(KeyKind.hardState, partitionId);
    operations.push({ key, value: encodeHardState(part.hardState) });
  }
  if (base !== undefined) {
    operations.push({
      key: partitionKey(KeyKind.base, partitionId),
      value: encodeBase(base),
    });
    if (dropsLog(before, part)) remove(removeFrom(runs, 0));
  }
  const [first] = part.entries;
  if (first !== undefined) {
    // If the write replaces all entries above the mark, a run that begins below the mark is deleted too.
    const isWhole = first.index === before.compactedIndex + 1;
    remove(removeFrom(runs, isWhole ? 0 : first.index));
    let firstIndex = first.index;
    for (const run of encodeRuns(part.entries)) {
      operations.push({ key: runKey(partitionId, firstIndex), value: run });
      addRun(runs, { firstIndex });
      firstIndex += readRunHeader(run).entryCount;
    }
    assert(firstIndex === after.lastIndex + 1, 'the runs hold all entries');
  }
  // A log that is reset to its own beginning may have another term there.
  if (
    after.compactedIndex !== before.compactedIndex ||
    after.compactedTerm !== before.compactedTerm
  ) {
    remove(removeThrough(runs, { throughIndex: after.compactedIndex, lastIndex: after.lastIndex }));
    operations.push({
      key: partitionKey(KeyKind.compaction, partitionId),
      value: encodeCompactionMark({ index: after.compactedIndex, term: after.compactedTerm }),
    });
  }
  partition.stored = after;
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.byteLength === b.byteLength && a.every((byte, i) => byte === b[i]);
}
