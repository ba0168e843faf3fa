// SQLite uses temporary files for the undo data of a large command, and for the sorts of a large
// query. They go beside the database: the system's directory for them may be small or read-only,
// and in memory they would grow with the state.

import { dirname, resolve } from 'node:path';
import process from 'node:process';
import type { DatabaseSync } from 'node:sqlite';
import { loadSqlite, sqliteCodeOf } from '../wal/directory/node-sqlite.ts';

/**
 * A connection only for setting the directory. The setting holds for the whole process, but a
 * connection in a transaction cannot change it.
 */
let settingConnection: DatabaseSync | undefined;
let currentDirectory: string | undefined;

/** The directory for the temporary files of a database, unless SQLITE_TMPDIR names one. */
export function temporaryDirectoryOf(path: string): string | undefined {
  return path === ':memory:' || process.env.SQLITE_TMPDIR ? undefined : dirname(resolve(path));
}

/** Called before each piece of work, because several nodes may share a process. */
export function useTemporaryDirectory(directory: string | undefined): void {
  if (directory === undefined || directory === currentDirectory) return;
  settingConnection ??= new (loadSqlite().DatabaseSync)(':memory:');
  try {
    settingConnection.exec(`PRAGMA temp_store_directory = '${directory.replaceAll("'", "''")}'`);
    currentDirectory = directory;
  } catch (error) {
    // The directory is not writable, which the next write reports. Reads may still work.
    if (sqliteCodeOf(error) === undefined) throw error;
  }
}
