// The durable log store on SQLite, which is part of Node.js. It has one row per run, one transaction per batch and one
// sync per synced batch, all in a worker thread (`sqlite/worker.ts`). This file knows which row has which run, and
// decides which rows a batch changes. The tables are in `sqlite/store.ts`. Truncation inside a run stores the run again
// without its end. Compaction inside a run only moves the compaction mark; the row is deleted once the mark has passed
// the run.

import { assert, must } from '../base/assert.ts';
import { isKommanderError } from '../base/errors.ts';
import { portable } from '../ports/portable.ts';
import { decodeRun, encodeRuns, readRunHeader } from '../ports/run.ts';
import { threadProgram } from '../ports/thread-program.ts';
import type {
  PartitionId,
  PartitionWrite,
  ReadRange,
  StoredPartition,
  Wal,
  WalBatch,
  WalContents,
} from '../ports/wal.ts';
import { type Entry, type LogIndex, payloadBytes } from '../raft/types.ts';
import { directoryFiles } from './directory/node-files.ts';
import { importSqlite } from './directory/node-sqlite.ts';
import { claimStoreDirectory, type StoreFormat, storePath } from './directory/store-directory.ts';
import { lockStore, type WriterLock } from './directory/store-lock.ts';
import { decoded, missing } from './engine/damage.ts';
import {
  encodeBase,
  encodeBatchMark,
  encodeCompactionMark,
  encodeHardState,
  encodeMeta,
} from './engine/record.ts';
import {
  addRun,
  copyRunIndex,
  emptyRunIndex,
  type IndexedRun,
  positionsOf,
  type RunIndex,
  removeFrom,
  removeThrough,
  runOf,
} from './engine/run-index.ts';
import { type StoreEvents, storeShell } from './engine/store-shell.ts';
import {
  checkReadRange,
  dropsLog,
  emptyPartition,
  isEmptyWrite,
} from './engine/stored-partition.ts';
import { fileSnapshots } from './snapshots/snapshot-files.ts';
import { openConnection, type SqliteConnection } from './sqlite/connection.ts';
import { OperationKind, packOperations, type SqliteOperation } from './sqlite/operations.ts';
import { databaseName, schemaVersion } from './sqlite/store.ts';

export interface SqliteWalOptions {
  /** Directory of the store, created if missing. Only one process can have it open at a time. */
  readonly path: string;
}

/** The content of the file `KOMMANDER`. */
export const sqliteFormat: StoreFormat = { engine: 'sqlite', version: schemaVersion };

/**
 * Maximum number of reads that the worker has at a time. A write may have to wait for them. Further reads wait here.
 */
const readsAtOnceMax = 4;
/** Maximum number of rows per request. */
const rowsPerReadMax = 512;

interface SqlitePartition {
  stored: StoredPartition;
  /** Runs of `stored.compactedIndex + 1 … stored.lastIndex`. The first one may begin earlier. */
  runs: RunIndex<'rowId'>;
  /** Increased whenever runs are removed from the log. */
  removalCount: number;
}

interface OpenStore {
  readonly connection: SqliteConnection;
  readonly lock: WriterLock;
  readonly turns: Turns;
  readonly identity: string;
  readonly partitions: Map<PartitionId, SqlitePartition>;
  lastRowId: number;
  /** Number of the last batch that was written. */
  lastBatch: number;
  /** Number of the last batch that is known to be synced. Invariant: syncedBatch <= lastBatch */
  syncedBatch: number;
  /** How many batches were refused because the disk was full. */
  undoneCount: number;
}

/**
 * Creates a log store on SQLite; `open` opens it.
 *
 * SQLite runs in its own thread, which ends with `close`. If there is no space for a batch, it fails with DISK_FULL and
 * nothing is written. After any other failed write the store is WAL_FAILED: create a new one on the same directory to
 * continue.
 *
 * @throws MISSING_DEPENDENCY (from `open`, before anything is written) this Node.js has no SQLite, or the package is bundled
 */
