// Decides which requests go ahead of those that a full disk has refused, because they may free the
// space for them: compactions, and the bases (references to the snapshots at which logs begin) that
// allow compactions. What is then stored must be a state from which the node can start.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { descriptorOf, isBorrowed, type RangeState } from '../../shared/index.ts';
import type { Partition } from '../state/partition.ts';
import { firstRangeState } from '../state/ranges.ts';
import type { StorageRequest } from '../state/writer.ts';

/** Divides the queue. Both parts keep its order. */
export function overtakingIn(
  queue: readonly StorageRequest[],
): Partial<Record<'first' | 'later', StorageRequest[]>> {
  // Nothing passes a base of its partition. A compaction may remove entries that only this
  // snapshot replaces.
  const idsWithWaitingBase = new Set<PartitionId>();
  const firstWaitingIndexes = new Map<PartitionId, LogIndex>();
  return Object.groupBy(queue, (request) => {
    const { partitionId, base, entries } = request.write;
    const waitingIndex = firstWaitingIndexes.get(partitionId) ?? Number.POSITIVE_INFINITY;
    if (!idsWithWaitingBase.has(partitionId) && mayOvertake(request, waitingIndex)) return 'first';
    if (base !== undefined) idsWithWaitingBase.add(partitionId);
    firstWaitingIndexes.set(partitionId, Math.min(waitingIndex, entries[0]?.index ?? waitingIndex));
    return 'later';
  });
}

/**
 * Whether a base with this range would follow no split or merge since the durable base. Those rely
 * on the order of the requests of two partitions, and of the partition map.
 */
export function hasDurableRange({ storage }: Partition, range: RangeState): boolean {
  const durable = storage.durableBase?.range ?? firstRangeState;
  const isWhole = ({ sealedFor, isEmptied }: RangeState): boolean =>
    sealedFor === undefined && !isEmptied;
  if (isBorrowed(storage.durableBase) || !isWhole(durable) || !isWhole(range)) return false;
  return durable.version === range.version;
}

/** @param waitingIndex the first entry of this partition that the earlier requests would store */
function mayOvertake({ partition, write }: StorageRequest, waitingIndex: LogIndex): boolean {
  const { base, entries, resetLog, hardState, compactThroughIndex } = write;
  if (entries.length > 0) return false;
  if (base === undefined) return compactThroughIndex !== undefined;
  // Such a base stands only for durable entries, from which a start would compute the same state.
  // The state of the system partition is also in the metadata, which must not be overtaken.
  if (resetLog || hardState !== undefined || partition.id === 0) return false;
  const range = descriptorOf(base.data)?.range ?? firstRangeState;
  return base.index < waitingIndex && hasDurableRange(partition, range);
}
