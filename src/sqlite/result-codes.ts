// Tells two kinds of SQLite's errors apart. Some follow from the statement and the data, so every
// replica gets them; others arise on one node only. Only the first kind may become the result of a
// command.

import type { DatabaseSync } from 'node:sqlite';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import { quoted } from './sql.ts';

/**
 * The primary codes that every replica gets, including all their extended codes. The other codes
 * are specific to one node, and are due:
 *
 * - IOERR, FULL, CANTOPEN, READONLY, PERM, NOLFS, CORRUPT and NOTADB to its disk. AUTOINCREMENT
 *   reports FULL too, but only after the last rowid, which no table may reach;
 * - BUSY and PROTOCOL to other programs that use the file, and NOMEM to its memory;
 * - INTERNAL, INTERRUPT, NOTFOUND, SCHEMA, MISUSE and AUTH to no statement that is allowed.
 */
const deterministicCodes: ReadonlyMap<number, string> = new Map([
  [1, 'SQLITE_ERROR'],
  // Arises if a read continues after `transaction` has undone a change of the schema, or of its
  // R*Tree.
  [4, 'SQLITE_ABORT'],
  [6, 'SQLITE_LOCKED'],
  [18, 'SQLITE_TOOBIG'],
  [19, 'SQLITE_CONSTRAINT'],
  [20, 'SQLITE_MISMATCH'],
  [25, 'SQLITE_RANGE'],
]);

export const corruptCode = 11;
export const fullCode = 13;
export const corruptVirtualTableCode = 267;

/** The name of a result code that depends only on the statement and the data. */
export function sharedCodeOf(errcode: number): string | undefined {
  return deterministicCodes.get(errcode & 0xff);
}

/**
 * FTS5 reports as corruption both an index that is damaged, and one that the application has not
 * kept in step with its content. This check finds only the former. It reads all virtual tables.
 */
export function areVirtualTablesIntact(database: DatabaseSync): boolean {
  return passes(() => {
    const tables = database
      .prepare("SELECT name FROM pragma_table_list WHERE type IN ('virtual', 'shadow')")
      .all();
    const isIntact = (name: string): boolean =>
      database.prepare(`PRAGMA quick_check(${quoted(name)})`).get()?.quick_check === 'ok';
    return tables.length > 0 && tables.every(({ name }) => isIntact(name as string));
  });
}

/**
 * Reads the whole file. CHECK constraints are ignored: one that depends on the date may no longer
 * hold, and that is no damage.
 */
export function isFileIntact(database: DatabaseSync): boolean {
  return passes(() => {
    database.exec('PRAGMA ignore_check_constraints = ON');
    try {
      return database.prepare('PRAGMA integrity_check(1)').get()?.integrity_check === 'ok';
    } finally {
      database.exec('PRAGMA ignore_check_constraints = OFF');
    }
  });
}

function passes(check: () => boolean): boolean {
  try {
    return check();
  } catch (error) {
    if (sqliteCodeOf(error) === undefined) throw error;
    return false;
  }
}
