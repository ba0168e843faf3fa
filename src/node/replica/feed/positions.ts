// Maps the index at which a feed's consumer resumes to an index of the stored log. The two differ
// after a restore or recovery, which leaves a gap in the indexes. It also refuses an index from a
// history that this cluster does not continue (`shared/formats/gaps.ts`).

import { KommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { storedIndex } from '../../shared/index.ts';
import type { Partition } from '../state/partition.ts';

/**
 * A feed may begin at an index that the log has not reached yet. In a cluster with gaps, a feed
 * that begins further ahead than this is from another cluster.
 */
export const aheadEntriesMax = 4_294_967_296;

/** A node may have dropped a merged partition that its peers still serve. */
type Log = Pick<Partition, 'gaps'> & { readonly raft: Partition['raft'] | undefined };

/**
 * The stored index at which to resume for `fromIndex`; undefined if the entry before it was lost.
 */
export function storedFrom({ gaps, raft }: Log, fromIndex: LogIndex): LogIndex | undefined {
  // A consumer may have this index from `status`, which shows stored indexes.
  if (fromIndex > 1 && fromIndex - 1 === raft?.log.compactedIndex) return fromIndex;
  const before = storedIndex(gaps, fromIndex - 1);
  return before === undefined ? undefined : before + 1;
}

/** Whether a stored index is far beyond what this node knows of the log. */
export function isFarAhead({ gaps, raft }: Log, index: LogIndex): boolean {
  const lastIndex = Math.max(raft?.log.lastIndex ?? 0, gaps.at(-1)?.throughIndex ?? 0);
  return index > lastIndex + aheadEntriesMax;
}

/**
 * The error has no `firstIndex`: what the consumer has built is wrong, so the consumer must not
 * just continue at a later entry.
 */
export function otherHistory(partitionId: PartitionId, fromIndex: LogIndex): KommanderError {
  return new KommanderError(
    `index ${fromIndex} of partition ${partitionId} follows entries that were lost when this cluster was restored or recovered. Discard what was built from them, read the state, then continue from there`,
    { code: 'ENTRIES_COMPACTED', details: { partitionId, fromIndex } },
  );
}
