// Decides how many applied entries stay in memory. Entries that nobody needs are dropped early,
// because the garbage collector copies whatever survives.

import { trimLog } from '../../../raft/raft.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import type { Partition } from '../state/partition.ts';

/**
 * Applied entries that a node keeps in memory, over all partitions, to serve followers without disk
 * reads.
 */
const nodeCachedEntriesMax = 262_144;
/**
 * Payload bytes of these entries. A partition above its share drops them as soon as they are
 * applied.
 */
const nodeCachedBytesMax = 268_435_456;
/** Entries that are kept although nobody needs them now: a new leader may have to send them. */
const spareEntries = 16;
/** Limits of one partition's share. */
const cachedEntries = { min: 128, max: 4_096 } as const;
const cachedBytes = { min: 16_384, max: 4_194_304 } as const;
/**
 * Payload bytes kept in memory for a slow state machine. Above this, entries are read from the
 * store again.
 */
const unappliedBytesMax = 33_554_432;

/**
 * Drops applied entries from memory. Slow followers are then served from the store.
 * @param partitionCount of the node
 */
export function trimCache(partition: Partition, partitionCount: number): void {
  const { log } = partition.raft;
  if (log.tailBytes > unappliedBytesMax) {
    // The state machine is far behind. Its entries are read from the store again when it gets to
    // them.
    trimLog(partition.raft, log.stableIndex);
    return;
  }
  if (log.tail.length < 2 * spareEntries && log.tailBytes < cachedBytes.min) return;
  const entries = shareOf(nodeCachedEntriesMax, partitionCount, cachedEntries);
  const bytes = shareOf(nodeCachedBytesMax, partitionCount, cachedBytes);
  if (log.tailBytes >= bytes) return trimLog(partition.raft, log.appliedIndex);
  const throughIndex = Math.max(log.appliedIndex - entries, lastUnneeded(partition));
  // Each drop moves the rest of the array, so drop many entries at a time.
  if (throughIndex - log.tailFirstIndex >= log.tail.length / 5)
    trimLog(partition.raft, throughIndex);
}

/** The index up to which no follower and no feed (reader of the log) will ask for an entry. */
function lastUnneeded({ raft, feedState }: Partition): LogIndex {
  if (feedState !== undefined) return 0;
  let index = raft.log.appliedIndex - spareEntries;
  if (raft.role === Role.leader)
    for (const { matchIndex } of raft.progress.values()) index = Math.min(index, matchIndex);
  return index;
}

function shareOf(
  all: number,
  partitionCount: number,
  { min, max }: { readonly min: number; readonly max: number },
): number {
  return Math.min(max, Math.max(min, Math.floor(all / partitionCount)));
}