export function sqliteWal(options: SqliteWalOptions): Wal {
  const path = storePath(options);
  const wal = storeShell<OpenStore>({
    path,
    snapshots: fileSnapshots(directoryFiles(path, 'snapshots')),
    isOnDisk: true,
    open: (events) => openStore(path, events),
    stored: ({ partitions }, partitionId) => partitions.get(partitionId)?.stored,
    checkLock: ({ lock }) => lock.check(),
    write,
    async read(store, range) {
      checkReadRange(store.partitions.get(range.partitionId)?.stored, range);
      return store.turns.take(() => readUndisturbed(store, range));
    },
    async close({ connection, lock }, isSound) {
      try {
        await connection.close();
      } catch (error) {
        // If the store failed before, the error was already reported.
        if (isSound) throw error;
      } finally {
        lock.release();
      }
    },
  });
  return portable(wal, { module: import.meta.url, factory: 'sqliteWal', options });
}

async function write(
  store: OpenStore,
  batch: WalBatch,
  after: readonly StoredPartition[],
): Promise<number | undefined> {
  const { restore } = savedIndex(store, batch);
  try {
    const operations = planBatch(store, batch, after);
    // A synced batch without content still syncs the batches before it.
    if (operations.length === 0 && !batch.sync) return undefined;
    operations.push(batchMark(store));
    const byteLength = await writeTo(store.connection, operations, batch.sync);
    store.lastBatch += 1;
    if (batch.sync) store.syncedBatch = store.lastBatch;
    return byteLength;
  } catch (error) {
    if (!isKommanderError(error, 'DISK_FULL')) throw error;
    restore();
    store.undoneCount += 1;
    throw error;
  }
}

async function openStore(
  path: string,
  events: StoreEvents,
): Promise<{ store: OpenStore; contents: WalContents }> {
  const workerProgram = threadProgram({
    callerUrl: import.meta.url,
    caller: 'wal/sqlite',
    program: 'wal/sqlite/worker',
    feature: 'the SQLite log store',
    alternative: 'use segment files, to which `kommander wal convert` copies an existing store',
  });
  await importSqlite();
  await claimStoreDirectory(path, sqliteFormat);
  // SQLite locks its database as well, but the tools could not share that lock without changing files.
  const lock = await lockStore(path);
  let isOpen = false;
  let connection: SqliteConnection | undefined;
  try {
    connection = openConnection(workerProgram, (error) => {
      if (isOpen) events.failed(error);
    });
    const {
      partitions: scanned,
      meta,
      mark,
      lastRowId,
    } = await connection.ask({ verb: 'open', path });
    isOpen = true;
    const partitions = new Map<PartitionId, SqlitePartition>();
    for (const { stored, runs } of scanned)
      partitions.set(stored.partitionId, {
        stored,
        runs,
        removalCount: 0,
      });
    const { identity, batchNumber } = mark;
    // The worker has synced everything that it recovered.
    const batches = { lastBatch: batchNumber, syncedBatch: batchNumber, undoneCount: 0 };
    const turns = newTurns(readsAtOnceMax);
    const store = { connection, lock, identity, partitions, lastRowId, turns, ...batches };
    return { store, contents: { partitions: scanned.map(({ stored }) => stored), meta } };
  } catch (error) {
    await Promise.allSettled([connection?.close()]);
    lock.release();
    throw error;
  }
}

/** @returns size of runs, records and names */
async function writeTo(
  connection: SqliteConnection,
  operations: readonly SqliteOperation[],
  sync: boolean,
): Promise<number> {
  const packed = packOperations(operations);
  const { byteLength } = packed.bytes;
  const transfer = [packed.numbers.buffer, packed.bytes.buffer];
  await connection.ask({ verb: 'write', operations: packed, sync }, transfer);
  return byteLength;
}

/** Saves the index of the partitions in a batch, so that it can be restored if the batch is refused. */
function savedIndex(store: OpenStore, batch: WalBatch): { readonly restore: () => void } {
  const { lastRowId } = store;
  const saved = new Map<PartitionId, (() => void) | undefined>();
  for (const part of batch.writes) {
    const partition = store.partitions.get(part.partitionId);
    saved.set(
      part.partitionId,
      partition === undefined ? undefined : savedPartition(partition, batch),
    );
  }
  return {
    restore() {
      store.lastRowId = lastRowId;
      for (const [partitionId, restore] of saved) {
        if (restore === undefined) store.partitions.delete(partitionId);
        else restore();
      }
    },
  };
}

function savedPartition(partition: SqlitePartition, batch: WalBatch): () => void {
  const { stored, runs } = partition;
  const { partitionId } = stored;
  const parts = batch.writes.filter((part) => part.partitionId === partitionId);
  // Usually runs are only added at the end of the log. They can be removed again without a copy.
  const isRemoving = parts.some((part) => removesRuns(stored, part)) || parts.length > 1;
  const copy = isRemoving ? copyRunIndex(runs) : undefined;
  return () => {
    partition.stored = stored;
    if (copy === undefined) removeFrom(runs, stored.lastIndex + 1);
    else partition.runs = copy;
  };
}

