// Makes random membership changes in a simulated cluster, and decides which disks may be lost
// permanently: every partition must keep a quorum of intact disks in every configuration that it
// has or may get.

import { isKommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { MembershipChange } from '../../../ports/calls.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isMajority, quorumSize } from '../../../raft/quorum.ts';
import type { ConfState, LogIndex } from '../../../raft/types.ts';
import { oneOf } from '../plan/options.ts';
import { ViolationError } from '../records/violation.ts';
import {
  callNode,
  checkIsKommanderError,
  type Host,
  leaderOf,
  type NodeProcess,
  openProcesses,
  raftOf,
  type World,
} from '../world.ts';

/** The fewest voters that are asked for: a single voter loses its quorum with one crash. */
export const votersMin = 2;

/**
 * Asks for a random change of the members, unless the new voters would lack a majority of intact
 * disks.
 *
 * The result is compared with the members that were drawn here. The leader is simply asked for the
 * differences. But any other node forwards the request, which may then arrive after another change.
 * So such a node is told the role of every node. At the leader too, a request may wait in the queue
 * until another change has ended. If changes overlap, only the nodes that it names are compared.
 */
export function changeMembers(
  world: World,
  random: Random,
  partitionId: PartitionId,
  leader: NodeProcess,
): void {
  const raft = raftOf(leader, partitionId);
  if (raft === undefined) return;
  const { nodeIds } = world.settings;
  const voters = namesOf(world, raft.confState.voters);
  const learners = namesOf(world, raft.confState.learners);
  const wanted = drawMembers(random, nodeIds, { voters, learners });
  const lost = lostHosts(world);
  const lostCount = wanted.voters.filter((nodeId) => lost.has(nodeId)).length;
  if (wanted.voters.length < votersMin) return;
  if (!isMajority(wanted.voters.length - lostCount, wanted.voters)) return;
  const minimalChanges = differences(nodeIds, { voters, learners }, wanted);
  if (minimalChanges.length === 0) return;
  const calledProcess = random.below(2) === 0 ? leader : oneOf(random, openProcesses(world));
  const isLeader = calledProcess === leader;
  const changes = isLeader ? minimalChanges : changesToReach(nodeIds, wanted);
  world.wantedVoters.push({ partitionId, voters: wanted.voters });
  const promotes = changes.some(
    ({ kind, nodeId }) => kind === 'addVoter' && learners.includes(nodeId),
  );
  const removesLeader = !wanted.voters.includes(leader.host.nodeId);
  world.log.record(
    'change-members',
    { nodeId: calledProcess.host.nodeId, partitionId },
    { ...wanted },
  );
  const { confIndex } = raft;
  const followsAnother =
    world.memberChanges.busyCount > 0 || raft.pendingConfChangeIndex > raft.log.appliedIndex;
  const requestCount = world.wantedVoters.length;
  callForChange(world, calledProcess, (node) =>
    node.changeMembership(partitionId, changes, { forward: !isLeader }).then(
      (result) => {
        if (promotes) world.coverage.learnerPromoted += 1;
        if (removesLeader) world.coverage.leaderRemoved += 1;
        if (!isLeader) world.coverage.changeForwarded += 1;
        const overlaps = followsAnother || world.wantedVoters.length > requestCount;
        const compared = overlaps ? changes.map(({ nodeId }) => nodeId) : nodeIds;
        checkChanged(world, partitionId, { wanted, result, compared });
        if (random.below(2) === 0)
          world.crashAndIsolate(nodesToDisturb(nodeIds, voters, wanted.voters));
      },
      (error: unknown) =>
        checkNotChanged(world, error, { partitionId, wanted, asked: calledProcess, confIndex }),
    ),
  );
}

function callForChange(
  world: World,
  nodeProcess: NodeProcess,
  call: (node: KommanderNode) => Promise<unknown>,
): void {
  const { promise: answered, resolve } = Promise.withResolvers<void>();
  world.memberChanges.busyCount += 1;
  callNode(world, nodeProcess, (node) => call(node).finally(resolve));
  void Promise.race([answered, nodeProcess.end]).then(() => world.memberChanges.busyCount--);
}

/** Asks the leader for these voters and no learners. */
export function changeVoters(
  world: World,
  partitionId: PartitionId,
  voters: readonly NodeId[],
): void {
  const leader = leaderOf(world, partitionId);
  if (leader === undefined) return;
  const changes = changesToReach(world.settings.nodeIds, { voters, learners: [] });
  world.wantedVoters.push({ partitionId, voters });
  callForChange(world, leader, (node) => node.changeMembership(partitionId, changes));
}

/**
 * The nodes that lose power after a change, and restart cut off from the rest: all except a bare
 * majority of the new voters. They often include a majority of the former voters.
 */
function nodesToDisturb(
  nodeIds: readonly NodeId[],
  former: readonly NodeId[],
  voters: readonly NodeId[],
): readonly NodeId[] {
  const newcomersFirst = [...voters].sort(
    (a, b) => Number(former.includes(a)) - Number(former.includes(b)),
  );
  const majority = newcomersFirst.slice(0, quorumSize(voters.length));
  return nodeIds.filter((nodeId) => !majority.includes(nodeId));
}

/** Checks that a successful change has led to the members that were asked for. */
function checkChanged(
  world: World,
  partitionId: PartitionId,
  change: {
    readonly wanted: Members;
    readonly result: Members;
    readonly compared: readonly NodeId[];
  },
): void {
  const { wanted, result, compared } = change;
  if (differences(compared, result, wanted).length === 0) return;
  if (isReadmitting(world)) return;
  world.violation ??= new ViolationError(
    'A change of the members that was answered has made the members that were asked for',
    `asked for ${textOf(wanted)}, got ${textOf(result)}`,
    partitionId,
  );
}

/** A membership change that was reported as not started must have changed nothing. */
function checkNotChanged(
  world: World,
  error: unknown,
  change: {
    readonly partitionId: PartitionId;
    readonly wanted: Members;
    readonly asked: NodeProcess;
    /**
     * The index of the leader's configuration at the call. A lagging node may have had the wanted
     * members earlier.
     */
    readonly confIndex: LogIndex;
  },
): void {
  const { partitionId, wanted, asked: calledProcess, confIndex } = change;
  if (!isKommanderError(error)) return checkIsKommanderError(world, error);
  const raft = raftOf(calledProcess, partitionId);
  if (error.mayHaveCommitted || calledProcess.clock.isDead || raft === undefined) return;
  if (raft.confIndex <= confIndex) return;
  const { voters, votersOutgoing, learners } = raft.confState;
  const now = { voters: namesOf(world, voters), learners: namesOf(world, learners) };
  const isWanted = votersOutgoing.length === 0 && textOf(now) === textOf(wanted);
  // Somebody else may have asked for the same.
  const askedCount = world.wantedVoters.filter(
    (other) => other.partitionId === partitionId && other.voters.join() === wanted.voters.join(),
  ).length;
  if (!isWanted || askedCount > 1 || isReadmitting(world)) return;
  world.violation ??= new ViolationError(
    'A membership change that was reported as not started has changed nothing',
    `${error.code}, and the members are ${textOf(now)}`,
    partitionId,
  );
}

/**
 * While a node that has lost its disk is readmitted, leaders change members by themselves, which
 * may alter the result.
 */
function isReadmitting(world: World): boolean {
  return [...world.hosts.values()].some(({ expectedLoss }) => expectedLoss === 'readmission');
}

function textOf({ voters, learners }: Members): string {
  return `voters ${voters.join(' ')}, learners ${learners.join(' ') || 'none'}`;
}

interface Members {
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
}

function drawMembers(random: Random, nodeIds: readonly NodeId[], now: Members): Members {
  const voters = new Set(now.voters);
  const learners = new Set(now.learners);
  const isMember = (nodeId: NodeId): boolean => voters.has(nodeId) || learners.has(nodeId);
  // Mostly one node changes. Several changes need a joint configuration.
  const count = oneOf(random, [1, 1, 2, 3]);
  for (let i = 0; i < count; i++) {
    const nodeId = oneOf(random, nodeIds);
    const wasMember = isMember(nodeId);
    voters.delete(nodeId);
    learners.delete(nodeId);
    const role = oneOf(random, wasMember ? ['voter', 'learner', 'none'] : ['voter', 'learner']);
    if (role === 'voter') voters.add(nodeId);
    if (role === 'learner') learners.add(nodeId);
  }
  return { voters: [...voters].sort(), learners: [...learners].sort() };
}

/** One change per node that gives it its role in `members`, whatever its present role. */
function changesToReach(nodeIds: readonly NodeId[], members: Members): MembershipChange[] {
  return nodeIds.map((nodeId) => {
    if (members.voters.includes(nodeId)) return { kind: 'addVoter', nodeId };
    return { kind: members.learners.includes(nodeId) ? 'addLearner' : 'remove', nodeId };
  });
}

function differences(
  nodeIds: readonly NodeId[],
  now: Members,
  wanted: Members,
): MembershipChange[] {
  const present = changesToReach(nodeIds, now);
  return changesToReach(nodeIds, wanted).filter(({ kind }, at) => kind !== present[at]?.kind);
}

/** Whether every possible configuration of every partition keeps a quorum without this host. */
export function keepsQuorumsWithout(world: World, host: Host): boolean {
  const lost = lostHosts(world);
  lost.add(host.nodeId);
  // In a run whose partitions change, any `votersMin` nodes may become the voters of a partition.
  const fewest = world.ranges?.votersMin;
  if (fewest !== undefined && fewest - lost.size < quorumSize(fewest)) return false;
  return possibleVoters(world).every((voters) => {
    const intactCount = voters.filter((nodeId) => !lost.has(nodeId)).length;
    return isMajority(intactCount, voters);
  });
}

export function isAnythingLost(world: World): boolean {
  return lostHosts(world).size > 0;
}

/** Nodes that have lost their data. */
function lostHosts(world: World): Set<NodeId> {
  const lost = new Set<NodeId>();
  for (const { nodeId, isLost, expectedLoss, disk } of world.hosts.values()) {
    if (isLost || expectedLoss !== undefined || disk.rotten().length > 0) lost.add(nodeId);
  }
  return lost;
}

/** The voters of every configuration that a replica has now, or that was asked for in this run. */
function possibleVoters(world: World): (readonly NodeId[])[] {
  const voterSets: (readonly NodeId[])[] = [world.settings.nodeIds];
  for (const { layers } of openProcesses(world)) {
    for (const { raft } of layers?.replicas.partitions.values() ?? []) {
      voterSets.push(...halvesOf(raft.confState).map((half) => namesOf(world, half)));
    }
  }
  for (const { voters } of world.wantedVoters) voterSets.push(voters);
  return voterSets;
}

function halvesOf({ voters, votersOutgoing }: ConfState): (readonly number[])[] {
  return [voters, votersOutgoing].filter((half) => half.length > 0);
}

function namesOf(world: World, replicas: readonly number[]): NodeId[] {
  // A readmitted node may appear with both its replica ids.
  const names = replicas.map((replica) => world.safety.nodeIdOf(replica) ?? String(replica));
  return [...new Set(names)].sort();
}
