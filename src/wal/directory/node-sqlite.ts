// Loads `node:sqlite` when it is needed, and reads its errors and its version.

import process from 'node:process';
import { KommanderError } from '../../base/errors.ts';
import { nodeVersionMin } from '../../base/release.ts';
import { isError } from '../../base/thrown.ts';

type Sqlite = typeof import('node:sqlite');

/** For messages. A build of Node.js may also use the SQLite of its system. */
export const supportedNodes: string = `an official build of Node.js ${nodeVersionMin} or newer`;

/**
 * Deno's `exec` gives only SQLite's text for a result. These are the results that the stores tell
 * apart.
 */
const codesOfTexts: ReadonlyMap<string, number> = new Map([
  ['database is locked', 5],
  ['database disk image is malformed', 11],
  ['database or disk is full', 13],
  ['file is not a database', 26],
]);

/** The extended result code in an error of SQLite; undefined for any other value. */
export function sqliteCodeOf(cause: unknown): number | undefined {
  if (!isError(cause)) return undefined;
  const { errcode } = cause as { readonly errcode?: unknown };
  return typeof errcode === 'number' ? errcode : codesOfTexts.get(cause.message);
}

/** @throws MISSING_DEPENDENCY this Node.js was built or started without it */
export function loadSqlite(): Sqlite {
  const sqlite = process.getBuiltinModule('node:sqlite') as Sqlite | undefined;
  if (sqlite !== undefined) return sqlite;
  throw new KommanderError(
    `this Node.js (${process.version}) has no SQLite, which states in SQLite need, and the segment and the SQLite log store for their lock at ` +
      `least: use ${supportedNodes}, without --no-experimental-sqlite`,
    { code: 'MISSING_DEPENDENCY', details: { reason: 'node:sqlite is missing' } },
  );
}

/**
 * Why this runtime's SQLite must not hold a state; undefined if it may. After a rollback to a
 * savepoint, SQLite before 3.50.2 can write frames without checksums, and its recovery drops them
 * and all later commits. The log store is safe, because it rolls back only whole transactions.
 */
export function sqliteDefect(): string | undefined {
  const version = process.versions.sqlite ?? askedVersion();
  const [major = 0, minor = 0, patch = 0] = version.split('.').map(Number);
  if (major * 1_000_000 + minor * 1_000 + patch >= 3_050_002) return undefined;
  return `this Node.js (${process.version}) has SQLite ${version}, which can lose acknowledged writes at a crash; a state in SQLite needs 3.50.2 or newer`;
}

/** Other runtimes may not list their SQLite. */
function askedVersion(): string {
  const database = new (loadSqlite().DatabaseSync)(':memory:');
  try {
    return String(database.prepare('SELECT sqlite_version() AS version').get()?.version);
  } finally {
    database.close();
  }
}