function removesRuns(stored: StoredPartition, part: PartitionWrite): boolean {
  const [first] = part.entries;
  return (
    part.compactThroughIndex !== undefined ||
    dropsLog(stored, part) ||
    (first !== undefined && first.index <= stored.lastIndex)
  );
}

/** Turns a batch into operations, and updates the index in memory. */
function planBatch(
  store: OpenStore,
  batch: WalBatch,
  after: readonly StoredPartition[],
): SqliteOperation[] {
  const operations: SqliteOperation[] = [];
  const rows = new Map<PartitionId, PartitionRow>();
  for (const [i, part] of batch.writes.entries()) {
    if (isEmptyWrite(part)) continue;
    const partition = partitionOf(store, part.partitionId);
    const row = rows.get(part.partitionId) ?? { hardState: undefined, compaction: undefined };
    rows.set(part.partitionId, row);
    planWrite(store, partition, { part, after: after[i] as StoredPartition, operations, row });
  }
  for (const [partitionId, { hardState, compaction }] of rows) {
    const { lastIndex } = partitionOf(store, partitionId).stored;
    const kind = OperationKind.putPartition;
    operations.push({ kind, partitionId, lastIndex, hardState, compaction });
  }
  for (const [name, value] of batch.meta) {
    const bytes = value === undefined ? undefined : encodeMeta(value);
    operations.push({ kind: OperationKind.putMetadata, name, value: bytes });
  }
  return operations;
}

/** What a batch changes in the row of a partition. */
interface PartitionRow {
  hardState: Uint8Array | undefined;
  compaction: Uint8Array | undefined;
}

function planWrite(
  store: OpenStore,
  partition: SqlitePartition,
  plan: {
    readonly part: PartitionWrite;
    readonly after: StoredPartition;
    readonly operations: SqliteOperation[];
    readonly row: PartitionRow;
  },
): void {
  const { part, after, operations, row } = plan;
  const { stored: before, runs } = partition;
  const { partitionId, base } = part;
  const remove = (removed: readonly IndexedRun<'rowId'>[]): void => {
    if (removed.length > 0) partition.removalCount += 1;
    for (const { rowId } of removed) operations.push({ kind: OperationKind.deleteRun, rowId });
  };
  if (part.hardState !== undefined) row.hardState = encodeHardState(part.hardState);
  if (base !== undefined) {
    operations.push({ kind: OperationKind.putBase, partitionId, base: encodeBase(base) });
    if (dropsLog(before, part)) remove(removeFrom(runs, 0));
  }
  const [first] = part.entries;
  if (first !== undefined) {
    const straddled = straddledRow(partition, part, first.index);
    // If the write replaces all entries above the mark, a run that begins below the mark is deleted too.
    const isWhole = first.index === before.compactedIndex + 1;
    remove(removeFrom(runs, isWhole ? 0 : first.index));
    if (straddled !== undefined) {
      partition.removalCount += 1;
      const kind = OperationKind.cutRun;
      operations.push({ kind, rowId: straddled, endIndex: first.index });
    }
    const endIndex = addRuns(store, runs, { part, operations });
    assert(endIndex === after.lastIndex + 1, 'the runs hold all entries');
  }
  // A log that is reset to its own beginning may have another term there.
  if (
    after.compactedIndex !== before.compactedIndex ||
    after.compactedTerm !== before.compactedTerm
  ) {
    const { compactedIndex: index, compactedTerm: term, lastIndex } = after;
    remove(removeThrough(runs, { throughIndex: index, lastIndex }));
    row.compaction = encodeCompactionMark({ index, term });
  }
  partition.stored = after;
}

/** Row of the run that the write truncates in the middle. */
function straddledRow(
  { stored, runs }: SqlitePartition,
  part: PartitionWrite,
  firstIndex: LogIndex,
): number | undefined {
  if (firstIndex > stored.lastIndex || dropsLog(stored, part)) return undefined;
  if (firstIndex === stored.compactedIndex + 1) return undefined;
  const run = runOf(runs, firstIndex);
  return run?.firstIndex === firstIndex ? undefined : run?.rowId;
}

