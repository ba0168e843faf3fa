// Frees the disk and memory of replicas that this node no longer needs. There are two cases:
//
// - The partition has moved to other nodes (`emptyReplica`). The replica keeps its term, its vote
//   and the index and term at which its log ends. It may be added again under the same id, and a
//   member that is behind may ask for its vote, so it must not look like a new replica.
// - The partition has left the map, by a merge or a removal, and is called retired (`dropRetired`).
//   In a merge, the source is first sealed (frozen by a log entry), and then the target takes its
//   state. So the source must stay while the target may still need that state.
//
// A base is the index and state at which a stored log begins. A log is dropped by storing a base
// that has no state (`emptiedData`).

import { assert, must } from '../../../base/assert.ts';
import { unknownPartition } from '../../../cluster/map-commands.ts';
import { changeOf, isRetired } from '../../../cluster/partition-map.ts';
import { termAt } from '../../../raft/log.ts';
import { compactLog, leaveGroup } from '../../../raft/raft.ts';
import { emptyConfState } from '../../../raft/types.ts';
import type { RangeState } from '../../shared/index.ts';
import { encodeDescriptor, nowMs } from '../../shared/index.ts';
import { failCallersOfRemoved, retirePartition } from '../failure.ts';
import { missingVersionOf } from '../machine-failed.ts';
import { hasRawStore } from '../machine-store/uncertain-store.ts';
import { noReplica } from '../proposals/errors.ts';
import { isNeededBySplit, partitionMoved } from '../range-versions.ts';
import { noteCheckpoint } from '../snapshots/checkpoints.ts';
import { emptyMachine } from '../snapshots/range-machine.ts';
import { endSnapshotReceive } from '../snapshots/receiving.ts';
import { dropHolds } from '../snapshots/retention.ts';
import { trackWork, wantSnapshotFrom } from '../snapshots/snapshots.ts';
import { adoptSnapshot, forgetLatestSnapshot, sweepSnapshots } from '../snapshots/stored.ts';
import { isApplierBusy } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { isLogDropped, type Partition } from '../state/partition.ts';
import { firstRangeState } from '../state/ranges.ts';
import { continuousBackupOwner } from '../state/snapshots.ts';
import { enqueueBase } from '../storage/queue.ts';
import { dependentTarget } from './merge.ts';

const emptiedRange: RangeState = { ...firstRangeState, isEmptied: true };

const emptiedData = encodeDescriptor({
  stored: undefined,
  clock: 0,
  machineIndex: 0,
  parts: [],
  range: emptiedRange,
});

/**
 * Fails the callers of a removed replica. That includes those who wait for a leader: no leader will
 * contact this replica again.
 */
export function dismissCallers(replicas: Replicas, partition: Partition): void {
  failCallersOfRemoved(replicas, partition);
  partition.leadership.waits.fail(noReplica(replicas, partition));
}

/** Whether the replica has no unfinished applying, storing or snapshot, and no retention hold. */
export function isAtRest({ raft, applyState, snapshots, storage, retention }: Partition): boolean {
  if (isApplierBusy(applyState) || applyState.units.length > 0 || storage.requests > 0)
    return false;
  if (snapshots.pendingSnapshot !== undefined || snapshots.receive !== undefined) return false;
  const isHeld = [...retention.holds].some(({ owner }) => owner !== continuousBackupOwner);
  return !isHeld && applyState.lastApplied === raft.log.commitIndex;
}

/**
 * Leaves nothing of a removed replica but its term, its vote and the end of its log. The replica
 * must be at rest.
 */
export function emptyReplica(replicas: Replicas, partition: Partition): void {
  const { id, raft } = partition;
  assert(id !== 0, 'every node keeps the system partition');
  assert(isAtRest(partition), 'nothing uses a replica that is emptied');
  assert(
    changeOf(replicas.cluster.map, id) === undefined && !isNeededBySplit(replicas, partition),
    'no split or merge needs a replica that is emptied',
  );
  const { lastApplied: index } = partition.applyState;
  const term = must(termAt(raft.log, index), 'the log knows the term of an applied entry');
  leaveGroup(raft);
  partition.keyRange.applied = emptiedRange;
  forgetLatestSnapshot(partition);
  dropHolds(replicas, partition);
  // The state machine is emptied when this base (the new start of the log) is durable.
  const base = { index, term, confState: emptyConfState, data: emptiedData };
  enqueueBase(replicas, partition, { base, compactThroughIndex: index });
  compactLog(raft, index);
  partition.pages.clear();
  noteCheckpoint(replicas, partition, index);
  dismissCallers(replicas, partition);
}

/**
 * Deletes the partitions that have left the map, in three stages: stops the replica once no split
 * or merge needs it, drops its log unless feeds (readers of the log) still want it, and then drops
 * its state. Called at every tick.
 */
