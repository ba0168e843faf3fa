// The snapshot of a partition without a state machine. It has no state, and only tells its receiver
// where the log begins, so that the receiver then gets every entry that the leader still has. It
// has the session table of the base, which is ahead of those entries, and is not changed by them.

import { must } from '../../../base/assert.ts';
import { termAt } from '../../../raft/log.ts';
import { EntryKind, type LogIndex, type Snapshot } from '../../../raft/types.ts';
import {
  descriptorOf,
  encodeDescriptor,
  isNodeStopped,
  originalIndex,
} from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import type { Replicas } from '../state/context.ts';
import { type Partition, snapshotOf } from '../state/partition.ts';
import { membersAt } from './earlier-members.ts';

const searchedPageBytes = 1_048_576;

/** Undefined until the members at the start of the log are known. */
export function logStartSnapshot(replicas: Replicas, partition: Partition): Snapshot | undefined {
  const { raft, retention, snapshots, gaps } = partition;
  const { compactedIndex } = raft.log;
  if (retention.membersKnownIndex > compactedIndex && retention.membersSearch !== 'done') {
    if (retention.membersSearch === undefined) void searchForChanges(replicas, partition);
    return undefined;
  }
  // A leader's own snapshot may not be restored yet.
  if (snapshots.latest === undefined || snapshots.latest.index < compactedIndex) return undefined;
  const index = Math.max(compactedIndex, retention.membersKnownIndex);
  const term = must(termAt(raft.log, index), 'the log reaches its base');
  const base = descriptorOf(snapshots.latest.data);
  const data =
    base?.stored &&
    encodeDescriptor({
      stored: base.stored,
      parts: base.parts,
      clock: base.clock,
      machineIndex: originalIndex(gaps, index),
    });
  return snapshotOf({ index, term, confState: membersAt(partition, index), data });
}

/**
 * For a log whose earlier members were not recorded. They are known back to its last change of the
 * members, which this finds. Never rejects.
 */
async function searchForChanges(replicas: Replicas, partition: Partition): Promise<void> {
  const { id: partitionId, raft, retention, gaps } = partition;
  retention.membersSearch = 'running';
  try {
    retention.membersKnownIndex = await lastChangeIndex(replicas, partition);
  } catch (error) {
    if (!isNodeStopped(replicas)) stopPartition(replicas, partition, error);
  }
  retention.membersSearch = 'done';
  if (retention.membersKnownIndex <= raft.log.compactedIndex) return;
  const throughIndex = originalIndex(gaps, retention.membersKnownIndex);
  const reason =
    'the members have changed among the kept entries, and the earlier ones were not recorded; new members get only the entries after throughIndex, so read the others before you replace this node';
  const fields = { partitionId, throughIndex, reason };
  replicas.observe({ level: 'warn', name: 'entries-not-sent', fields });
}

/** The last change up to `membersKnownIndex`; 0 if the log has none. @throws WAL_CORRUPT */
async function lastChangeIndex({ wal }: Replicas, partition: Partition): Promise<LogIndex> {
  const { id: partitionId, raft, retention } = partition;
  const endIndex = retention.membersKnownIndex + 1;
  let changeIndex = 0;
  for (let fromIndex = raft.log.compactedIndex + 1; fromIndex < endIndex;) {
    const range = { partitionId, fromIndex, endIndex, bytesMax: searchedPageBytes };
    const entries = await wal.read(range).catch((error: unknown) => {
      if (range.fromIndex > raft.log.compactedIndex) throw error;
      return [];
    });
    changeIndex =
      entries.findLast(({ kind }) => kind === EntryKind.confChange)?.index ?? changeIndex;
    fromIndex = Math.max(fromIndex + entries.length, raft.log.compactedIndex + 1);
  }
  return changeIndex;
}
