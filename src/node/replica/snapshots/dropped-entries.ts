// Knows how new the entries can be that a replica's log no longer has. A feed from `'end'` learns
// the end only after its call, and must not pass over an entry that was written meanwhile.

import type { Timestamp } from '../../../ports/clock.ts';
import type { Entry, LogIndex, Snapshot } from '../../../raft/types.ts';
import {
  descriptorOf,
  hasPayload,
  isSessionEntry,
  isSystemType,
  originalIndex,
  payloadTimestamp,
} from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { markAt } from './log-marks.ts';

export function noteNewestApplied({ retention }: Partition, entries: readonly Entry[]): void {
  const newest = entries.findLast(mayReachFeed);
  if (newest !== undefined) retention.appliedTimestamp = payloadTimestamp(newest);
}

function mayReachFeed(entry: Entry): boolean {
  return hasPayload(entry) && (!isSystemType(entry) || isSessionEntry(entry));
}

/** Called at a compaction. The marks of a named log are more exact than the newest entry. */
export function noteEntriesDropped({ retention, namedLog }: Partition): void {
  if (namedLog === undefined)
    retention.droppedTimestamp = Math.max(retention.droppedTimestamp, retention.appliedTimestamp);
}

/** Called for a split's target, which has had no entries before its first snapshot. */
export function noteSplitIndex({ retention }: Partition, index: LogIndex): void {
  retention.splitIndex = index;
}

/** Called when a snapshot has replaced the log. */
export function noteEntriesSkipped(
  { time }: Replicas,
  { retention }: Partition,
  { index, data }: Snapshot,
): void {
  if (index !== retention.splitIndex)
    retention.droppedTimestamp = descriptorOf(data)?.clock ?? time.hybridClock.now();
}

/** Not below the timestamp of any entry before `firstIndex`, which is the first that is kept. */
export function timestampBefore(partition: Partition, firstIndex: LogIndex): Timestamp {
  const { retention, namedLog, gaps } = partition;
  const mark = namedLog && markAt(namedLog.marks, originalIndex(gaps, firstIndex - 1));
  return Math.max(retention.droppedTimestamp, mark?.timestamp ?? 0);
}
