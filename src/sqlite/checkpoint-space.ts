// Keeps a commit from taking the space that SQLite's next checkpoint needs. New pages take space
// twice until that checkpoint has ended: in the write-ahead log, and in the database's file. A
// checkpoint without that space would fill the disk, and could never free the log. Only a rollback
// gives the space back, so such a transaction must not commit.

import { closeSync, openSync, writeSync } from 'node:fs';
import { isSystemError } from '../base/thrown.ts';
import { removePathSync } from '../ports/file-system.ts';
import type { Connection } from './connection.ts';
import { type Files, freeBytesOf, isDiskFullError } from './files.ts';
import { asPrecaution, fullError } from './health.ts';
import { walLimits } from './log-limits.ts';
import type { Trial, WriteAheadLog } from './write-ahead-log.ts';

/**
 * A changed row also changes its indexes and the pages above it. SQLite's b-trees have at most 20
 * levels, and a split rewrites three pages in each. Real trees are flat, so this covers indexes.
 */
const pagesPerRowMax = 20 * 3;

interface Committing {
  readonly files: Files;
  readonly connection: Connection;
  readonly log: WriteAheadLog;
}

type Rollback = ReturnType<WriteAheadLog['afterRollback']>;

/** Commits the open transaction. @throws the failure of the connection, as from a full disk */
export function commitIfCheckpointFits(database: Committing): void {
  const { files, connection, log } = database;
  // This reads the header of every frame in the log, so it is done once at most.
  let rollback: Rollback | undefined;
  const afterRollback = (): Rollback => (rollback ??= log.afterRollback());
  const trial = files.isKept ? neededTrial(database, afterRollback) : undefined;
  if (trial === undefined) return connection.step('COMMIT');
  if (hasFailedBefore(log, trial, afterRollback)) throw refusal(connection, trial);
  log.failedTrial = trial;
  const descriptor = claimSpace(database, trial);
  try {
    connection.step('COMMIT');
    log.failedTrial = undefined;
  } catch (error) {
    throw descriptor === undefined ? error : asPrecaution(error);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/** @returns undefined unless the commit could take the checkpoint's space */
function neededTrial(
  { files, connection, log }: Committing,
  afterRollback: () => Rollback,
): Trial | undefined {
  const pageCount = log.pragma('page_count');
  const growthBytes = pageCount * log.pageBytes - log.fileBytes();
  if (growthBytes <= 0) return undefined;
  const freeBytes = freeBytesOf(files);
  const { changedPageCount } = connection;
  // The commit writes the changed pages that are still in the cache. SQLite does not tell how many
  // they are, so on a tight disk only the attempt shows whether they fit.
  const cachedBytesMax = Math.min(
    1_024 * connection.cacheKib,
    (changedPageCount + 1) * pagesPerRowMax * log.pageBytes,
  );
  if (growthBytes + cachedBytesMax <= freeBytes) return undefined;
  if (growthBytes > freeBytes) {
    const rollback = afterRollback();
    const wasMissing = growthBytes > freeBytes + rollback.freedBytes;
    // If the space was missing before, rows may still be deleted, and the log's usual size be used.
    const isHarmless =
      pageCount <= (rollback.pageCount ?? 0) || growthBytes <= walLimits.usualBytes;
    if (wasMissing && isHarmless) return undefined;
  }
  return { growthBytes, changedPageCount, freeBytes };
}

/**
 * While another program holds the checkpoint back, the placeholder can be as large as the log, and
 * every retry would fill the disk with it. So the same trial is not repeated without more space.
 */
function hasFailedBefore(log: WriteAheadLog, trial: Trial, afterRollback: () => Rollback): boolean {
  const failed = log.failedTrial;
  if (failed?.growthBytes !== trial.growthBytes) return false;
  if (failed.changedPageCount !== trial.changedPageCount) return false;
  if (trial.freeBytes > failed.freeBytes) return false;
  // A checkpoint may make room too. It changes `growthBytes` only if earlier commits added pages.
  return (afterRollback().pageCount ?? 0) * log.pageBytes > log.fileBytes();
}

/** Only a write refuses a transaction, because some file systems report too little free space. */
function claimSpace({ files, connection }: Committing, trial: Trial): number | undefined {
  try {
    return placeholderOf(`${files.path}-space`, trial.growthBytes);
  } catch (error) {
    if (isDiskFullError(error)) throw refusal(connection, trial);
    // A precaution that cannot be taken, as without a free descriptor, must not stop a replica.
    if (isSystemError(error)) return undefined;
    throw error;
  }
}

function refusal(connection: Connection, { growthBytes }: Trial): Error {
  const error = fullError(`the disk has no space for ${growthBytes} more bytes of the database`);
  return connection.fail(asPrecaution(error));
}

/** Opens a file of this size. It has no name, so not even a kill leaves it behind. */
function placeholderOf(path: string, byteLength: number): number {
  const descriptor = openSync(path, 'w');
  try {
    removePathSync(path);
    const zeros = new Uint8Array(Math.min(byteLength, 1_048_576));
    for (let restBytes = byteLength; restBytes > 0; )
      restBytes -= writeSync(descriptor, zeros, 0, Math.min(restBytes, zeros.byteLength));
    return descriptor;
  } catch (error) {
    closeSync(descriptor);
    throw error;
  }
}
