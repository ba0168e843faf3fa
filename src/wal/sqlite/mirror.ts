// Opens the database of a closed SQLite store without changing its directory. If there is a journal
// (SQLite's write-ahead log), because the node was killed, SQLite would create a shared-memory
// file, and on close would move the journal to the tables and remove it. So the files are copied to
// a temporary directory first. A store that was closed properly has no journal: SQLite opens it in
// place, as an `immutable` database. With a journal that mode must not be used, because it ignores
// the journal.

import { constants, copyFile, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { DatabaseSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';
import type { KommanderError } from '../../base/errors.ts';
import { makeMirrorDirectory } from '../closed/mirror-directory.ts';
import { loadSqlite } from '../directory/node-sqlite.ts';
import { isMissing, storeFailure } from '../files/files.ts';
import { databaseName, journalName, sqliteCall } from './store.ts';

export interface SqliteMirror {
  /** Undefined: the store has no database, or an empty one. */
  readonly database: DatabaseSync | undefined;
  readonly close: () => Promise<void>;
}

/**
 * Opens the database of the closed store in `path` for reading.
 *
 * @throws WAL_FAILED it cannot be read, or there is no space for a copy
 */
export async function openMirror(path: string): Promise<SqliteMirror> {
  const [databaseBytes, journalBytes] = await Promise.all(
    [databaseName, journalName].map((name) => byteLengthOf(path, name)),
  );
  if (databaseBytes === 0) return { database: undefined, async close() {} };
  const { DatabaseSync } = loadSqlite();
  if (journalBytes === 0) {
    const url = pathToFileURL(resolve(path, databaseName));
    url.searchParams.set('immutable', '1');
    const database = sqliteCall(path, () => new DatabaseSync(url, { readOnly: true }));
    return {
      database,
      close: async () => database.close(),
    };
  }
  const { path: copy, remove } = await makeMirrorDirectory();
  try {
    await copyFiles(path, copy);
    const database = sqliteCall(path, () => new DatabaseSync(join(copy, databaseName)));
    return {
      database,
      async close() {
        database.close();
        await remove();
      },
    };
  } catch (error) {
    await remove();
    throw error;
  }
}

async function copyFiles(from: string, to: string): Promise<void> {
  try {
    for (const name of [databaseName, journalName])
      await copyFile(join(from, name), join(to, name), constants.COPYFILE_FICLONE);
  } catch (error) {
    throw unreadable(from, error);
  }
}

async function byteLengthOf(path: string, name: string): Promise<number> {
  try {
    return (await stat(join(path, name))).size;
  } catch (error) {
    if (isMissing(error)) return 0;
    throw unreadable(path, error);
  }
}

function unreadable(path: string, cause: unknown): KommanderError {
  return storeFailure(path, `cannot be read or copied to ${tmpdir()}`, cause);
}
