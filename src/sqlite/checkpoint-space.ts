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
import type { Checkpoints } from './log-checkpoints.ts';
import { walLimits } from './log-limits.ts';
import type { WriteAheadLog } from './write-ahead-log.ts';

/**
 * A changed row also changes its indexes and the pages above it. SQLite's b-trees have at most 20
 * levels, and a split rewrites three pages in each. Real trees are flat, so this covers indexes.
 */
const pagesPerRowMax = 20 * 3;

interface Committing {
  readonly files: Files;
  readonly connection: Connection;
  readonly log: WriteAheadLog;
  readonly checkpoints: Checkpoints;
}

/** Commits the open transaction. @throws the failure of the connection, as from a full disk */
export function commitIfCheckpointFits(database: Committing): void {
  const descriptor = database.files.isKept ? claimSpace(database) : undefined;
  try {
    database.connection.step('COMMIT');
  } catch (error) {
    throw descriptor === undefined ? error : asPrecaution(error);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/** @returns a file that holds the checkpoint's space, if the commit could take that */
function claimSpace({ files, connection, log, checkpoints }: Committing): number | undefined {
  const pageCount = log.pragma('page_count');
  const growthBytes = pageCount * log.pageBytes - log.fileBytes();
  if (growthBytes <= 0) return undefined;
  const freeBytes = freeBytesOf(files);
  // The commit writes the changed pages that are still in the cache. SQLite does not tell how many
  // they are, so on a tight disk only the attempt shows whether they fit.
  const cachedBytesMax = Math.min(
    1_024 * connection.cacheKib,
    (connection.changedPageCount + 1) * pagesPerRowMax * log.pageBytes,
  );
  if (growthBytes + cachedBytesMax <= freeBytes) return undefined;
  if (growthBytes > freeBytes) {
    const rollback = checkpoints.afterRollback();
    const wasMissing = growthBytes > freeBytes + rollback.freedBytes;
    // If the space was missing before, rows may still be deleted, and the log's usual size be used.
    const isHarmless =
      pageCount <= (rollback.pageCount ?? 0) || growthBytes <= walLimits.usualBytes;
    if (wasMissing && isHarmless) return undefined;
  }
  // Only a write refuses a transaction, because some file systems report too little free space.
  // A refusal is not remembered either: the space may return without a change in that report.
  try {
    return placeholderOf(`${files.path}-space`, growthBytes);
  } catch (error) {
    if (isDiskFullError(error)) {
      const problem = `the disk has no space for ${growthBytes} more bytes of the database`;
      throw connection.fail(asPrecaution(fullError(problem)));
    }
    // A precaution that cannot be taken, as without a free descriptor, must not stop a replica.
    if (isSystemError(error)) return undefined;
    throw error;
  }
}

/** Opens a file of this size. It has no name, so not even a kill leaves it behind. */
function placeholderOf(path: string, byteLength: number): number {
  const descriptor = openSync(path, 'w');
  try {
    removePathSync(path);
    const zeros = new Uint8Array(Math.min(byteLength, 1_048_576));
    for (let restBytes = byteLength; restBytes > 0;)
      restBytes -= writeSync(descriptor, zeros, 0, Math.min(restBytes, zeros.byteLength));
    return descriptor;
  } catch (error) {
    closeSync(descriptor);
    throw error;
  }
}
