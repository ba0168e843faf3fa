// The rules of the option `voters`, in a fleet whose machines a platform replaces:
//
// - A partition keeps its number of voters, unless it has more than the option asks for.
// - A voter loses its vote only if it stops, or has been absent or unable to store or apply
//   entries for the stated time, or else for a better spread, and then only while no voter is gone.
// - A member is removed only without a vote, and after the longer stated time.
// - A new node is not ready while a machine that ended before its start has a vote that the node
//   could take.
// - After the faults, the wanted number of members vote, and the others stand by.

import { must } from '../../../base/assert.ts';
import { partitionIdsOf } from '../../../cluster/partition-map.ts';
import { demandOf, lostAfterTimeouts } from '../../../cluster/placement.ts';
import type { RosterMember } from '../../../cluster/roster.ts';
import { replacedElections } from '../../../cluster/standbys.ts';
import { hasContact } from '../../../node/peers/contact.ts';
import { cannotStore } from '../../../node/replica/lag/lagging-replica.ts';
import { isLagging } from '../../../node/replica/state/lag.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ConfState, ReplicaId } from '../../../raft/types.ts';
import { groupVoters, type MachineGroup } from '../records/machine-group.ts';
import { ViolationError } from '../records/violation.ts';
import {
  fleetOf,
  type Host,
  hostOf,
  type NodeProcess,
  openProcesses,
  type World,
} from '../world.ts';

/** Clocks run at different rates, and absences are noted only a few times per election timeout. */
const measuredShare = 0.9;
/** Election timeouts after which no survey that has seen a lost machine alive is still in use. */
const surveyElections = 30;

export function groupOf(world: World): MachineGroup {
  return must(fleetOf(world).group, 'a platform replaces the machines of the run');
}

/** Notes which members are stopping or absent. Called regularly, and before each check. */
export function noteAbsences(world: World): void {
  const { heardAtMs, ableAtMs, mayLoseVote, mayBeRemoved } = groupOf(world);
  const nowMs = world.time.monotonicMs();
  for (const { nodeId } of fleetOf(world).membership?.members ?? []) {
    if (!heardAtMs.has(nodeId) || !isMissed(world, nodeId)) heardAtMs.set(nodeId, nowMs);
    const absentMs = nowMs - (heardAtMs.get(nodeId) ?? nowMs);
    const elections = absentMs / world.settings.electionMs / measuredShare;
    const isStopping = hostOf(world, nodeId).nodeProcess?.layers?.lifecycle.isClosing === true;
    if (isStopping || elections >= replacedElections) mayLoseVote.add(nodeId);
    if (elections >= lostAfterTimeouts) mayBeRemoved.add(nodeId);
    const { nodeProcess } = hostOf(world, nodeId);
    if (!ableAtMs.has(nodeId) || !nodeProcess || !isUnable(nodeProcess))
      ableAtMs.set(nodeId, nowMs);
    const unableMs = nowMs - (ableAtMs.get(nodeId) ?? nowMs);
    const isDue = unableMs >= measuredShare * replacedElections * world.settings.electionMs;
    if (isDue && !openProcesses(world).every(isUnable)) mayLoseVote.add(nodeId);
  }
}

/** Whether the node cannot store entries, or has a replica that does not apply them. */
export function isUnable({ layers }: NodeProcess): boolean {
  if (layers === undefined) return false;
  const { replicas, cluster } = layers;
  const partitions = partitionIdsOf(cluster.map).flatMap((id) => replicas.partitions.get(id) ?? []);
  return cannotStore(replicas) || partitions.some((each) => each.stopError || isLagging(each));
}

/** A new machine may take the name of a removed one. */
export function forgetAbsence(group: MachineGroup, nodeId: NodeId): void {
  for (const known of [group.heardAtMs, group.mayLoseVote, group.mayBeRemoved])
    known.delete(nodeId);
}

/** Whether some node does not hear this one, or gets no answers from it. */
function isMissed(world: World, nodeId: NodeId): boolean {
  return openProcesses(world).some(
    ({ layers }) =>
      layers?.peers.table.has(nodeId) === true &&
      (!hasContact(layers.peers, nodeId) ||
        layers.control.standbys.missedSinceTicks.has(layers.peers.replicaIds.get(nodeId) ?? 0)),
  );
}