/** Adds the entries of a write after the remaining runs. */
function addRuns(
  store: OpenStore,
  runs: RunIndex<'rowId'>,
  plan: { readonly part: PartitionWrite; readonly operations: SqliteOperation[] },
): LogIndex {
  const { partitionId, entries } = plan.part;
  let firstIndex = (entries[0] as Entry).index;
  for (const run of encodeRuns(entries)) {
    store.lastRowId += 1;
    const rowId = store.lastRowId;
    plan.operations.push({ kind: OperationKind.putRun, rowId, partitionId, firstIndex, run });
    addRun(runs, { firstIndex, rowId });
    firstIndex += readRunHeader(run).entryCount;
  }
  return firstIndex;
}

function partitionOf(store: OpenStore, partitionId: PartitionId): SqlitePartition {
  const known = store.partitions.get(partitionId);
  if (known !== undefined) return known;
  const made = {
    stored: emptyPartition(partitionId),
    runs: emptyRunIndex('rowId'),
    removalCount: 0,
  };
  store.partitions.set(partitionId, made);
  return made;
}

function batchMark({ identity, lastBatch, syncedBatch }: OpenStore): SqliteOperation {
  const mark = encodeBatchMark({ identity, batchNumber: lastBatch + 1, syncedBatch });
  return { kind: OperationKind.putMark, mark };
}

/**
 * Reads after all earlier batches. If one of them was refused meanwhile, the index was wrong, and the entries are read
 * again.
 */
async function readUndisturbed(store: OpenStore, range: ReadRange): Promise<Entry[]> {
  for (;;) {
    const { undoneCount } = store;
    const [outcome] = await Promise.allSettled([readEntries(store, range)]);
    if (undoneCount !== store.undoneCount) continue;
    if (outcome.status === 'rejected') throw outcome.reason;
    return outcome.value;
  }
}

/**
 * Reads from the run that contains `fromIndex` on. Accepts only contiguous entries. The worker answers in order, so
 * that a request finds the rows that the index had when it was sent. If the log loses runs between two requests, the
 * read ends early.
 */
async function readEntries(store: OpenStore, range: ReadRange): Promise<Entry[]> {
  const { partitionId, fromIndex, endIndex, bytesMax } = range;
  const known = store.partitions.get(partitionId);
  checkReadRange(known?.stored, range);
  const partition = must(known, 'a checked range is of a stored partition');
  const { removalCount } = partition;
  const entries: Entry[] = [];
  let bytes = 0;
  let nextIndex = fromIndex;
  while (nextIndex < endIndex && bytes <= bytesMax && partition.removalCount === removalCount) {
    const rowIds = rowsOf(partition.runs, { fromIndex: nextIndex, endIndex });
    if (rowIds.length === 0) throw missing(partitionId, nextIndex);
    const request = { verb: 'read', rowIds, bytesMax: bytesMax - bytes } as const;
    for (const run of await store.connection.ask(request)) {
      if (run === undefined) throw missing(partitionId, nextIndex);
      const where = { partitionId, index: nextIndex, record: 'run', file: databaseName };
      for (const entry of decoded(where, () => decodeRun(run))) {
        if (entry.index < nextIndex) continue;
        if (entry.index === endIndex) return entries;
        if (entry.index > nextIndex) throw missing(partitionId, nextIndex);
        bytes += payloadBytes(entry);
        if (bytes > bytesMax && entries.length > 0) return entries;
        entries.push(entry);
        nextIndex += 1;
      }
    }
  }
  return entries;
}

/** Rows of the runs in a range, at most as many as one request may have. */
function rowsOf(
  runs: RunIndex<'rowId'>,
  range: { readonly fromIndex: LogIndex; readonly endIndex: LogIndex },
): readonly number[] {
  const { from, end } = positionsOf(runs, range);
  return runs.columns.rowId.slice(from, Math.min(end, from + rowsPerReadMax));
}

interface Turns {
  /** Runs the task when fewer than the maximum are running, in the order of the calls. */
  take<T>(task: () => Promise<T>): Promise<T>;
}

function newTurns(countMax: number): Turns {
  let count = 0;
  const waiting: (() => void)[] = [];
  return {
    async take(task) {
      if (count < countMax) count += 1;
      else await new Promise<void>((resolve) => waiting.push(resolve));
      try {
        return await task();
      } finally {
        // Passes the turn on, or gives it back.
        const next = waiting.shift();
        if (next === undefined) count -= 1;
        else next();
      }
    },
  };
}
