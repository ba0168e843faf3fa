// Reads the committed entries that lead from a copy to a cut, as a feed does: from this node's log,
// or else from that of any peer.

import type { PartitionId } from '../../../ports/wal.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import { nowMs } from '../../shared/index.ts';
import { type Cursor, nextPage } from '../feed/sources.ts';
import { type BackupWork, notCopied, stepLimits } from './local-copies.ts';

/** Stored indexes. */
export interface EntryRange {
  readonly partitionId: PartitionId;
  readonly afterIndex: LogIndex;
  readonly throughIndex: LogIndex;
}

/** @throws ENTRIES_COMPACTED, PARTITION_BUSY, NO_LEADER, and as a feed */
export async function* entriesIn(
  work: BackupWork,
  { partitionId, afterIndex, throughIndex }: EntryRange,
): AsyncGenerator<readonly Entry[], undefined> {
  const { services, signal } = work;
  const options = signal === undefined ? {} : { signal };
  const cursor: Cursor = { partitionId, options, nextIndex: afterIndex + 1, peer: undefined };
  while (cursor.nextIndex <= throughIndex) {
    const { deadlineMs } = stepLimits(work);
    let page = await nextPage(services, cursor);
    while (page.length === 0) {
      if (nowMs(services) >= deadlineMs)
        throw notCopied(partitionId, `its entry ${cursor.nextIndex} was not applied in time`);
      page = await nextPage(services, cursor);
    }
    const wanted = page.slice(0, throughIndex + 1 - cursor.nextIndex);
    cursor.nextIndex += wanted.length;
    yield wanted;
  }
}
