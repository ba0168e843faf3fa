// Loads `node:sqlite` when it is needed. Node.js prints a warning that the module is experimental.
// The parts used here (open, exec, prepare, blobs) have been stable since it exists, so the warning
// is suppressed.

import process from 'node:process';
import { KommanderError } from '../../base/errors.ts';
import { isError } from '../../base/thrown.ts';

type Sqlite = typeof import('node:sqlite');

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
      'least: use Node.js 22.18 or newer (not 23 or 25), without --no-experimental-sqlite',
    { code: 'MISSING_DEPENDENCY', details: { reason: 'node:sqlite is missing' }, cause },
  );
}
