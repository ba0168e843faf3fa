// What the RocksDB engine does with its directory besides using the library: it locks it and keeps
// copies of RocksDB's write-ahead logs, which show whether recovery has lost a synced batch
// (`recovery.ts`). This is an interface so that the simulator can replace the disk.

import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { isKommanderError } from '../../base/errors.ts';
import type { UnreadableEnd } from '../../ports/wal.ts';
import { claimStoreDirectory, type StoreFormat } from '../directory/store-directory.ts';
import { lockStore, type WriterLock } from '../directory/store-lock.ts';
import { corrupt } from '../engine/damage.ts';
import type { BatchMark } from '../engine/record.ts';
import { freeBytesAt } from '../files/free-bytes.ts';
import {
  dropKeptLogs,
  forgetKeptLogs,
  keepLogsAside,
  keepMarkAside,
  logBytes,
  logPattern,
  provenBatch,
  unreadableEnd,
} from './recovery.ts';
import { fillReserve, freeReserveIfNeeded } from './reserve.ts';

/**
 * What the RocksDB engine does with its directory itself, such as locking it. A test can replace it
 * to simulate the disk.
 */
export interface RocksDbDirectory {
  /**
   * Creates the directory, or checks that this engine wrote it. @throws WAL_VERSION, WAL_CORRUPT,
   * DISK_FULL, WAL_FAILED
   */
  claim(): Promise<void>;
  /**
   * Locks the claimed directory. If the method is absent or gives undefined, only RocksDB's own
   * lock protects the store.
   * @throws WAL_LOCKED, DISK_FULL, WAL_FAILED
   */
  lock?(): Promise<WriterLock | undefined>;
  /** Where a log of the closed store ends with bytes that RocksDB will drop. */
  unreadableEnd?(): Promise<UnreadableEnd | undefined>;
  /** Keeps copies of the logs of the closed store. Returns the names of the new copies. */
  keepLogsAside(): Promise<readonly string[]>;
  /**
   * Removes the copies that one call of `keepLogsAside` made. For when the store turns out to be
   * open elsewhere.
   */
  dropKeptLogs(names: readonly string[]): Promise<void>;
  /** Keeps a mark among the copies, as a proof that does not depend on the logs. */
  _keepMarkAside?(mark: BatchMark): Promise<void>;
  /** The highest batch of the store that the copies prove to have been synced, or 0. */
  provenBatch(identity: string): Promise<number>;
  /** Removes all copies: nothing was lost. */
  forgetKeptLogs(): Promise<void>;
  /** Bytes that this process may still write, as far as the file system knows. */
  freeBytes(): number;
  /** Size of the logs, which `open` writes into tables. */
  logBytes(): Promise<number>;
  /** Disk space kept free for opening the store on a full disk. Absent: none is kept. */
  readonly reserve?: RocksDbReserve;
}

export interface RocksDbReserve {
  /**
   * Frees the space if the closed store could not be opened without it. Returns whether the space
   * was freed.
   */
  makeRoomToOpen(freeBytes: number): Promise<boolean>;
  /** Reserves `wantedBytes`, or less if the disk has less. Returns the reserved bytes. */
  fill(room: { readonly wantedBytes: number; readonly freeBytes: number }): Promise<number>;
}

export const rocksdbFormat: StoreFormat = { engine: 'rocksdb', version: 1 };

/** A directory of a real file system. */
export function fileDirectory(path: string): RocksDbDirectory {
  return {
    async claim() {
      await claimStoreDirectory(path, rocksdbFormat);
      // Without `CURRENT`, RocksDB would create a new store, and remove the tables of the old one
      // when it is opened the next time.
      if (lacksCurrentFile(await readdir(path)))
        throw corrupt('the file is missing, but the tables and logs of its store are there', {
          file: 'CURRENT',
        });
      // RocksDB would continue without the content of that log.
      if (await hasLostLog(path)) throw corrupt('the file is missing', { file: lostLogName });
    },
    // RocksDB locks the same file, but cannot take its lock again when the process has dropped it.
    lock: () =>
      lockStore(path).catch((error: unknown) => {
        if (isKommanderError(error, 'MISSING_DEPENDENCY')) return undefined;
        throw error;
      }),
    unreadableEnd: () => unreadableEnd(path),
    keepLogsAside: () => keepLogsAside(path),
    dropKeptLogs: (names) => dropKeptLogs(path, names),
    _keepMarkAside: (mark) => keepMarkAside(path, mark),
    provenBatch: (identity) => provenBatch(path, identity),
    forgetKeptLogs: () => forgetKeptLogs(path),
    freeBytes: () => freeBytesAt(path),
    logBytes: () => logBytes(path),
    reserve: {
      makeRoomToOpen: (freeBytes) => freeReserveIfNeeded(path, freeBytes),
      fill: (room) => fillReserve(path, room),
    },
  };
}

/**
 * Whether a directory with these files has tables or logs, but not the file that says which of them
 * are current.
 */
export function lacksCurrentFile(names: readonly string[]): boolean {
  return !names.includes('CURRENT') && names.some((name) => /^\d+\.(?:sst|log)$/.test(name));
}

/** Stands for the name of a missing log, whose number is unknown. */
export const lostLogName = '*.log';

/**
 * Whether the log of the store in `path` is missing. RocksDB creates a log before `CURRENT` names a
 * second manifest, and creates the next log before it removes one.
 */
export async function hasLostLog(path: string): Promise<boolean> {
  const names = await readdir(path);
  if (!names.includes('CURRENT') || names.some((name) => logPattern.test(name))) return false;
  const current = await readFile(join(path, 'CURRENT'), 'utf8');
  return /^MANIFEST-\d+\n$/.test(current) && current !== 'MANIFEST-000001\n';
}
