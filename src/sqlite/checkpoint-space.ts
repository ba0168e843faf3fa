// Decides whether a transaction may commit on a nearly full disk. New pages take space twice until
// SQLite's checkpoint has ended: in the write-ahead log, and in the database's file. A checkpoint
// without that space would fill the disk, and could never free the log. Only a rollback gives the
// space back, so such a transaction must not commit.

import type { Connection } from './connection.ts';
import { type Files, freeBytesOf } from './files.ts';
import { fullError } from './health.ts';
import { type WriteAheadLog, walLimits } from './write-ahead-log.ts';

interface Committing {
  readonly files: Files;
  readonly connection: Connection;
  readonly log: WriteAheadLog;
}

/** Called before a commit. @throws the failure of the connection, as from a full disk */
export function checkSpaceForCheckpoint({ files, connection, log }: Committing): void {
  if (!files.isKept) return;
  const pageCount = log.pragma('page_count');
  const growthBytes = pageCount * log.pageBytes - log.fileBytes();
  // The store of the Raft log leaves this much free.
  if (growthBytes <= walLimits.usualBytes) return;
  const unloggedBytes = Math.max(0, growthBytes - log.logBytes());
  if (growthBytes + unloggedBytes <= freeBytesOf(files)) return;
  // A transaction that adds no page, such as one that deletes rows, makes nothing worse.
  if (pageCount <= (log.committedPageCount() ?? 0)) return;
  const reason = `the disk has no space for ${growthBytes} more bytes of the database`;
  throw connection.fail(fullError(reason));
}
