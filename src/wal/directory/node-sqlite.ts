// Loads `node:sqlite` when it is needed. Node.js prints a warning that the module is experimental.
// The parts used here (open, exec, prepare, blobs) have been stable since it exists, so the warning
// is suppressed.

import process from 'node:process';
import { KommanderError } from '../../base/errors.ts';
import { isError } from '../../base/thrown.ts';

type Sqlite = typeof import('node:sqlite');

/** The versions that `engines` admits, for messages. */
export const supportedNodes = 'Node.js 22.18 or newer (not 23, 24.0 to 24.3, or 25)';

let loading: Promise<Sqlite> | undefined;

/**
 * Loads the module without its warning.
 *
 * @throws MISSING_DEPENDENCY this Node.js does not have it, or only with a flag
 */
export function importSqlite(): Promise<Sqlite> {
  loading ??= load();
  return loading;
}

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

/** As `importSqlite`, for callers that cannot wait. @throws MISSING_DEPENDENCY */
export function loadSqlite(): Sqlite {
  const restore = silenceWarning();
  try {
    const sqlite = process.getBuiltinModule('node:sqlite') as Sqlite | undefined;
    if (sqlite === undefined) throw missing(undefined);
    return sqlite;
  } finally {
    restore();
  }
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

async function load(): Promise<Sqlite> {
  const restore = silenceWarning();
  try {
    return await import('node:sqlite');
  } catch (cause) {
    throw missing(cause);
  } finally {
    restore();
  }
}

/** @returns the function that ends the silence */
function silenceWarning(): () => void {
  const warn: unknown = Reflect.get(process, 'emitWarning');
  process.emitWarning = (warning: string | Error, ...rest: unknown[]): void => {
    if (String(warning).includes('SQLite is an experimental feature')) return;
    Reflect.apply(warn as () => void, process, [warning, ...rest]);
  };
  return () => void Reflect.set(process, 'emitWarning', warn);
}

function missing(cause: unknown): KommanderError {
  return new KommanderError(
    `this Node.js (${process.version}) has no SQLite, which states in SQLite need, and the segment and the SQLite log store for their lock at ` +
      `least: use ${supportedNodes}, without --no-experimental-sqlite`,
    { code: 'MISSING_DEPENDENCY', details: { reason: 'node:sqlite is missing' }, cause },
  );
}
