// The checks after every step of a simulated run. A step is one callback of the virtual clock, such
// as a timer or the delivery of a frame. The checks cover the replicas of every process in which
// something has happened (`world.activeProcesses`), and find processes and replicas that have
// failed without a reason.
//
// `layers` is the inside of a running node, and a `watch` the state of a replica at the last check.
// `world.ranges` exists in runs whose partitions split and merge, and `world.fleet` in runs whose
// nodes join and leave. `world.coverage` counts the situations that the run has reached.

import { isKommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import { hasLeft } from '../../../node/control/gossip/roster.ts';
import { lacksMachine } from '../../../node/replica/index.ts';
import { checkNodeInvariants, checkReplicaInvariants } from '../../../node/replica/invariants.ts';
import type { Replicas } from '../../../node/replica/state/context.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import { lastTerm, termAt } from '../../../raft/log.ts';
import { quorumIndex } from '../../../raft/quorum.ts';
import type { RaftState } from '../../../raft/state.ts';
import { Role } from '../../../raft/types.ts';
import { checkFleetNode } from '../checks/fleet.ts';
import { checkNamedLogs } from '../checks/named-logs.ts';
import { noteStage } from '../checks/range-stages.ts';
import { checkMaps, checkSourceKept, checkSplitKept } from '../checks/ranges.ts';
import { checkSessionTable, noteSessionWrite } from '../checks/sessions.ts';
import { checkSleep } from '../checks/sleep.ts';
import { noteLogOnly } from '../processes/log-listeners.ts';
import {
  afterMachineFailure,
  isInjectedCorruption,
  loseCorruptedHost,
  loseHost,
  noteRemoved,
  replaceFailed,
} from '../processes/node-processes.ts';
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
import {
  announceFaultPoint,
  type NodeProcess,
  openProcesses,
  raftOf,
  type World,
} from '../world.ts';

/** @throws ViolationError */
export function checkAfterStep(world: World): void {
  world.stepCount += 1;
  if (world.violation !== undefined) throw world.violation;
  if (world.activeProcesses.size === 0) return;
  for (const nodeProcess of world.activeProcesses)
    if (!nodeProcess.clock.isDead) checkProcess(world, nodeProcess);
  world.activeProcesses.clear();
}

function checkProcess(world: World, nodeProcess: NodeProcess): void {
  const { layers } = nodeProcess;
  if (layers === undefined) return;
  if (world.ranges !== undefined) checkMaps(world, nodeProcess);
  if (world.namedLogs !== undefined) checkNamedLogs(world, world.namedLogs, nodeProcess);
  if (world.fleet !== undefined) checkFleetNode(world, nodeProcess.host, layers);
  if (
    layers.node.failure?.code === 'NODE_REMOVED' ||
    (layers.node.state === 'closed' && hasLeft(layers.control))
  ) {
    noteRemoved(world, nodeProcess);
    return;
  }
  if (layers.node.state === 'failed') {
    replaceFailed(world, nodeProcess);
    return;
  }
  if (layers.node.state === 'refused') {
    noteRefused(world, nodeProcess);
    return;
  }
  const isOpen = layers.node.state !== 'closed';
  if (isOpen) checkNode(nodeProcess, layers.replicas);
  for (const partition of layers.replicas.partitions.values()) {
    const { id, raft, stopError } = partition;
    if (partition.retention.holds.size > 0) checkHolds(nodeProcess, partition);
    noteLogOnly(world, nodeProcess, partition);
    if (world.ranges !== undefined) {
      noteStage(world, nodeProcess, partition);
      checkSourceKept(world, nodeProcess, partition);
      checkSplitKept(world, nodeProcess, partition);
    }
    // The partitions of `stateMachine` do not run on nodes that have only named machines.
    if (stopError?.code === 'UNKNOWN_PARTITION' && world.ranges?.names?.hasStateMachine === false)
      continue;
    // The model that has given the option `savedIndex` judges this, and restarts the node.
    if (stopError?.code === 'ENTRIES_COMPACTED') continue;
    if (stopError && world.fleet?.group?.injectedStops.has(stopError)) continue;
    if (stopError && world.activeModel?.dropsMachines && lacksMachine(layers.replicas, id))
      continue;
    if (stopError !== undefined) {
      noteStopped(world, nodeProcess, id, stopError);
      return;
    }
    if (isOpen) checkNode(nodeProcess, layers.replicas, partition);
    checkSessionTable(world, nodeProcess, partition);
    noteSessionWrite(world, nodeProcess, partition);
    checkSleep(world, nodeProcess, partition);
    let watch = nodeProcess.watches.get(id);
    if (watch === undefined) {
      watch = newReplicaWatch(nodeProcess.host.nodeId, nodeProcess.number, raft);
      nodeProcess.watches.set(id, watch);
    }
    if (raft.reads.leaderTicks !== watch.leaderTicks) checkStandstill(id, watch, raft);
    const wasLeader = watch.role === Role.leader && watch.term === raft.currentTerm;
    if (wasLeader && raft.pendingConfChangeIndex > watch.lastIndex)
      announceFaultPoint(world, 'changeAppended', id, nodeProcess);
    const isChanged = checkReplica(world.safety, id, watch, raft);
    if (isChanged) watch.isInheriting = isInheriting(raft);
    if (raft.role === Role.leader && (isChanged || watch.isInheriting)) {
      noteLeaderStates(world, nodeProcess, partition, { watch, wasLeader });
    }
  }
}

/** Checks the invariants of one replica, or without a partition those of the node. */
function checkNode({ host }: NodeProcess, replicas: Replicas, partition?: Partition): void {
  try {
    if (partition === undefined) checkNodeInvariants(replicas);
    else checkReplicaInvariants(replicas, partition);
  } catch (error) {
    const what = `${host.nodeId}: ${messageOf(error)}`;
    throw new ViolationError('The invariants of a node hold', what, partition?.id, error);
  }
}

/** Whether a leader has committed no entry of its term yet. */
function isInheriting({ role, log, currentTerm }: RaftState): boolean {
  return role === Role.leader && termAt(log, log.commitIndex) !== currentTerm;
}

/**
 * A caller of `retain` gets a hold, which protects entries from compaction. The only exception is a
 * replica that was so far behind that it has installed the leader's snapshot.
 */
function checkHolds(
  { host, restoredIndexes }: NodeProcess,
  { id, raft, retention }: Partition,
): void {
  const { compactedIndex } = raft.log;
  if (compactedIndex === restoredIndexes.get(id)) return;
  for (const { owner, fromIndex } of retention.holds) {
    if (fromIndex > compactedIndex) continue;
    throw new ViolationError(
      'Holds: nothing at or above the lowest hold of a partition is compacted',
      `${host.nodeId} has compacted up to ${compactedIndex}, and "${owner}" holds from ${fromIndex}`,
      id,
    );
  }
}

/** A replica stops only for a reason that the run has given it. */
function noteStopped(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: number,
  stopped: Error,
): void {
  const cause = stopped.cause;
  if (cause instanceof ViolationError) throw cause;
  const isDamage =
    isKommanderError(cause, 'WAL_CORRUPT') && nodeProcess.host.expectedLoss === 'damaged';
  if (isDamage) {
    world.coverage.damageFound += 1;
    loseHost(world, nodeProcess.host);
    return;
  }
  if (isInjectedCorruption(nodeProcess.host, cause)) {
    loseCorruptedHost(world, nodeProcess.host);
    return;
  }
  const isExpected =
    nodeProcess.failedMachines.has(partitionId) || tryOrderSkip(world, nodeProcess, stopped);
  if (isKommanderError(stopped, 'APPLY_FAILED') && isExpected) {
    afterMachineFailure(world, nodeProcess.host);
    return;
  }
  throw new ViolationError(
    'A replica stops only when its disk or its state machine fails',
    `${nodeProcess.host.nodeId}: ${stopped.message}\n${cause instanceof Error ? cause.stack : ''}`,
    partitionId,
    stopped,
  );
}

/**
 * Counts a leader's notable states, and announces its fault points (`FaultPoint`) to the faults
 * that wait for them.
 */
function noteLeaderStates(
  world: World,
  nodeProcess: NodeProcess,
  { id: partitionId, raft }: Partition,
  { watch, wasLeader }: { readonly watch: ReplicaWatch; readonly wasLeader: boolean },
): void {
  const { coverage } = world;
  const { log, progress, currentTerm } = raft;
  const quorumMatchIndex = quorumIndex(raft.confState, (id) => progress.get(id)?.matchIndex ?? 0);
  const isFromEarlierTerm = (termAt(log, quorumMatchIndex) ?? currentTerm) < currentTerm;
  // Figure 8 of the Raft paper: entries of an earlier term have reached a quorum, but can still be
  // overwritten.
  if (isFromEarlierTerm && quorumMatchIndex > watch.inheritedIndex) {
    watch.inheritedIndex = quorumMatchIndex;
    coverage.oldTermOnQuorum += 1;
    announceFaultPoint(world, 'fragile', partitionId, nodeProcess);
  }
  if (wasLeader) return;
  announceFaultPoint(world, 'elected', partitionId, nodeProcess);
  const record = partitionRecord(world.safety, partitionId);
  for (const other of openProcesses(world)) {
    if (other === nodeProcess) continue;
    const otherRaft = raftOf(other, partitionId);
    if (otherRaft === undefined) continue;
    if (otherRaft.role === Role.leader && otherRaft.currentTerm < currentTerm)
      coverage.staleLeader += 1;
    const hasOlderLastTerm = lastTerm(otherRaft.log) < lastTerm(log);
    const isLonger = otherRaft.log.lastIndex >= log.lastIndex;
    if (isLonger && hasOlderLastTerm && otherRaft.log.lastIndex > record.highestCommit) {
      coverage.electedAgainstDivergence += 1;
    }
  }
}
