// The safety rules for a simulated cluster whose nodes join, leave and move (a "fleet"). After
// every step, the state of a node is compared with `Fleet`, the simulator's record of all that it
// has seen so far. The roster is the cluster's list of nodes, which partition 0 commits in numbered
// versions. A configuration is the set of voters and learners of one partition. The rules:
//
// - All nodes form one cluster, and rosters of one version are equal.
// - A replica id belongs to one node and one disk forever.
// - A node is removed only if the simulated administrator has asked for that, and only once it
//   votes in no partition.
// - A node gets a vote only as a learner that has stored the log up to its own addition.
//
// `world.coverage` only counts the situations that a run has reached.

import { isDeepStrictEqual } from 'node:util';
import { partOf } from '../../../base/parts.ts';
import { isRetired } from '../../../cluster/partition-map.ts';
import { isRemoved, memberNamed, type Roster, type RosterMember } from '../../../cluster/roster.ts';
import type { Layers } from '../../../node/layers.ts';
import { ownReplicaId } from '../../../node/peers/members.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint, membersOf, votersOf } from '../../../raft/membership.ts';
import { quorumSize } from '../../../raft/quorum.ts';
import { storedCommitIndex } from '../records/durable-view.ts';
import { type Fleet, setWish } from '../records/fleet.ts';
import { ViolationError } from '../records/violation.ts';
import { fleetOf, type Host, type World } from '../world.ts';
import { checkRemovalDue, checkVoteChange, forgetAbsence } from './standbys.ts';
import { checkVoterCount, noteSilence, noteWishes } from './voter-count.ts';

/** @throws ViolationError */
export function checkFleetNode(world: World, host: Host, layers: Layers): void {
  // `genesis` holds the bootstrap record; until it is complete, the node has no cluster.
  if (!layers.cluster.genesis.isComplete) return;
  const fleet = fleetOf(world);
  if (fleet.recordHash === undefined) {
    fleet.recordHash = layers.cluster.genesis.recordHash;
    if (layers.cluster.genesis.record.version > 0) world.coverage.founded += 1;
  }
  if (fleet.recordHash !== layers.cluster.genesis.recordHash)
    throw new ViolationError('The nodes form one cluster', `${host.nodeId} has another one`);
  checkDisk(fleet, host, layers);
  for (const partitionId of fleet.configurations.keys()) {
    if (isPartitionRetired(world, partitionId)) fleet.configurations.delete(partitionId);
  }
  for (const roster of [layers.control.system.state, layers.cluster.roster]) {
    if (!partOf(world, newCheckedRosters).has(roster)) checkRoster(world, host, roster);
  }
  // A node that falls silent while it joins may lose its votes, which is then no violation.
  noteSilence(world, layers);
  for (const partition of layers.replicas.partitions.values()) checkConfiguration(world, partition);
}

function isPartitionRetired({ ranges, namedLogs }: World, partitionId: PartitionId): boolean {
  const map = ranges?.map ?? namedLogs?.map;
  return map !== undefined && isRetired(map, partitionId);
}

/** Rosters are immutable, so each roster is compared only once. */
const newCheckedRosters = (): WeakSet<Roster> => new WeakSet();

const idRule = 'A replica id is never used again';

function checkDisk({ disks }: Fleet, host: Host, layers: Layers): void {
  host.replicaId = ownReplicaId(layers.peers);
  const known = disks.get(host.replicaId);
  if (known === undefined) disks.set(host.replicaId, host.durableView);
  else if (known !== host.durableView)
    throw new ViolationError(idRule, `${host.nodeId} is ${host.replicaId}, as another disk was`);
}

