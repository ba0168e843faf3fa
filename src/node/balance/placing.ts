// Places replicas for a caller on any node: those of a new partition, and those that replace the replicas of a node that
// goes. This does not need the balancer, so it also works while that is paused.

import { partitionBusy, partitionRefused } from '../../cluster/map-commands.ts';
import { type FirstReplicas, isEverywhere, type Placement } from '../../cluster/partition-map.ts';
import {
  addTo,
  bestVoters,
  canElect,
  demandOf,
  hasReachableMajority,
  mayVote,
  type Nodes,
  type PlacedNode,
  placedRoles,
  roleIn,
  shouldLearn,
} from '../../cluster/placement.ts';
import { memberCountMax, memberNamed } from '../../cluster/roster.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { badArgument } from '../bad-argument.ts';
import { type Host, nodesOf, partitionOf } from '../host.ts';
import { type Call, type Found, findMembers } from '../membership/leader-calls.ts';
import { changePartitions, type Goal } from '../membership/partition-steps.ts';
import { areLabels, labelsRule } from '../options.ts';
import { takesCalls } from '../peer-calls/calling.ts';
import type { PlacementOptions } from './api.ts';
import { policyOf } from './policy.ts';
import { collectReports, placedNodes } from './reports.ts';

/** @throws INVALID_ARGUMENT */
export function checkedPlacement({ replicationFactor, labels = [] }: PlacementOptions): Placement {
  if (!areLabels(labels)) throw badArgument('labels', `expected ${labelsRule}`);
  return { replicationFactor: checkedFactor(replicationFactor), labels: labels.toSorted() };
}

/** @throws INVALID_ARGUMENT */
export function checkedFactor(factor: number | undefined): number | undefined {
  if (factor === undefined || (Number.isInteger(factor) && factor >= 0 && factor <= memberCountMax))
    return factor;
  throw badArgument(
    'replicationFactor',
    `${String(factor)}; expected 1 to ${memberCountMax}, or 0 for all nodes`,
  );
}

async function findNodes(call: Call): Promise<Nodes> {
  const { host, limits } = call;
  const system = await findMembers(call, partitionOf(host, 0));
  const reports = await collectReports(host, limits, false);
  const votes = new Map([...reports].map(([nodeId, { voteCount }]) => [nodeId, voteCount]));
  return { nodes: placedNodes(host, reports, system), votes };
}

/** The nodes of the cluster. @throws PARTITION_REFUSED the labels would cost the partition voters, or its leader; NO_LEADER */
export async function nodesFor(
  call: Call,
  partitionId: PartitionId,
  placement: Placement,
): Promise<Nodes> {
  const found = await findNodes(call);
  const demand = demandOf(policyOf(call.host), placement);
  const voting = found.nodes.filter(({ role }) => role === 'voter');
  const able = voting.filter((node) => mayVote(node, demand));
  const neededCount = Math.min(Math.max(1, demand.factor), voting.length);
  const which = `voting nodes with the labels ${demand.labels.join(', ')}`;
  if (able.length < neededCount) {
    const advice =
      'start more nodes with them, or choose other labels or a lower replication factor';
    throw partitionRefused(
      partitionId,
      `there are too few ${which}, ${able.length} of ${neededCount}; ${advice}`,
    );
  }
  if (canElect(voting) && !canElect(able))
    throw partitionRefused(
      partitionId,
      `all ${which} have election priority 0; choose other labels`,
    );
  return found;
}

/** The members with which a new partition begins. @throws PARTITION_BUSY, and as `nodesFor` */
export async function firstReplicas(call: Call, placement: Placement): Promise<FirstReplicas> {
  const { host } = call;
  const partitionId = host.map.nextPartitionId;
  const found = await nodesFor(call, partitionId, placement);
  const demand = demandOf(policyOf(host), placement);
  const voters = bestVoters(found, { ...demand, partitionId, voters: [], learners: [] });
  if (!hasReachableMajority(voters))
    throw partitionBusy(partitionId, 'too few of the nodes that may hold it are reachable');
  const idsOf = (nodes: readonly PlacedNode[]): number[] =>
    nodes.flatMap(({ nodeId }) => host.replicaIds.get(nodeId) ?? []).sort((a, b) => a - b);
  return {
    voters: idsOf(voters),
    learners: idsOf(found.nodes.filter((node) => shouldLearn(node, demand))),
  };
}

