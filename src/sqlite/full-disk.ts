// Lets a database survive a full disk: a transaction that has run out of space is rolled back, in
// memory too. Its last batch runs again when there may be space; `transaction.ts` repeats the
// earlier batches.

import { doubled } from '../base/backoff.ts';
import { sleep } from '../base/sleep.ts';
import type { Clock } from '../ports/clock.ts';
import { unwatch } from './digest.ts';
import { type Files, freeBytesOf } from './files.ts';
import { type OpenDatabase, prepare } from './open-database.ts';
import { OwnTables } from './own-tables.ts';

const pollMs = 250;
/**
 * The longest pause between two attempts. Attempts should be rare, because each fills the disk
 * again. But they must continue, because a raised quota does not show as free space.
 */
const pauseMsMax = 16_000;
const gainBytesMin = 1_048_576;

/**
 * Takes the connection back to its last commit.
 * @returns the database, whose state in memory is read again from the file
 */
export function rolledBack(failed: OpenDatabase): OpenDatabase {
  const { connection, logId, checkpoints } = failed;
  const { raw } = connection;
  connection.failure = undefined;
  if (raw.isTransaction) raw.exec('ROLLBACK');
  checkpoints.noteRollback();
  if (raw.prepare("SELECT 1 FROM pragma_database_list WHERE name = 'source'").get() !== undefined)
    raw.exec('DETACH source');
  raw.exec('PRAGMA foreign_keys = ON');
  connection.forgetStatements();
  unwatch(connection, failed.own.summary);
  const database = { ...failed, own: new OwnTables(connection, logId) };
  database.own.summary.logId = logId;
  prepare(database);
  return database;
}

/**
 * Waits until the disk has more free space, at most for a time that doubles with `attempt`. `check`
 * ends the wait by throwing.
 */
export async function awaitDiskSpace(
  { files, clock }: { readonly files: Files; readonly clock: Clock },
  attempt: number,
  check: () => void,
): Promise<void> {
  // The free space of the host must not change the course of a simulated run.
  const wantedBytes = files.isKept ? freeBytesOf(files) + gainBytesMin : Number.POSITIVE_INFINITY;
  for (let restMs = doubled(pollMs, attempt, pauseMsMax); restMs > 0; restMs -= pollMs) {
    await sleep(clock, pollMs);
    check();
    if (Number.isFinite(wantedBytes) && freeBytesOf(files) >= wantedBytes) return;
  }
}
