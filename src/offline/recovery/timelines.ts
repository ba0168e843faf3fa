// A recovery from a lost quorum may lose the last writes of a partition. A message between
// partitions may then be kept on one side only: its sending or its receipt. The side that is kept
// has the timestamp of the other side's entry. So to find such messages, this file tells from a
// timestamp whether a partition has kept that entry.
//
// A `Prospect` says what the recovery keeps of one partition. Its unconfirmed entries are those at
// the end of its log that are kept, but not known to be committed.

import { must } from '../../base/assert.ts';
import { payloadTimestamp } from '../../node/shared/formats/payload.ts';
import {
  isWrite,
  sessionEntryIn,
  visitCommands,
} from '../../node/shared/formats/session-entries.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Contents } from './contents.ts';
import { keptEntries } from './message-steps.ts';
import type { Prospect } from './prospects.ts';

/** What is kept of a partition that may have lost writes. */
export interface Timeline {
  /** All writes up to this time are kept. */
  committedAt: Timestamp;
  /**
   * The times of the unconfirmed writes that are kept. They are listed one by one, because a
   * deposed leader may have made them later than writes that are lost.
   */
  readonly unconfirmed: Set<Timestamp>;
}

/** Whether a partition with keys may have lost writes. */
export function mayHaveLostWrites({ range, outcome }: Prospect): boolean {
  return range !== undefined && outcome !== 'complete';
}

/** The timelines of the partitions that may have lost writes. */
export async function timelinesOf(
  contents: Contents,
  prospects: readonly Prospect[],
): Promise<Map<PartitionId, Timeline>> {
  const uncertain = new Map(
    prospects.filter(mayHaveLostWrites).map((each) => [each.partitionId, each]),
  );
  // The logs of these partitions, and of the sources of their merges (`sealedFor` is the target).
  const logs = contents.logs.filter((log) => uncertain.has(log.sealedFor ?? log.partitionId));
  const timelines = new Map<PartitionId, Timeline>();
  for (const { partitionId, parts } of logs) {
    const committedAt = parts[0]?.replica.descriptor?.clock ?? 0;
    timelines.set(partitionId, { committedAt, unconfirmed: new Set() });
  }
  const timelineOf = (id: PartitionId): Timeline => must(timelines.get(id), 'its log is read');
  for await (const { log, entries } of keptEntries(contents, logs)) {
    const timeline = timelineOf(log.partitionId);
    // These entries have the new cluster's indexes, in which the last kept entry is at `gapEnd`.
    const commitIndex = contents.gapEnd - (uncertain.get(log.partitionId)?.unconfirmedCount ?? 0);
    for (const entry of entries.filter(isWrite)) {
      if (entry.index <= commitIndex) timeline.committedAt = payloadTimestamp(entry);
      else {
        timeline.unconfirmed.add(payloadTimestamp(entry));
        visitCommands(entry, sessionEntryIn(entry), (_index, at) => timeline.unconfirmed.add(at));
      }
    }
  }
  // The target of a merge has all writes of its source, which may be later than its own.
  for (const { partitionId, sealedFor } of logs) {
    if (sealedFor === undefined) continue;
    const target = timelineOf(sealedFor);
    target.committedAt = Math.max(target.committedAt, timelineOf(partitionId).committedAt);
  }
  return new Map([...timelines].filter(([partitionId]) => uncertain.has(partitionId)));
}

export function isLost(timeline: Timeline | undefined, timestamp: Timestamp): boolean {
  if (timeline === undefined) return false;
  return timestamp > timeline.committedAt && !timeline.unconfirmed.has(timestamp);
}