function checkRoster(world: World, host: Host, roster: Roster): void {
  const fleet = fleetOf(world);
  const { version, members, removedIdMax } = roster;
  partOf(world, newCheckedRosters).add(roster);
  const known = fleet.membershipByVersion.get(version) ?? roster;
  fleet.membershipByVersion.set(version, known);
  // Readmissions change a roster of version 0 without raising its version.
  if (
    version > 0 &&
    !isDeepStrictEqual([known.members, known.removedIdMax], [members, removedIdMax])
  )
    throw new ViolationError(
      'Rosters of one version are equal',
      `${host.nodeId} has another version ${version}`,
    );
  for (const { nodeId, replicaId } of members) {
    const owner = fleet.owners.get(replicaId) ?? nodeId;
    if (owner !== nodeId)
      throw new ViolationError(idRule, `${owner} and ${nodeId} got ${replicaId}`);
    fleet.owners.set(replicaId, nodeId);
  }
  if (fleet.membership === undefined || version > fleet.membership.version)
    followRoster(world, roster);
}

/**
 * Records a newer roster, and checks each removal. `wantedRoles` has what the simulated
 * administrator wants for each member.
 */
function followRoster(world: World, roster: Roster): void {
  const fleet = fleetOf(world);
  for (const member of fleet.membership?.members ?? []) {
    const { nodeId, replicaId, endpoint } = member;
    const isGoing =
      isRemoved(roster, replicaId) || memberNamed(roster, nodeId)?.phase === 'leaving';
    if (fleet.group !== undefined && isGoing && member.phase !== 'leaving')
      checkRemovalDue(world, member);
    if (!isRemoved(roster, replicaId)) {
      if (memberNamed(roster, nodeId)?.endpoint !== endpoint) world.coverage.moveCommitted += 1;
      continue;
    }
    if (fleet.group !== undefined) forgetAbsence(fleet.group, nodeId);
    else if (fleet.wantedRoles.get(nodeId)?.mayBeRemoved !== true)
      throw new ViolationError('A node is removed only on request', `${nodeId} was removed`);
    checkVoteRemovalDurable(fleet, member);
    fleet.wantedRoles.delete(nodeId);
    if (world.hosts.get(nodeId)?.nodeProcess === undefined) world.coverage.removedWhileDown += 1;
  }
  for (const member of roster.members) {
    if (!fleet.wantedRoles.has(member.nodeId)) noteAdmitted(world, member);
  }
  fleet.membership = roster;
  world.log.record(
    'roster',
    {},
    { version: roster.version, members: roster.members.map(memberText).join(', ') },
  );
  checkNoRemovedVoter(fleet);
}

function memberText({ nodeId, replicaId, phase, endpoint }: RosterMember): string {
  return `${nodeId} ${replicaId} ${phase} ${endpoint}`;
}

const joinedAs = {
  voter: 'joinedAsVoter',
  learner: 'joinedAsLearner',
  none: 'joinedAsNone',
} as const;

function noteAdmitted(world: World, { nodeId }: RosterMember): void {
  const fleet = fleetOf(world);
  // How the node was told to enter: as an initial member, or by joining with a role.
  const entrance = fleet.joinMethods.get(nodeId);
  const role = entrance === 'learner' || entrance === 'none' ? entrance : 'voter';
  setWish(fleet, nodeId, { role, order: undefined });
  if (fleet.membership === undefined) return;
  world.coverage[joinedAs[role]] += 1;
  if (entrance === 'founder') world.coverage.founderJoined += 1;
  if ([...fleet.owners.values()].filter((owner) => owner === nodeId).length > 1)
    world.coverage.nameJoinedAgain += 1;
  for (const partitionId of fleet.configurations.keys())
    world.formerMembers.add(`${partitionId} ${nodeId}`);
}

