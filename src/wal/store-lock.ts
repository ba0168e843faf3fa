// Makes sure that only one process has a store open. Node.js has no file locks, so SQLite takes one. The operating
// system releases it when the process ends in any way, and it also works between containers that share a directory.

import { access } from 'node:fs/promises';
import { join } from 'node:path';
import { KommanderError } from '../base/errors.ts';
import { importSqlite, sqliteCodeOf } from './node-sqlite.ts';

const lockName = 'LOCK';
/** SQLITE_BUSY: the lock is taken. */
const busyCode = 5;
/** SQLITE_FULL: there is no space for the file. */
const fullCode = 13;
/** The file stays empty and needs no journal, so that this works on a full disk. */
const takeLock = `
  PRAGMA locking_mode = EXCLUSIVE;
  PRAGMA journal_mode = MEMORY;
  BEGIN EXCLUSIVE`;

export interface StoreLock {
  release(): void;
}

/**
 * Takes the lock of the store in directory `path`.
 *
 * @throws WAL_LOCKED another process, or another store of this one, has it
 * @throws DISK_FULL there is no space for the lock file
 * @throws WAL_FAILED it cannot be created or locked
 */
export async function lockStore(path: string): Promise<StoreLock> {
  const { DatabaseSync } = await importSqlite();
  try {
    const database = new DatabaseSync(join(path, lockName));
    try {
      database.exec(takeLock);
    } catch (error) {
      database.close();
      throw error;
    }
    return { release: () => database.close() };
  } catch (cause) {
    if (!isBusy(cause)) throw notLocked(path, cause);
    throw new KommanderError(
      `the log store ${path} is open elsewhere: stop the other process or choose another directory`,
      { code: 'WAL_LOCKED', details: { path }, cause },
    );
  }
}

/**
 * Prevents processes from opening the store in directory `path` until the lock is released. Writes nothing. Readers
 * share the lock file, and every engine needs it exclusively (RocksDB's own lock covers the same bytes).
 *
 * @throws WAL_LOCKED a process has the store open
 * @throws WAL_FAILED the lock file cannot be read
 */
export async function lockStoreForReading(path: string): Promise<StoreLock> {
  const file = join(path, lockName);
  // Every engine creates the file first. If there is none, the store is not open.
  if (!(await isThere(file))) return { release: () => {} };
  const { DatabaseSync } = await importSqlite();
  try {
    const database = new DatabaseSync(file, { readOnly: true });
    try {
      database.exec('BEGIN');
      database.prepare('SELECT count(*) FROM sqlite_schema').get();
    } catch (error) {
      database.close();
      throw error;
    }
    return { release: () => database.close() };
  } catch (cause) {
    if (!isBusy(cause)) throw notLocked(path, cause);
    throw new KommanderError(
      `the log store ${path} is open: stop the node that uses it, then try again`,
      { code: 'WAL_LOCKED', details: { path }, cause },
    );
  }
}

async function isThere(file: string): Promise<boolean> {
  try {
    await access(file);
    return true;
  } catch {
    return false;
  }
}

function isBusy(cause: unknown): boolean {
  return sqliteCodeOf(cause) === busyCode;
}

function notLocked(path: string, cause: unknown): KommanderError {
  return new KommanderError(`the log store ${path} cannot be locked: ${String(cause)}`, {
    code: sqliteCodeOf(cause) === fullCode ? 'DISK_FULL' : 'WAL_FAILED',
    details: { path },
    cause,
  });
}