export function dropRetired(replicas: Replicas): void {
  for (const partition of replicas.ranges.retiredPartitions) {
    const { storage, applyState, snapshots } = partition;
    const isBusy =
      storage.requests > 0 || isApplierBusy(applyState) || snapshots.pendingSnapshot !== undefined;
    if (replicas.partitions.has(partition.id)) {
      // The source of a merge may finish storing its final state, which saves the target a snapshot
      // transfer.
      if (isBusy && replicas.cluster.map.mergedIds.includes(partition.id)) continue;
      // The replica has stopped because this node lacks the code of its version. Only a node with
      // that code can tell whether another partition needs this state.
      if (missingVersionOf(partition.stopError) !== undefined) continue;
      // The target of a merge or split may need this replica until it has stored its own state.
      if (dependentTarget(replicas, partition) !== undefined) continue;
      if (isNeededBySplit(replicas, partition)) continue;
      if (needsFinalSnapshot(replicas, partition)) {
        wantSnapshotFrom(replicas, partition, partition.keyRange.sinceIndex);
        continue;
      }
      stopRetired(replicas, partition);
    }
    if (!isLogDropped(partition)) {
      if (!hasSealedBase(partition) || !isLogWantedByFeeds(replicas, partition))
        dropLog(replicas, partition);
    } else if (!isBusy) {
      replicas.ranges.retiredPartitions.delete(partition);
      trackWork(replicas, dropState(replicas, partition));
    }
  }
}

/**
 * Called at the start. The program may delete the stores of the partitions that have left the map,
 * so none of them may be read. If the final state of a merge's source is not in a snapshot yet, the
 * target gets the merged state from its leader.
 */
export function stopRetiredStores(replicas: Replicas): void {
  for (const partition of replicas.ranges.retiredPartitions)
    if (hasRawStore(partition) && !hasSealedBase(partition)) stopRetired(replicas, partition);
}

function stopRetired(replicas: Replicas, partition: Partition): void {
  const { id } = partition;
  const goneError = replicas.cluster.map.mergedIds.includes(id)
    ? partitionMoved(id)
    : unknownPartition(replicas.cluster.map, id);
  retirePartition(replicas, partition, goneError);
  endSnapshotReceive(partition);
  forgetLatestSnapshot(partition);
}

/**
 * Whether the log's base is a snapshot of the final state of a merge's source. Only such a log can
 * be kept for feeds, because it needs no other partition at a restart.
 */
function hasSealedBase({ storage }: Partition): boolean {
  return storage.durableBase?.range?.sealedFor !== undefined;
}

function needsFinalSnapshot(replicas: Replicas, partition: Partition): boolean {
  if (partition.keyRange.applied.sealedFor === undefined || partition.stopError !== undefined)
    return false;
  return !hasSealedBase(partition) && isLogWantedByFeeds(replicas, partition);
}

/** Whether feeds may still want the end of a merged partition. */
function isLogWantedByFeeds(replicas: Replicas, { retention, feedState }: Partition): boolean {
  return (
    retention.holds.size > 0 || (feedState !== undefined && nowMs(replicas) < feedState.keptUntilMs)
  );
}

function dropLog(replicas: Replicas, partition: Partition): void {
  const { id, raft } = partition;
  assert(isRetired(replicas.cluster.map, id), 'only the log of a retired partition is dropped');
  assert(!replicas.partitions.has(id), 'a replica stops before its log is dropped');
  // A store cannot forget a partition, so an empty base remains.
  const base = {
    index: raft.log.lastIndex + 1,
    term: raft.currentTerm,
    confState: emptyConfState,
    data: emptiedData,
  };
  enqueueBase(replicas, partition, { base, resetLog: true });
}

/** Never rejects. Snapshots that are left over are removed at the next start. */
async function dropState(replicas: Replicas, partition: Partition): Promise<void> {
  const { snapshots } = partition;
  await snapshots.pendingReceive;
  if (replicas.node.state !== 'running') return;
  // Register a partly received snapshot, so that the sweep deletes it too.
  if (snapshots.draftName !== undefined) adoptSnapshot(partition, snapshots.draftName);
  sweepSnapshots(replicas, partition);
  await emptyMachine(replicas, partition).catch((error: unknown) => {
    replicas.observe({
      level: 'error',
      name: 'replica-not-released',
      fields: { partitionId: partition.id, error },
    });
  });
}

/** Finds the partitions that have left the map, for `dropRetired`. */
export function noteRetired(replicas: Replicas): void {
  for (const partition of replicas.partitions.values()) {
    if (isRetired(replicas.cluster.map, partition.id))
      replicas.ranges.retiredPartitions.add(partition);
  }
}
