// The checks after every step of a simulated run. They cover the replicas of every process in which
// something happened, and find processes and replicas that have failed without a reason.

import { isKommanderError } from '../../../base/errors.ts';
import { hasLeft } from '../../../node/control/gossip/roster.ts';
import { checkNodeInvariants, checkReplicaInvariants } from '../../../node/replica/invariants.ts';
import type { Replicas } from '../../../node/replica/state/context.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import { lastTerm, termAt } from '../../../raft/log.ts';
import { quorumIndex } from '../../../raft/quorum.ts';
import type { RaftState } from '../../../raft/state.ts';
import { Role } from '../../../raft/types.ts';
import { checkFleetNode } from '../checks/fleet.ts';
import { checkLedger } from '../checks/ledger.ts';
import { noteStage } from '../checks/range-stages.ts';
import { checkMaps, checkSourceKept, checkSplitKept } from '../checks/ranges.ts';
import { checkSleep } from '../checks/sleep.ts';
import {
  afterMachineFailure,
  isRot,
  loseSeat,
  noteRemoved,
  noteRotten,
  replaceFailed,
} from '../processes/lives.ts';
import { noteLogOnly } from '../processes/machines.ts';
import { noteRefused } from '../processes/operator.ts';
import { tryOrderSkip } from '../processes/skip-operator.ts';
import {
  checkReplica,
  newReplicaWatch,
  partitionRecord,
  type ReplicaWatch,
} from '../records/safety.ts';
import { checkStandstill } from '../records/standstill.ts';
import { ViolationError } from '../records/violation.ts';
import { type Life, openLives, raftOf, tellMoment, type World } from '../world.ts';

/** @throws ViolationError */
export function checkTouched(world: World): void {
  world.stepCount += 1;
  if (world.violation !== undefined) throw world.violation;
  if (world.touched.size === 0) return;
  for (const life of world.touched) if (!life.clock.isDead) checkLife(world, life);
  world.touched.clear();
}

function checkLife(world: World, life: Life): void {
  const { host } = life;
  if (host === undefined) return;
  if (world.ranges !== undefined) checkMaps(world, life);
  if (world.fleet !== undefined) checkFleetNode(world, life.seat, host);
  if (
    host.node.failure?.code === 'NODE_REMOVED' ||
    (host.node.state === 'closed' && hasLeft(host.control))
  ) {
    noteRemoved(world, life);
    return;
  }
  if (host.node.state === 'failed') {
    replaceFailed(world, life);
    return;
  }
  if (host.node.state === 'refused') {
    noteRefused(world, life);
    return;
  }
  const isOpen = host.node.state !== 'closed';
  if (isOpen) checkNode(life, host.replicas);
  for (const partition of host.replicas.partitions.values()) {
    const { id, raft, stopped } = partition;
    if (partition.retention.holds.size > 0) checkHolds(life, partition);
    noteLogOnly(world, life, partition);
    if (world.ranges !== undefined) {
      noteStage(world, life, partition);
      checkSourceKept(world, life, partition);
      checkSplitKept(world, life, partition);
    }
    // The partitions of `stateMachine` do not run on nodes that have only named machines.
    if (stopped?.code === 'UNKNOWN_PARTITION' && world.ranges?.names?.hasStateMachine === false)
      continue;
    if (stopped !== undefined) {
      noteStopped(world, life, id, stopped);
      return;
    }
    if (isOpen) checkNode(life, host.replicas, partition);
    checkLedger(world, life, partition);
    checkSleep(world, life, partition);
    let watch = life.watches.get(id);
    if (watch === undefined) {
      watch = newReplicaWatch(life.seat.nodeId, life.number, raft);
      life.watches.set(id, watch);
    }
    if (raft.reads.leaderTicks !== watch.leaderTicks) checkStandstill(id, watch, raft);
    const wasLeader = watch.role === Role.leader && watch.term === raft.currentTerm;
    const isChanged = checkReplica(world.safety, id, watch, raft);
    if (isChanged) watch.isInheriting = isInheriting(raft);
    if (raft.role === Role.leader && (isChanged || watch.isInheriting)) {
      noteLeaderStates(world, life, partition, { watch, wasLeader });
    }
  }
}