/**
 * Gives a partition that was just created to the nodes that have joined since `firstReplicas`. One that is not in
 * partition 0 yet will find it by itself. @throws as `changePartitions`
 */
export async function addLatecomers(call: Call, partitionId: PartitionId): Promise<void> {
  const { host } = call;
  const origin = host.map.entries.get(partitionId)?.origin;
  if (
    origin?.kind !== 'created' ||
    !isEverywhere(host.map, partitionId) ||
    policyOf(host).isBalancing
  )
    return;
  const partitions = [partitionOf(host, partitionId)];
  const system = await findMembers(call, partitionOf(host, 0));
  const first = nodesOf(host, [...origin.voters, ...origin.learners]);
  const roles = new Map(
    host.roster.members
      .filter(({ nodeId, phase }) => phase !== 'leaving' && !first.includes(nodeId))
      .map(
        ({ nodeId, phase }) =>
          [nodeId, phase === 'joiningAsVoter' ? 'voter' : roleIn(system, nodeId)] as const,
      )
      .filter(([nodeId]) => roleIn(system, nodeId) !== 'none'),
  );
  if (roles.size > 0)
    await changePartitions(call, { partitions, roles, replicaIds: host.replicaIds });
}

/** Makes a goal for all partitions keep their placements. @throws NO_LEADER */
export async function placedGoal(call: Call, goal: Goal): Promise<Goal> {
  const { host } = call;
  if (goal.roles.size === 0 || policyOf(host).isBalancing === undefined) return goal;
  const { nodes, votes } = await findNodes(call);
  const { raft } = partitionOf(host, 0);
  const firstVoters = nodesOf(host, raft.confState.voters);
  // Another call may take a node's vote meanwhile. That node must not replace anybody then.
  const isDemoted = ({ nodeId }: PlacedNode): boolean =>
    !goal.roles.has(nodeId) &&
    firstVoters.includes(nodeId) &&
    !nodesOf(host, raft.confState.voters).includes(nodeId);
  // A choice stands while its facts do, so that the steps are those of the plan.
  const choices = new Map<PartitionId, { readonly facts: string; readonly roles: Goal['roles'] }>();
  const rolesIn = ({ partitionId, voters, learners }: Found): Goal['roles'] => {
    const placement = host.map.entries.get(partitionId)?.placement;
    if (placement === undefined || isEverywhere(host.map, partitionId)) return goal.roles;
    const present = nodes.map((node) =>
      asOfNow(host, isDemoted(node) ? { ...node, role: 'none' } : node, goal.roles),
    );
    const facts = `${voters} ${learners} ${present.map(({ state, role }) => state + role)}`;
    const before = choices.get(partitionId);
    if (before?.facts === facts) return before.roles;
    const partition = { ...demandOf(host.map.policy, placement), partitionId, voters, learners };
    const roles = placedRoles({ nodes: present, votes }, partition, goal.roles);
    const isNew = (nodeId: NodeId): boolean =>
      roles.get(nodeId) === 'voter' && !voters.includes(nodeId);
    if (before === undefined) addTo(votes, [...roles.keys()].filter(isNew), 1);
    choices.set(partitionId, { facts, roles });
    return roles;
  };
  const successors = nodes.filter((node) => canElect([node])).map(({ nodeId }) => nodeId);
  return { ...goal, rolesIn, successors, isSystemFirst: true };
}

/** Nodes may fail or begin to leave during a long call. The call itself waits for those that it names to join. */
function asOfNow(host: Host, node: PlacedNode, wanted: Goal['roles']): PlacedNode {
  const { nodeId, state } = node;
  const phase = memberNamed(host.roster, nodeId)?.phase ?? 'leaving';
  const isGoing = wanted.has(nodeId) ? wanted.get(nodeId) !== 'voter' : phase === 'leaving';
  if (isGoing) return { ...node, role: 'none', state: 'leaving' };
  if (nodeId !== host.settings.nodeId && !takesCalls(host, nodeId))
    return { ...node, state: 'unreachable' };
  return state === 'joining' && wanted.has(nodeId) ? { ...node, state: 'healthy' } : node;
}
