// Reads, for a backup, the committed entries between a partition's copy and the backup's cut (its
// recovery point). Like a feed, it reads from this node's log, or else from that of any peer.

import type { EntryRange } from '../../../backup/origin.ts';
import { isKommanderError } from '../../../base/errors.ts';
import type { Entry } from '../../../raft/types.ts';
import { nowMs, retryingMs } from '../../shared/index.ts';
import { type Cursor, nextPage } from '../feed/sources.ts';
import {
  type BackupWork,
  backupCallLimits,
  isPartitionGoneError,
  notCopiedError,
} from './local-copies.ts';
import { isUnapplied, storedEntries } from './stopped-logs.ts';

/** Ends early if no node has the next entry any more. @throws PARTITION_BUSY, and as a feed */
export async function* entriesIn(
  work: BackupWork,
  { partitionId, afterIndex, throughIndex }: EntryRange,
): AsyncGenerator<readonly Entry[], undefined> {
  const { signal } = work;
  // Without a limit, a replica that has missed its removal would wait for ever for an entry that
  // the members have compacted.
  const timeoutMs = retryingMs(work.api);
  const options = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
  const cursor: Cursor = { partitionId, options, outlivesReplica: true, nextIndex: afterIndex + 1, peer: undefined };
  while (cursor.nextIndex <= throughIndex) {
    const reading = isUnapplied(work.api, partitionId, throughIndex)
      ? storedEntries(work, partitionId, cursor.nextIndex)
      : appliedPage(work, cursor);
    const page = await reading.catch((error: unknown) => {
      if (!isKommanderError(error, 'ENTRIES_COMPACTED') && !isPartitionGoneError(error))
        throw error;
    });
    if (page === undefined) return;
    const wanted = page.slice(0, throughIndex + 1 - cursor.nextIndex);
    cursor.nextIndex += wanted.length;
    yield wanted;
  }
}

async function appliedPage(work: BackupWork, cursor: Cursor): Promise<readonly Entry[]> {
  const { deadlineMs } = backupCallLimits(work);
  do {
    const page = await nextPage(work.api, cursor).catch((error: unknown) => {
      if (isKommanderError(error, 'NO_LEADER')) return [];
      throw error;
    });
    if (page.length > 0) return page;
  } while (nowMs(work.api) < deadlineMs);
  throw notCopiedError(cursor.partitionId, `its entry ${cursor.nextIndex} was not applied in time`);
}
