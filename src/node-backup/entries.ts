// Reads, for a backup, the committed entries between a partition's copy and the backup's cut (its
// recovery point). Like a feed, it reads from this node's log, or else from that of any peer.

import type { EntryRange } from '../backup/origin.ts';
import { isKommanderError } from '../base/errors.ts';
import {
  type BackupWork,
  backupCallLimits,
  type Cursor,
  isPartitionGoneError,
  nextPage,
  notCopiedError,
} from '../node/api/index.ts';
import { nowMs, retryingMs } from '../node/shared/index.ts';
import { type Entry, type LogIndex, payloadBytesOf } from '../raft/types.ts';
import { isUnapplied, storedEntries } from './stopped-logs.ts';

/** Ends early if no node has the next entry any more. @throws PARTITION_BUSY, and as a feed */
export async function* entriesIn(
  work: BackupWork,
  range: EntryRange,
): AsyncGenerator<readonly Entry[], undefined> {
  const { partitionId, afterIndex, throughIndex } = range;
  const { signal } = work;
  // Without a limit, a replica that has missed its removal would wait for ever for an entry that
  // the members have compacted.
  const timeoutMs = retryingMs(work.api);
  const options = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
  const cursor: Cursor = {
    partitionId,
    options,
    outlivesReplica: true,
    nextIndex: afterIndex + 1,
    peer: undefined,
  };
  const earlyPages: EarlyPage[] = [];
  while (cursor.nextIndex <= throughIndex) {
    const { nextIndex } = cursor;
    const isEarlyNext = (earlyPages[0]?.fromIndex ?? Infinity) <= nextIndex;
    const page = await (isEarlyNext
      ? earlyPages.shift()?.entries
      : pageAt(work, cursor, throughIndex));
    if (page === undefined) return;
    const wanted = page.filter(({ index }) => index >= nextIndex && index <= throughIndex);
    if (wanted.length === 0) continue;
    cursor.nextIndex += wanted.length;
    // A page of one entry may be very large, so no others are held beside it.
    if (cursor.peer !== undefined && page.length > 1)
      fetchEarly(work, cursor, { earlyPages, page, range });
    yield wanted;
  }
}

/** One page per round trip would be less than a distant partition can commit. */
const earlyPagesMax = 8;

/** A page that was requested before it was needed. It is empty if that has failed. */
interface EarlyPage {
  readonly fromIndex: LogIndex;
  readonly entries: Promise<readonly Entry[]>;
}

/**
 * Requests the pages after the cursor. Where they begin is estimated from the last page, with some
 * overlap. The caller fetches what is missing between them, and so also meets any lasting error.
 */
function fetchEarly(
  work: BackupWork,
  cursor: Cursor,
  given: { earlyPages: EarlyPage[]; page: readonly Entry[]; range: EntryRange },
): void {
  const { earlyPages, page, range } = given;
  const { needed, throughIndex } = range;
  const step = Math.ceil(0.9 * page.length);
  const fittingCount = (needed?.roomBytes() ?? Infinity) / Math.max(1, payloadBytesOf(page));
  // The last page has yet to take its part of the room.
  while (earlyPages.length < Math.min(earlyPagesMax, fittingCount - 1)) {
    const last = earlyPages.at(-1);
    const fromIndex = Math.max(cursor.nextIndex, last === undefined ? 0 : last.fromIndex + step);
    if (fromIndex > (needed?.index ?? throughIndex)) return;
    const entries = nextPage(work.api, { ...cursor, nextIndex: fromIndex }).catch(() => []);
    earlyPages.push({ fromIndex, entries });
  }
}

/** Undefined if no node has the entry at the cursor any more. */
function pageAt(
  work: BackupWork,
  cursor: Cursor,
  throughIndex: LogIndex,
): Promise<readonly Entry[] | undefined> {
  const reading = isUnapplied(work.api, cursor.partitionId, throughIndex)
    ? storedEntries(work, cursor.partitionId, cursor.nextIndex)
    : appliedPage(work, cursor);
  return reading.catch((error: unknown) => {
    if (!isKommanderError(error, 'ENTRIES_COMPACTED') && !isPartitionGoneError(error)) throw error;
    return undefined;
  });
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
