// Wraps a storage engine as a `Wal`, and adds the life cycle that all file-based engines share. A
// store is opened once, allows one write at a time with concurrent reads, stays WAL_FAILED after a
// failure, and finishes pending calls before it closes.

import { assert, must } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { SnapshotStore } from '../../ports/snapshot-store.ts';
import {
  type DiskSpace,
  noWalStats,
  type PartitionId,
  type ReadRange,
  type StoredPartition,
  statsAfter,
  type Wal,
  type WalBatch,
  type WalContents,
  type WalEvents,
} from '../../ports/wal.ts';
import type { Entry } from '../../raft/types.ts';
import { removalCheck } from '../directory/removed-store.ts';
import { isOutOfSpace, storeFailure } from '../files/files.ts';
import { diskSpaceAt } from '../files/free-bytes.ts';
import { afterBatch } from './stored-partition.ts';

/** Events that a store raises in the background, outside of any call. */
export interface StoreEvents extends WalEvents {
  /** Makes the store WAL_FAILED. */
  failed(cause: unknown): void;
}

/**
 * An engine. `Store` is its open store. An error of one of the functions makes the store
 * WAL_FAILED, unless stated otherwise.
 */
export interface StoreEngine<Store> {
  readonly path: string;
  readonly snapshots: SnapshotStore;
  /** Whether `path` is a directory of a real file system, and not of a simulated disk. */
  readonly isOnDisk: boolean;
  /**
   * After a failure nothing stays open, and `open` can be called again. A KommanderError is passed
   * on unchanged.
   */
  open(events: StoreEvents): Promise<{ readonly store: Store; readonly contents: WalContents }>;
  stored(store: Store, partitionId: PartitionId): StoredPartition | undefined;
  blockedMs?(store: Store): number | undefined;
  /** Throws if another process has opened the store. Called around every write, and by a timer. */
  checkLock?(store: Store): void;
  /** Makes sure that there is space for the batch. @throws DISK_FULL */
  prepareWrite?(store: Store, batch: WalBatch): Promise<void>;
  /**
   * Writes a batch that was checked against the rules of `ports/wal.ts`.
   *
   * @param after for each part, the state of its partition after that part
   * @returns bytes written; undefined if there was nothing to do
   * @throws DISK_FULL nothing was changed, and the store can still be used
   */
  write(
    store: Store,
    batch: WalBatch,
    after: readonly StoredPartition[],
  ): Promise<number | undefined>;
  /** @throws WAL_CORRUPT, INVALID_ARGUMENT: the store can still be used */
  read(store: Store, range: ReadRange): Promise<readonly Entry[]>;
  /**
   * The store has failed or will be closed. Work in the background must end. Reads that are waiting
   * must continue, and may fail.
   */
  stop?(store: Store): void;
  /**
   * Called after the last read and write.
   *
   * @param isHealthy the store has not failed
   */
  close(store: Store, isHealthy: boolean): Promise<void>;
}

/**
 * Interval at which the file lock is checked, since the process can drop it by accident
 * (`store-lock.ts`).
 */
const lockCheckMs = 100;
/**
 * No other process can open a store this quickly. So a write that follows another within this time
 * checks the lock only afterwards, not before.
 */
const lockTrustMs = 1;