/** Compares two configurations that are not joint. @throws ViolationError */
export function checkVoteChange(
  world: World,
  partitionId: PartitionId,
  { before, after }: Readonly<Record<'before' | 'after', ConfState>>,
): void {
  if (before.voters.join() === after.voters.join()) return;
  noteAbsences(world);
  const { mayLoseVote, changedAtMs } = groupOf(world);
  const what = `it went from ${nodesOf(world, before.voters)} to ${nodesOf(world, after.voters)}`;
  if (after.voters.length < Math.min(before.voters.length, groupVoters))
    throw new ViolationError('A partition keeps the wanted number of voters', what, partitionId);
  const nowMs = world.time.monotonicMs();
  // The change was planned after the one before it.
  const knownMs = (changedAtMs.get(partitionId) ?? 0) - surveyElections * world.settings.electionMs;
  changedAtMs.set(partitionId, nowMs);
  if (partitionId !== 0) return;
  const demoted = before.voters.filter((id) => !after.voters.includes(id));
  const mayRearrange =
    (world.ranges?.hasPlacements === true || before.voters.length > groupVoters) &&
    !after.voters.some((id) => hasEndedBefore(world, id, knownMs));
  for (const nodeId of nodesOf(world, demoted)) {
    const isExcused = mayLoseVote.delete(nodeId);
    if (!isExcused && !mayRearrange)
      throw new ViolationError('A voter loses its vote only if it cannot use it', what, 0);
    const { nodeProcess } = hostOf(world, nodeId);
    if (!isExcused) world.coverage.voteRearranged += 1;
    else if (nodeProcess?.layers?.lifecycle.isClosing) world.coverage.voteHandedOver += 1;
    else if (nodeProcess && isUnable(nodeProcess)) world.coverage.voteTakenFromUnable += 1;
    else world.coverage.voteTakenOver += 1;
  }
}

/** Called when a member is first seen to be leaving or removed. @throws ViolationError */
export function checkRemovalDue(world: World, { nodeId, replicaId }: RosterMember): void {
  noteAbsences(world);
  for (const [partitionId, { confState }] of fleetOf(world).configurations) {
    if (confState.voters.includes(replicaId))
      throw new ViolationError('Only a member without a vote is removed', nodeId, partitionId);
  }
  if (!groupOf(world).mayBeRemoved.has(nodeId))
    throw new ViolationError('A member is removed only after a long absence', `${nodeId} is`);
}

/**
 * Called when a new node first says that it is ready.
 *
 * @param start when it was started, and the partitions of that time
 */
export function checkMayBeReady(
  world: World,
  { nodeId, replicaId }: Host,
  start: { readonly atMs: number; readonly partitionIds: readonly PartitionId[] },
): void {
  const votersIn = (partitionId: PartitionId): readonly ReplicaId[] =>
    fleetOf(world).configurations.get(partitionId)?.confState.voters ?? [];
  // If the node has taken the vote of another voter, there may be no standby left for these.
  const unreplaced = votersIn(0).includes(replicaId) ? votersIn(0) : [];
  for (const partitionId of start.partitionIds) {
    const ended = votersIn(partitionId).filter(
      (id) => hasEndedBefore(world, id, start.atMs) && !unreplaced.includes(id),
    );
    if (ended.length === 0) continue;
    world.violation ??= new ViolationError(
      'A new node is not ready while a machine that has ended has a vote',
      `${nodeId} is ready, and ${nodesOf(world, ended)} votes`,
      partitionId,
    );
  }
}

/** What the option has not brought about yet after the faults; undefined if all is at rest. */
export function unsettledGroup(world: World): string | undefined {
  const { membership, configurations } = fleetOf(world);
  if (groupOf(world).isReplacing) return 'a machine is being replaced';
  const members = membership?.members ?? [];
  const map = world.ranges?.map;
  const factors = [...(map?.entries.values() ?? [])].map(({ placement }) =>
    map === undefined ? 0 : demandOf(map.policy, placement).replicationFactor,
  );
  const count = Math.min(members.length, Math.max(groupVoters, ...factors));
  const { voters = [], learners = [] } = configurations.get(0)?.confState ?? {};
  if (voters.length !== count || learners.length !== members.length - count)
    return `the voters are ${nodesOf(world, voters)}, and ${nodesOf(world, learners)} stand by`;
  for (const [partitionId, { confState }] of configurations) {
    const isFollowing =
      confState.voters.every((id) => voters.includes(id)) &&
      confState.voters.length >= Math.min(count, groupVoters);
    if (!isFollowing)
      return `the voters of partition ${partitionId} are ${nodesOf(world, confState.voters)}`;
  }
  return undefined;
}

function hasEndedBefore(world: World, replicaId: ReplicaId, timeMs: number): boolean {
  const host = world.hosts.get(fleetOf(world).owners.get(replicaId) ?? '');
  return host?.isLost === true && host.nodeProcess === undefined && host.endedAtMs <= timeMs;
}

function nodesOf(world: World, replicaIds: readonly ReplicaId[]): NodeId[] {
  return replicaIds.map((id) => fleetOf(world).owners.get(id) ?? `${id}`);
}