/** Records a partition's configuration if it is the newest so far, and checks the change. */
function checkConfiguration(world: World, { id: partitionId, raft, stopError }: Partition): void {
  const fleet = fleetOf(world);
  const { confIndex: index, confState } = raft;
  const former = fleet.configurations.get(partitionId);
  if (former !== undefined && index <= former.index) return;
  if (confState.voters.length === 0 || isPartitionRetired(world, partitionId)) return;
  // Without the option `stateMachine`, the first partitions never run, and so need nobody's vote.
  if (world.ranges?.names?.hasStateMachine === false && stopError?.code === 'UNKNOWN_PARTITION')
    return;
  const addedAt = new Map(membersOf(confState).map((id) => [id, former?.addedAt.get(id) ?? index]));
  const votedUntil = new Map(former?.votedUntil);
  for (const id of former === undefined ? [] : votersOf(former.confState))
    votedUntil.set(id, index);
  // The latest configuration that is not joint.
  const lastNonJoint = isJoint(confState) ? (former?.lastNonJoint ?? confState) : confState;
  // A partition may lose voters only for a reason, such as a request. `noteWishes` records the
  // reasons that `checkVoterCount` accepts.
  noteWishes(world);
  fleet.configurations.set(partitionId, { index, confState, lastNonJoint, addedAt, votedUntil });
  const checkChange = fleet.group === undefined ? checkVoterCount : checkVoteChange;
  if (former !== undefined)
    checkChange(world, partitionId, { before: former.lastNonJoint, after: lastNonJoint });
  checkNoRemovedVoter(fleet);
  for (const id of confState.voters) {
    if (former === undefined || former.confState.voters.includes(id)) continue;
    world.coverage.learnerPromoted += 1;
    const storedIndex = fleet.disks.get(id)?.partitions.get(partitionId)?.lastIndex ?? 0;
    if (storedIndex >= (former.addedAt.get(id) ?? Infinity)) continue;
    throw new ViolationError(
      'A node gets a vote only as a learner that has stored the log up to its own addition',
      `${fleet.owners.get(id)} (${id}) was added at ${addedAt.get(id)}, votes from ${index} on, and has stored ${storedIndex}`,
      partitionId,
    );
  }
}

const droppedRule = 'No partition needs the vote of a node that the roster has dropped';

/**
 * Called when the roster drops a member. After a power failure, voters know only the commit index
 * on their disks, and could fall back to a configuration that needs this member. So a quorum of
 * each partition must have stored that the change which took its vote is committed.
 */
function checkVoteRemovalDurable(
  { configurations, disks }: Fleet,
  { nodeId, replicaId }: RosterMember,
): void {
  for (const [partitionId, { confState, votedUntil }] of configurations) {
    const index = votedUntil.get(replicaId) ?? 0;
    const voters =
      confState.votersOutgoing.length > 0 ? confState.votersOutgoing : confState.voters;
    const informedVoters = voters.filter(
      (id) => storedCommitIndex(disks.get(id), partitionId) >= index,
    );
    if (informedVoters.length >= quorumSize(voters.length)) continue;
    const what = `${informedVoters.length} of ${voters.length} voters have stored that ${nodeId} lost its vote at ${index}`;
    throw new ViolationError(droppedRule, what, partitionId);
  }
}

function checkNoRemovedVoter({ membership, configurations, owners }: Fleet): void {
  for (const [partitionId, { confState }] of configurations) {
    const removedVoter = votersOf(confState).find(
      (id) => membership !== undefined && isRemoved(membership, id),
    );
    if (removedVoter === undefined) continue;
    throw new ViolationError(
      droppedRule,
      `${owners.get(removedVoter)} (${removedVoter}) is one at version ${membership?.version}`,
      partitionId,
    );
  }
}

/** Checks a node's claim that it was removed. */
export function checkRemoved(world: World, { nodeId, replicaId, durableView }: Host): void {
  const { membership, disks } = fleetOf(world);
  // A data directory that never took part has no replica id, so it is judged by its node's name.
  const isReallyRemoved =
    membership !== undefined &&
    (disks.get(replicaId) === durableView
      ? isRemoved(membership, replicaId)
      : memberNamed(membership, nodeId) === undefined);
  if (!isReallyRemoved)
    world.violation ??= new ViolationError(
      'Only a removed node stops as removed',
      `${nodeId} is a member`,
    );
}

/** Called for every frame that a node sends. @throws ViolationError */
export function checkMaySend({ nodeId, nodeProcess }: Host): void {
  if (nodeProcess?.isRemoved !== true) return;
  throw new ViolationError('A removed node that has stopped sends nothing', `${nodeId} does`);
}
