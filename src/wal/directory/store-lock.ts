// Makes sure that only one process has a store open. Node.js has no file locks, so SQLite is used
// to lock the file `LOCK`. The operating system drops that lock when the process ends in any way,
// and the lock also works between containers that share a directory. But a process also loses such
// a lock when it closes any descriptor of the file, for example after copying it. So the owner
// checks its lock and takes it again, and meanwhile a second lock keeps others out
// (`lock-socket.ts`).

import { existsSync, statSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import type { DatabaseSync } from 'node:sqlite';
import { KommanderError } from '../../base/errors.ts';
import { storeFailure } from '../files/files.ts';
import { openLockProbe } from './lock-probe.ts';
import { isSocketTaken, tryTakeSocket } from './lock-socket.ts';
import { loadSqlite, sqliteCodeOf } from './node-sqlite.ts';

const lockName = 'LOCK';
/** SQLITE_BUSY: the lock is taken. */
const busyCode = 5;
/** SQLITE_FULL: there is no space for the file. */
const fullCode = 13;
/** The file stays empty and needs no journal, so that this works on a full disk. */
const takeLock = 'PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE';
/**
 * If the operating system cannot report whether the lock is still held, it is reacquired at this
 * interval.
 */
const renewalMs = 1_000;

export interface StoreLock {
  unlock(): void;
}

/** @internal */
export interface WriterLock extends StoreLock {
  /**
   * Takes the lock again if it was dropped. Throws if another process has it, or had it meanwhile.
   */
  check(): void;
}

/**
 * Takes the lock of the store in directory `path`.
 *
 * @param name the file of another lock, which is independent of the store's
 * @throws WAL_LOCKED another process, or another store of this process, has the lock
 * @throws DISK_FULL there is no space for the lock file
 * @throws WAL_FAILED it cannot be created or locked
 */
export async function lockStore(path: string, name: string = lockName): Promise<WriterLock> {
  const { DatabaseSync } = loadSqlite();
  const file = join(path, name);
  // The socket is taken first, so that a second process is refused before it can steal a file lock
  // that the owner has accidentally dropped.
  const freeSocket = await tryTakeSocket(path, name === lockName ? '' : name);
  if (freeSocket === undefined) throw openElsewhere(path, undefined);
  let database: DatabaseSync | undefined;
  try {
    database = new DatabaseSync(file);
    database.exec(takeLock);
    return heldLock(database, file, freeSocket);
  } catch (cause) {
    database?.close();
    freeSocket();
    throw isBusy(cause) ? openElsewhere(path, cause) : notLocked(path, cause);
  }
}

function heldLock(database: DatabaseSync, file: string, freeSocket: () => void): WriterLock {
  const touchedNs = touch(file);
  const probe = openLockProbe(file);
  let takenMs = performance.now();
  // On Windows a lock belongs to its handle.
  const isHeld = (): boolean =>
    probe?.isHeld() ?? (process.platform === 'win32' || performance.now() - takenMs < renewalMs);
  return {
    check() {
      if (isHeld()) return;
      try {
        database.exec('ROLLBACK; BEGIN EXCLUSIVE');
      } catch (cause) {
        throw isBusy(cause) ? lostLock(cause) : cause;
      }
      if (modifiedNs(file) !== touchedNs) throw lostLock(undefined);
      takenMs = performance.now();
    },
    unlock() {
      if (!database.isOpen) return;
      probe?.close();
      database.close();
      freeSocket();
    },
  };
}

/**
 * Updates the file's modification time. A previous owner that lost its lock unknowingly can then
 * detect that another process has opened the store.
 * @returns the new time of the file
 */
function touch(file: string): bigint {
  try {
    const seconds = Date.now() / 1_000;
    utimesSync(file, seconds, seconds);
  } catch {
    // Only the owner of the file may set its time. The lock works without the new time.
  }
  return modifiedNs(file);
}

function modifiedNs(file: string): bigint {
  return statSync(file, { bigint: true }).mtimeNs;
}

function lostLock(cause: unknown): Error {
  return new Error(
    'another process has opened it while its lock was dropped, which happens when this process reads or copies the ' +
      `file ${lockName}. Stop the other process, then check the store with \`kommander wal verify\``,
    { cause },
  );
}

function openElsewhere(path: string, cause: unknown): KommanderError {
  return new KommanderError(
    `the log store ${path} is open elsewhere: stop the other process or choose another directory`,
    { code: 'WAL_LOCKED', details: { path }, cause },
  );
}

/**
 * Prevents processes from opening the store in directory `path` until `unlock` is called. Writes
 * nothing. Readers share the lock file, and every engine needs it exclusively (RocksDB's own lock
 * covers the same bytes).
 *
 * @throws WAL_LOCKED a process has the store open
 * @throws WAL_FAILED the lock file cannot be read
 */
export async function lockStoreForReading(path: string): Promise<StoreLock> {
  if (await isSocketTaken(path)) throw inUse(path, undefined);
  const file = join(path, lockName);
  // Every engine creates the file first. If there is none, the store is not open.
  if (!existsSync(file)) return { unlock: () => {} };
  const { DatabaseSync } = loadSqlite();
  try {
    const database = new DatabaseSync(file, { readOnly: true });
    try {
      database.exec('BEGIN');
      database.prepare('SELECT count(*) FROM sqlite_schema').get();
    } catch (error) {
      database.close();
      throw error;
    }
    return { unlock: () => database.close() };
  } catch (cause) {
    throw isBusy(cause) ? inUse(path, cause) : notLocked(path, cause);
  }
}

/**
 * For a tool that must give up its lock before it has finished.
 *
 * @returns a check that throws WAL_LOCKED if a node has opened the store since this call
 */
export function guardAgainstOpening(path: string): () => void {
  const file = join(path, lockName);
  const openedNs = (): bigint | undefined => (existsSync(file) ? modifiedNs(file) : undefined);
  const lastOpenedNs = openedNs();
  return () => {
    if (openedNs() !== lastOpenedNs) throw inUse(path, undefined);
  };
}

function inUse(path: string, cause: unknown): KommanderError {
  return new KommanderError(
    `the log store ${path} is open: stop the node that uses it, then try again`,
    { code: 'WAL_LOCKED', details: { path }, cause },
  );
}

function isBusy(cause: unknown): boolean {
  return sqliteCodeOf(cause) === busyCode;
}

function notLocked(path: string, cause: unknown): KommanderError {
  const code = sqliteCodeOf(cause) === fullCode ? 'DISK_FULL' : 'WAL_FAILED';
  return storeFailure(path, 'cannot be locked', cause, code);
}