/** Checks the invariants of one replica, or without a partition those of the node. */
function checkNode({ seat }: Life, replicas: Replicas, partition?: Partition): void {
  try {
    if (partition === undefined) checkNodeInvariants(replicas);
    else checkReplicaInvariants(replicas, partition);
  } catch (error) {
    const what = `${seat.nodeId}: ${error instanceof Error ? error.message : String(error)}`;
    throw new ViolationError('The invariants of a node hold', what, partition?.id, error);
  }
}

/** Whether a leader has committed no entry of its term yet. */
function isInheriting({ role, log, currentTerm }: RaftState): boolean {
  return role === Role.leader && termAt(log, log.commitIndex) !== currentTerm;
}

/** Only a leader's snapshot may remove held entries, on a replica that was too far behind. */
function checkHolds({ seat, restoredIndexes }: Life, { id, raft, retention }: Partition): void {
  const { compactedIndex } = raft.log;
  if (compactedIndex === restoredIndexes.get(id)) return;
  for (const { owner, fromIndex } of retention.holds) {
    if (fromIndex > compactedIndex) continue;
    throw new ViolationError(
      'Holds: nothing at or above the lowest hold of a partition is compacted',
      `${seat.nodeId} has compacted up to ${compactedIndex}, and "${owner}" holds from ${fromIndex}`,
      id,
    );
  }
}

/** A replica stops only for a reason that the run has given it. */
function noteStopped(world: World, life: Life, partitionId: number, stopped: Error): void {
  const cause = stopped.cause;
  if (cause instanceof ViolationError) throw cause;
  const isDamage = isKommanderError(cause, 'WAL_CORRUPT') && life.seat.expected === 'damaged';
  if (isDamage) {
    world.coverage.damageFound += 1;
    loseSeat(world, life.seat);
    return;
  }
  if (isRot(life.seat, cause)) {
    noteRotten(world, life.seat);
    return;
  }
  const isExpected = life.failedMachines.has(partitionId) || tryOrderSkip(world, life, stopped);
  if (isKommanderError(stopped, 'APPLY_FAILED') && isExpected) {
    afterMachineFailure(world, life.seat);
    return;
  }
  throw new ViolationError(
    'A replica stops only when its disk or its state machine fails',
    `${life.seat.nodeId}: ${stopped.message}\n${cause instanceof Error ? cause.stack : ''}`,
    partitionId,
    stopped,
  );
}

/** Counts a leader's notable states, and announces its moments to the faults that wait for them. */
function noteLeaderStates(
  world: World,
  life: Life,
  { id: partitionId, raft }: Partition,
  { watch, wasLeader }: { readonly watch: ReplicaWatch; readonly wasLeader: boolean },
): void {
  const { coverage } = world;
  const { log, progress, currentTerm } = raft;
  const onQuorum = quorumIndex(raft.confState, (id) => progress.get(id)?.matchIndex ?? 0);
  const isInherited = (termAt(log, onQuorum) ?? currentTerm) < currentTerm;
  if (isInherited && onQuorum > watch.inheritedIndex) {
    watch.inheritedIndex = onQuorum;
    coverage.oldTermOnQuorum += 1;
    tellMoment(world, 'fragile', partitionId, life);
  }
  if (wasLeader) return;
  tellMoment(world, 'elected', partitionId, life);
  const record = partitionRecord(world.safety, partitionId);
  for (const other of openLives(world)) {
    if (other === life) continue;
    const theirs = raftOf(other, partitionId);
    if (theirs === undefined) continue;
    if (theirs.role === Role.leader && theirs.currentTerm < currentTerm) coverage.staleLeader += 1;
    const isOther = lastTerm(theirs.log) < lastTerm(log);
    const isLonger = theirs.log.lastIndex >= log.lastIndex;
    if (isLonger && isOther && theirs.log.lastIndex > record.highestCommit) {
      coverage.electedAgainstDivergence += 1;
    }
  }
}
