// Frees the disk and memory of replicas that this node no longer needs: the partition has moved to other nodes, or has left
// the map. A replica that was moved away keeps its term, its vote and the end of its log. It may be added again under the
// same id, and a member that is behind may ask for its vote, so it must not look like one that never had anything.

import { must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { unknownPartition } from '../../../cluster/map-commands.ts';
import { changeOf, isRetired } from '../../../cluster/partition-map.ts';
import { lastTerm, termAt } from '../../../raft/log.ts';
import { compactLog, leaveGroup } from '../../../raft/raft.ts';
import { emptyConfState } from '../../../raft/types.ts';
import { earlierMember } from '../../peers/features.ts';
import { failCallersOfRemoved, retirePartition } from '../../replica/failure.ts';
import { observeMassEvent } from '../../replica/mass-events.ts';
import { noteRemoved } from '../../replica/membership/changes.ts';
import { noReplica, partitionMoved } from '../../replica/proposals/errors.ts';
import { isLending } from '../../replica/ranges/loans.ts';
import { dependentTarget } from '../../replica/ranges/merging.ts';
import { emptyMachine } from '../../replica/ranges/range-machine.ts';
import { hearsLeader } from '../../replica/replicas.ts';
import { noteCheckpoint } from '../../replica/snapshots/checkpoints.ts';
import { endSnapshotReceive } from '../../replica/snapshots/receiving.ts';
import { wantSnapshotFrom } from '../../replica/snapshots/snapshots.ts';
import { sweepSnapshots } from '../../replica/snapshots/stored.ts';
import { isApplierBusy } from '../../replica/state/apply.ts';
import type { MissedRemoval } from '../../replica/state/membership.ts';
import { hasReplica, isLogDropped, type Partition } from '../../replica/state/partition.ts';
import { firstRangeState } from '../../replica/state/ranges.ts';
import { enqueueBase } from '../../replica/storage/queue.ts';
import { guard } from '../../replica/turns.ts';
import { nowMs } from '../../shared/context.ts';
import type { RangeState } from '../../shared/formats/snapshot-descriptor.ts';
import { encodeDescriptor } from '../../shared/formats/snapshot-descriptor.ts';
import { refreshMap } from '../map/committing.ts';
import type { Found } from '../members/finding.ts';
import { findMembers } from '../members/finding.ts';
import type { Operation } from '../operation.ts';
import { backgroundOperation, pause, roundTripLimits } from '../operation.ts';
import type { Control } from '../state/context.ts';

/** Replicas whose leaders are asked at a time. */
const doubtedMax = 16;
/** Election timeouts before that. A replica without a leader usually gets one by itself. */
const strayRoundsMin = 2;

const released: RangeState = { ...firstRangeState, isReleased: true };
const releasedData = encodeDescriptor({
  stored: undefined,
  clock: 0,
  machineIndex: 0,
  parts: [],
  range: released,
});

/** Finds the replicas that were removed, whether or not they have heard of it. Called once per election timeout. */
export function releaseStrays(control: Control): void {
  const { doubted } = control.mapWork;
  const due: Partition[] = [];
  // The others sleep, which only members with a leader do, or have no data.
  for (const partition of control.replicas.turns.watched) {
    const { ranging } = partition;
    ranging.strayRounds = isStray(control, partition) ? ranging.strayRounds + 1 : 0;
    if (ranging.strayRounds >= strayRoundsMin && !doubted.has(partition)) due.push(partition);
  }
  due.sort((a, b) => b.ranging.strayRounds - a.ranging.strayRounds);
  for (const partition of due.slice(0, doubtedMax - doubted.size)) void examine(control, partition);
}

/** Whether this node has a replica that leads, or hears from a leader. */
function isLed(control: Control, partition: Partition): boolean {
  return hasReplica(partition) && hearsLeader(control.replicas, partition);
}

function isStray(control: Control, partition: Partition): boolean {
  const { id, raft, ranging } = partition;
  if (isLed(control, partition) || (id !== 0 && !control.cluster.map.entries.has(id))) return false;
  if (ranging.applied.isReleased || partition.stopped !== undefined) return false;
  if (mayRelease(control, partition)) return hasReplica(partition) || raft.log.lastIndex > 0;
  return hasReplica(partition) && earlierMember(control.peers) === undefined;
}

function mayRelease({ cluster: { map } }: Control, { id, machine }: Partition): boolean {
  // Without snapshots, nothing could bring it back.
  if (id === 0 || machine?.snapshot === undefined) return false;
  // Earlier releases could not bring a released replica back. A restored cluster may balance at version 0.
  return map.version > 0 || map.policy.isBalancing === true;
}

/** Never rejects: without an answer, the replica stays and is examined again. */
async function examine(control: Control, partition: Partition): Promise<void> {
  const { log } = partition.raft;
  const end = { lastIndex: log.lastIndex, lastTerm: lastTerm(log) };
  control.mapWork.doubted.add(partition);
  try {
    const operation = {
      control,
      limits: roundTripLimits(backgroundOperation(control)),
      isChanging: false,
    };
    const found = await findRemoval(operation, partition);
    if (found === undefined) return;
    // An unfinished split or merge may count on this replica's state.
    await refreshMap(control, operation.limits);
    if (
      isRetired(control.cluster.map, partition.id) ||
      changeOf(control.cluster.map, partition.id) !== undefined
    )
      return;
    if (isLending(control.replicas, partition) || control.node.state !== 'running') return;
    // If its log has grown, it was added again.
    if (log.lastIndex !== end.lastIndex || lastTerm(log) !== end.lastTerm) return;
    if (!mayRelease(control, partition)) noteMissedRemoval(control, partition, found, end);
    else if (isAtRest(partition))
      guard(control.replicas, partition, () => release(control, partition));
  } catch (error) {
    if (!isKommanderError(error)) control.replicas.loop.stopPartition(partition, error);
  } finally {
    partition.ranging.strayRounds = 0;
    control.mapWork.doubted.delete(partition);
  }
}

/** The members, if this node is not among them, and a quorum of them has stored that. */
async function findRemoval(operation: Operation, partition: Partition): Promise<Found | undefined> {
  // Settling takes an entry, so the first question does without.
  for (let settles = false; ; settles = true) {
    const found = await findMembers(operation, partition, { settles });
    const { voters, learners, isJoint, isSettled } = found;
    if (isJoint || [...voters, ...learners].includes(operation.control.settings.nodeId))
      return undefined;
    if (isSettled) return found;
    if (settles) await pause(operation, partition, 'the members are not settled');
  }
}

/**
 * For a replica that keeps its data. Its core keeps the former members too: if it is added again, it applies the changes that it
 * has missed to those.
 */
function noteMissedRemoval(
  control: Control,
  partition: Partition,
  { voters, learners }: Found,
  end: Omit<MissedRemoval, 'members'>,
): void {
  const members = [...voters, ...learners];
  noteRemoved(partition, { ...end, members });
  const fields = { partitionId: partition.id, members };
  observeMassEvent(control.replicas, { level: 'info', name: 'replica-found-removed', fields });
  dismissCallers(control, partition);
}

/** Those that wait for a leader too: none will turn to this replica. */
function dismissCallers(control: Control, partition: Partition): void {
  failCallersOfRemoved(control.replicas, partition);
  partition.leadership.waits.fail(noReplica(control.replicas, partition));
}

function isAtRest({ raft, applying, snapshots, storage, retention }: Partition): boolean {
  if (isApplierBusy(applying) || applying.units.length > 0 || storage.requests > 0) return false;
  if (snapshots.taking !== undefined || snapshots.receive !== undefined) return false;
  return retention.holds.size === 0 && applying.lastApplied === raft.log.commitIndex;
}

function release(control: Control, partition: Partition): void {
  const { raft } = partition;
  const { lastApplied: index } = partition.applying;
  const term = must(termAt(raft.log, index), 'the log knows the term of an applied entry');
  leaveGroup(raft);
  partition.ranging.applied = released;
  partition.snapshots.latest = undefined;
  // The state machine is emptied when this base is durable.
  const base = { index, term, confState: emptyConfState, data: releasedData };
  enqueueBase(control.replicas, partition, { base, compactThroughIndex: index });
  compactLog(raft, index);
  partition.pages.clear();
  noteCheckpoint(control.replicas, partition, index);
  dismissCallers(control, partition);
}

/** Deletes the partitions that have left the map, step by step. Called at every tick. */
export function dropRetired(control: Control): void {
  for (const partition of control.replicas.ranges.retired) {
    const { storage, applying, snapshots } = partition;
    const isBusy =
      storage.requests > 0 || isApplierBusy(applying) || snapshots.taking !== undefined;
    if (control.replicas.partitions.has(partition.id)) {
      // The source of a merge that is just storing its final state spares its target a transfer.
      if (isBusy && control.cluster.map.mergedIds.includes(partition.id)) continue;
      if (dependentTarget(control.replicas, partition) !== undefined) continue;
      if (isLending(control.replicas, partition)) continue;
      if (isSealAwaited(control, partition)) {
        wantSnapshotFrom(control.replicas, partition, partition.ranging.sinceIndex);
        continue;
      }
      stopRetired(control, partition);
    }
    if (!isLogDropped(partition)) {
      if (!hasSealedBase(partition) || !isLogRead(control, partition)) dropLog(control, partition);
    } else if (!isBusy) {
      control.replicas.ranges.retired.delete(partition);
      void dropState(control, partition);
    }
  }
}

function stopRetired(control: Control, partition: Partition): void {
  const { id } = partition;
  const gone = control.cluster.map.mergedIds.includes(id)
    ? partitionMoved(id)
    : unknownPartition(control.cluster.map, id);
  retirePartition(control.replicas, partition, gone);
  endSnapshotReceive(partition);
  partition.snapshots.latest = undefined;
}

/** Only such a log can be kept for feeds: it needs no other partition at a restart. */
function hasSealedBase({ storage }: Partition): boolean {
  return storage.durableBase?.range?.sealedFor !== undefined;
}

function isSealAwaited(control: Control, partition: Partition): boolean {
  if (partition.ranging.applied.sealedFor === undefined || partition.stopped !== undefined)
    return false;
  return !hasSealedBase(partition) && isLogRead(control, partition);
}

/** Whether feeds may still want the end of a merged partition. */
function isLogRead(control: Control, { retention, feeding }: Partition): boolean {
  return (
    retention.holds.size > 0 || (feeding !== undefined && nowMs(control) < feeding.keptUntilMs)
  );
}

function dropLog(control: Control, partition: Partition): void {
  const { raft } = partition;
  // A store cannot forget a partition, so this base remains of it.
  const base = {
    index: raft.log.lastIndex + 1,
    term: raft.currentTerm,
    confState: emptyConfState,
    data: releasedData,
  };
  enqueueBase(control.replicas, partition, { base, resetLog: true });
}

/** Never rejects. What is left of its snapshots goes at the next start. */
async function dropState(control: Control, partition: Partition): Promise<void> {
  const { snapshots } = partition;
  await snapshots.receiving;
  if (control.node.state !== 'running') return;
  if (snapshots.draft !== undefined) snapshots.names.add(snapshots.draft);
  sweepSnapshots(control.replicas, partition);
  await emptyMachine(control.replicas, partition).catch((error: unknown) => {
    control.observe({
      level: 'error',
      name: 'replica-not-released',
      fields: { partitionId: partition.id, error },
    });
  });
}