/** Makes a log store of an engine. */
export function storeShell<Store>(engine: StoreEngine<Store>): Wal {
  const { path, snapshots } = engine;
  let opening: Promise<{ readonly store: Store; readonly contents: WalContents }> | undefined;
  let closing: Promise<void> | undefined;
  let store: Store | undefined;
  let failure: KommanderError | undefined;
  let checkNotRemoved = (): void => {};
  let lockTimer: NodeJS.Timeout | undefined;
  let writtenMs = 0;
  let isWriting = false;
  /** Created only when `close` has to wait for a write. */
  let writeEnd: PromiseWithResolvers<void> | undefined;
  const reading = new Set<Promise<unknown>>();
  let stats = noWalStats;

  function checkOpen(): Store {
    if (failure !== undefined) throw failure;
    if (store !== undefined) return store;
    throw new KommanderError(`the log store ${path} is not open`, { code: 'NODE_CLOSED' });
  }

  function fail(cause: unknown): KommanderError {
    if (failure === undefined) {
      failure = storeFailure(path, 'failed', cause);
      if (store !== undefined) engine.stop?.(store);
    }
    return failure;
  }

  function checkLock(current: Store): void {
    try {
      if (failure === undefined) engine.checkLock?.(current);
    } catch (error) {
      fail(error);
    }
  }

  async function open(events?: WalEvents): Promise<WalContents> {
    if (failure !== undefined) throw failure;
    if (opening !== undefined)
      throw new KommanderError(`the log store ${path} is already open`, { code: 'WAL_LOCKED' });
    opening = engine.open({
      failed: fail,
      damaged: (partitionId, error) => events?.damaged(partitionId, error),
      cut: (end) => events?.cut?.(end),
    });
    try {
      const opened = await opening;
      store = opened.store;
      if (engine.isOnDisk) {
        checkNotRemoved = removalCheck(path);
        lockTimer = setInterval(checkLock, lockCheckMs, store).unref();
      }
      stats = noWalStats;
      return opened.contents;
    } catch (error) {
      opening = undefined;
      if (isKommanderError(error)) throw error;
      const code = isOutOfSpace(error) ? 'DISK_FULL' : 'WAL_FAILED';
      throw storeFailure(path, 'cannot be opened', error, code);
    }
  }

  async function write(batch: WalBatch): Promise<void> {
    if (store !== undefined && performance.now() - writtenMs > lockTrustMs) checkLock(store);
    const current = checkOpen();
    assert(!isWriting, 'one write at a time');
    isWriting = true;
    try {
      if (engine.prepareWrite !== undefined)
        await engine.prepareWrite(current, batch).catch(throwWriteError);
      const after = afterBatch((id) => engine.stored(current, id), batch);
      try {
        const byteLength = await engine.write(current, batch, after);
        checkNotRemoved();
        engine.checkLock?.(current);
        writtenMs = performance.now();
        if (byteLength !== undefined) stats = statsAfter(stats, batch, byteLength);
      } catch (error) {
        throwWriteError(error);
      }
    } finally {
      isWriting = false;
      writeEnd?.resolve();
    }
  }

  function throwWriteError(error: unknown): never {
    throw isKommanderError(error, 'DISK_FULL') ? error : fail(error);
  }

  async function read(range: ReadRange): Promise<readonly Entry[]> {
    const current = checkOpen();
    const task = engine.read(current, range);
    reading.add(task);
    try {
      return await task;
    } catch (error) {
      // The store was closed meanwhile.
      if (store !== current || failure !== undefined) checkOpen();
      const isStoreStillUsable =
        isKommanderError(error, 'WAL_CORRUPT') || isKommanderError(error, 'INVALID_ARGUMENT');
      throw isStoreStillUsable ? error : fail(error);
    } finally {
      reading.delete(task);
    }
  }

  async function closeStore(): Promise<void> {
    const awaitedOpening = opening;
    await Promise.allSettled([awaitedOpening]);
    // The earlier `open` has failed. Another `open` may already be running and must not be
    // disturbed.
    if (opening !== awaitedOpening) return;
    const closingStore = must(store, 'what was opened is there');
    store = undefined;
    clearInterval(lockTimer);
    try {
      engine.stop?.(closingStore);
      writeEnd = isWriting ? Promise.withResolvers() : undefined;
      await Promise.allSettled([writeEnd?.promise, ...reading]);
      writeEnd = undefined;
      // Check the lock once more, because closing writes to the store.
      checkLock(closingStore);
      await engine.close(closingStore, failure === undefined);
    } catch (error) {
      throw isKommanderError(error) ? error : fail(error);
    } finally {
      opening = undefined;
    }
  }

  async function close(): Promise<void> {
    // There is nothing to close. An `open` that follows immediately must not be disturbed.
    if (opening === undefined && closing === undefined) return;
    closing ??= closeStore();
    try {
      await closing;
    } finally {
      closing = undefined;
    }
  }

  const blockedMs = (): number => (store === undefined ? 0 : (engine.blockedMs?.(store) ?? 0));
  const space = (): DiskSpace | undefined =>
    engine.isOnDisk && store !== undefined ? diskSpaceAt(path) : undefined;

  return {
    durable: true,
    snapshots,
    open,
    write,
    read,
    stats: () => stats,
    space,
    blockedMs,
    close,
  };
}
