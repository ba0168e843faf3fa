// Loads `node:sqlite` when it is needed. Node.js prints a warning that the module is experimental. The parts used here
// (open, exec, prepare, blobs) have been stable since it exists, so the warning is suppressed.

import process from 'node:process';
import { KommanderError } from '../base/errors.ts';

type Sqlite = typeof import('node:sqlite');

let loading: Promise<Sqlite> | undefined;

/**
 * The module, without its warning.
 *
 * @throws MISSING_DEPENDENCY this Node.js does not have it, or only with a flag
 */
export function importSqlite(): Promise<Sqlite> {
  loading ??= load();
  return loading;
}

async function load(): Promise<Sqlite> {
  const warn = process.emitWarning.bind(process);
  const quiet = (warning: string | Error, ...rest: unknown[]): void => {
    if (String(warning).includes('SQLite is an experimental feature')) return;
    Reflect.apply(warn, process, [warning, ...rest]);
  };
  process.emitWarning = quiet;
  try {
    return await import('node:sqlite');
  } catch (cause) {
    throw new KommanderError(
      `this Node.js (${process.version}) has no SQLite, which the segment and the SQLite log store need, for their lock at ` +
        'least: use Node.js 22.18 or newer (not 23 or 25), without --no-experimental-sqlite',
      { code: 'MISSING_DEPENDENCY', details: { reason: 'node:sqlite is missing' }, cause },
    );
  } finally {
    process.emitWarning = warn;
  }
}
