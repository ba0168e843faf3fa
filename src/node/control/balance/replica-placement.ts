// Chooses nodes for replicas in the course of an administrator's call, on whichever node that runs.
// It does not need the balancer, so it also works while the balancer is paused. There are two
// cases:
// - A partition is created, and needs its first members (`firstReplicas`).
// - Nodes change their roles in the cluster, for example because they leave. A partition that loses
//   a voter then needs another one, a "substitute" (`placedGoal`).
//
// A placement is the replication factor and the node labels that a partition asks for; a demand is
// a placement completed by the cluster's defaults. A factor of 0 means all nodes, or one on each
// host. A partition `isEverywhere` if every joining node gets a replica of it, so that nothing is
// to be chosen. A node's role in the cluster follows from its role in partition 0. `lastingMembers`
// are the members once all readmissions (returns after a lost disk) are complete.

import { must } from '../../../base/assert.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { systemRoles } from '../../../cluster/host-roles.ts';
import { hasSharedHost, onePerHost } from '../../../cluster/hosts.ts';
import { partitionBusy, partitionRefused } from '../../../cluster/map-commands.ts';
import { lastingMembers, membersRefused } from '../../../cluster/member-plan.ts';
import {
  type FirstReplicas,
  isEverywhere,
  machineField,
  type Placement,
} from '../../../cluster/partition-map.ts';
import {
  addTo,
  bestVoters,
  canElect,
  demandOf,
  hasReachableMajority,
  mayVote,
  type Nodes,
  type PlacedNode,
  type PlacedPartition,
  placedRoles,
  roleIn,
  shouldLearn,
} from '../../../cluster/placement.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { nodesOf } from '../../peers/index.ts';
import { hasReplica, partitionOf } from '../../replica/index.ts';
import type { PlacementOptions } from '../../shared/index.ts';
import { areLabels, badArgument, labelsRule, savedStateStays } from '../../shared/index.ts';
import { findMembers, type MembersWithLeader } from '../members/member-lookup.ts';
import {
  changePartitions,
  changeWithNewPartitions,
  type Goal,
  joinedSteps,
  type PartitionSteps,
} from '../members/partition-steps.ts';
import { backgroundOperation, isCallable, type Operation, systemPartition } from '../operation.ts';
import type { Control } from '../state/context.ts';
import { policyOf } from './policy.ts';
import { collectReports, placedNodes } from './reports.ts';

/** @throws INVALID_ARGUMENT */
export function checkedPlacement(
  control: Control,
  { replicationFactor, labels = [] }: PlacementOptions,
): Placement {
  if (!areLabels(labels)) throw badArgument('labels', `expected ${labelsRule}`);
  return {
    replicationFactor: checkedFactor(control, replicationFactor),
    labels: labels.toSorted(),
  };
}

/** @throws INVALID_ARGUMENT */
export function checkedFactor(control: Control, factor: number | undefined): number | undefined {
  if (factor && control.settings.savedIndex)
    throw badArgument('replicationFactor', savedStateStays);
  if (factor === undefined || (Number.isInteger(factor) && factor >= 0 && factor <= memberCountMax))
    return factor;
  throw badArgument(
    'replicationFactor',
    `${String(factor)}; expected 1 to ${memberCountMax}, or 0 for all nodes`,
  );
}

async function findNodes(operation: Operation): Promise<Nodes> {
  const { control, limits } = operation;
  const system = await findMembers(operation, systemPartition(control));
  const reports = await collectReports(control, limits, false);
  const votes = new Map([...reports].map(([nodeId, { voteCount }]) => [nodeId, voteCount]));
  return { nodes: placedNodes(control, reports, system), votes };
}

/**
 * Returns the nodes of the cluster, after checking that they can satisfy the placement.
 * @throws PARTITION_REFUSED the labels would cost the partition voters, or its leader; NO_LEADER
 */
export async function nodesForPlacement(
  operation: Operation,
  partitionId: PartitionId,
  placement: Placement,
): Promise<Nodes> {
  const clusterNodes = await findNodes(operation);
  const demand = demandOf(policyOf(operation.control), placement);
  const votingNodes = clusterNodes.nodes.filter(({ role }) => role === 'voter');
  const eligibleNodes = votingNodes.filter((node) => mayVote(node, demand));
  const neededCount = Math.min(Math.max(1, demand.replicationFactor), votingNodes.length);
  const description = `voting nodes with the labels ${demand.labels.join(', ')}`;
  if (eligibleNodes.length < neededCount) {
    const advice =
      'start more nodes with them, or choose other labels or a lower replication factor';
    throw partitionRefused(
      partitionId,
      `there are too few ${description}, ${eligibleNodes.length} of ${neededCount}; ${advice}`,
    );
  }
  if (canElect(votingNodes) && !canElect(eligibleNodes))
    throw partitionRefused(
      partitionId,
      `all ${description} have election priority 0; choose other labels`,
    );
  return clusterNodes;
}

/**
 * The members with which a new partition begins. @throws PARTITION_BUSY, and as `nodesForPlacement`
 */
export async function firstReplicas(
  operation: Operation,
  placement: Placement,
): Promise<FirstReplicas> {
  return must((await spreadReplicas(operation, placement, 1))[0], 'one partition has members');
}

/**
 * As `firstReplicas`, for several new partitions, which use the returned sets round-robin. One set
 * per node is enough for an even spread.
 */
export async function spreadReplicas(
  operation: Operation,
  placement: Placement,
  partitionCount: number,
): Promise<FirstReplicas[]> {
  const { control } = operation;
  const firstId = control.cluster.map.nextPartitionId;
  const clusterNodes = await nodesForPlacement(operation, firstId, placement);
  const demand = demandOf(policyOf(control), placement);
  const idsOf = (nodes: readonly PlacedNode[]): number[] =>
    nodes.flatMap(({ nodeId }) => control.peers.replicaIds.get(nodeId) ?? []).sort((a, b) => a - b);
  const learners = idsOf(
    onePerHost(clusterNodes.nodes.filter((node) => shouldLearn(node, demand))),
  );
  const isOnAll = demand.replicationFactor === 0 && !hasSharedHost(clusterNodes.nodes);
  const length = isOnAll ? 1 : Math.min(partitionCount, clusterNodes.nodes.length);
  return Array.from({ length }, (_, at) => {
    const partitionId = firstId + at;
    const voters = bestVoters(clusterNodes, { ...demand, partitionId, voters: [], learners: [] });
    if (!hasReachableMajority(voters))
      throw partitionBusy(partitionId, 'too few of the nodes that may hold it are reachable');
    addTo(
      clusterNodes.votes,
      voters.map(({ nodeId }) => nodeId),
      1,
    );
    return { voters: idsOf(voters), learners };
  });
}

/**
 * Nodes may have joined or become voters since `firstReplicas` chose the members of new partitions.
 * Adds those nodes to the partitions, which one command has just created. A node that is not in
 * partition 0 yet will find the new partitions by itself.
 * @throws as `changePartitions`
 */
export async function addLatecomers(
  operation: Operation,
  partitionIds: readonly PartitionId[],
): Promise<void> {
  const { control } = operation;
  const [partitionId = 0] = partitionIds;
  const origin = control.cluster.map.entries.get(partitionId)?.origin;
  if (origin?.kind !== 'created' || !isEverywhere(control.cluster.map, partitionId)) return;
  // The map may not have the balancing and the replication factor of this node's options yet. With
  // either of them, the partition is not simply on all nodes.
  const { isBalancing, replicationFactor } = policyOf(control);
  if (
    isBalancing ||
    (control.cluster.map.entries.get(partitionId)?.placement.replicationFactor ?? replicationFactor)
  )
    return;
  const partitions = partitionIds.map((id) => partitionOf(control.replicas, id));
  const systemMembers = lastingMembers(await findMembers(operation, systemPartition(control)));
  const voters = nodesOf(control.peers, origin.voters);
  const learners = nodesOf(control.peers, origin.learners);
  const roles = new Map(
    control.cluster.roster.members
      .filter(({ nodeId, phase }) => phase !== 'leaving' && !voters.includes(nodeId))
      .map(
        ({ nodeId, phase }) =>
          [nodeId, phase === 'joiningAsVoter' ? 'voter' : roleIn(systemMembers, nodeId)] as const,
      )
      .filter(([nodeId]) => roleIn(systemMembers, nodeId) !== 'none')
      .filter(([nodeId, role]) => role === 'voter' || !learners.includes(nodeId)),
  );
  if (roles.size > 0)
    await changePartitions(operation, { partitions, roles, replicaIds: control.peers.replicaIds });
}

/** For a partition that was just created. It exists, so its caller must get the id in any case. */
export async function tryAddLatecomers(
  control: Control,
  partitionId: PartitionId,
  signal: AbortSignal | undefined,
): Promise<void> {
  try {
    await addLatecomers(backgroundOperation(control, signal), [partitionId]);
  } catch (error) {
    control.observe({ level: 'warn', name: 'replicas-not-added', fields: { partitionId, error } });
  }
}

interface PlacedGoal extends Goal {
  /** The nodes that `rolesIn` has chosen as voters so far, although `roles` does not name them. */
  readonly substitutes?: ReadonlySet<NodeId>;
}

/**
 * Extends a cluster-wide change of roles (the goal) so that each partition keeps its placement: a
 * voter that leaves is replaced by another node, its substitute. The change is later made in steps,
 * and two hooks of the goal are called before each step of a partition. `rolesIn` gives the roles
 * to aim for there, and `objectTo` can veto the step.
 *
 * @throws NO_LEADER
 */
export async function placedGoal(operation: Operation, goal: Goal): Promise<PlacedGoal> {
  const { control } = operation;
  if (goal.roles.size === 0 || policyOf(control).isBalancing === undefined) return goal;
  const { nodes, votes } = await findNodes(operation);
  const system = systemPartition(control);
  const { raft } = system;
  const votersAtStart = nodesOf(control.peers, raft.confState.voters);
  /**
   * The voters of partition 0 as last reported by its leader, if this node has no replica of it.
   */
  let reportedVoters: readonly NodeId[] | undefined;
  // Another caller may meanwhile take a node's vote in partition 0, and that node must then not be
  // a substitute. If this node does not see the demotion in time, `changeKeepingPlacement` corrects
  // the choice afterwards.
  const isDemoted = ({ nodeId }: PlacedNode): boolean =>
    !goal.roles.has(nodeId) &&
    votersAtStart.includes(nodeId) &&
    !(reportedVoters ?? nodesOf(control.peers, raft.confState.voters)).includes(nodeId);
  // `rolesIn` is called many times for a partition, and should choose the same substitutes each
  // time, so that the steps taken match the plan. So its choice is cached for as long as the
  // members and the states of the nodes (`fingerprint`) are unchanged.
  const choices = new Map<
    PartitionId,
    { readonly fingerprint: string; readonly roles: Goal['roles'] }
  >();
  const substitutes = new Set<NodeId>();
  const rolesIn = (members: MembersWithLeader): Goal['roles'] => {
    const { partitionId, returning } = members;
    const { voters, learners } = lastingMembers(members);
    const placement = control.cluster.map.entries.get(partitionId)?.placement;
    if (partitionId === 0) {
      const currentNodes = nodes.map((node) => withCurrentState(control, node, goal.roles));
      return systemRoles(currentNodes, voters, goal.roles);
    }
    if (placement === undefined || isEverywhere(control.cluster.map, partitionId))
      return goal.roles;
    const currentNodes = nodes.map((node) =>
      withCurrentState(control, isDemoted(node) ? { ...node, role: 'none' } : node, goal.roles),
    );
    const fingerprint = `${voters} ${learners} ${returning} ${currentNodes.map(({ state, role }) => state + role)}`;
    const cachedChoice = choices.get(partitionId);
    if (cachedChoice?.fingerprint === fingerprint) return cachedChoice.roles;
    const demand = demandOf(control.cluster.map.policy, placement);
    const machine = machineField(control.cluster.map, partitionId);
    const partition = { ...demand, ...machine, partitionId, voters, learners };
    const roles = placedRoles({ nodes: currentNodes, votes }, partition, goal.roles);
    checkVoterRemains(partition, roles);
    // The operation need not wait for the readmissions of other nodes.
    for (const nodeId of returning) if (!goal.roles.has(nodeId)) roles.delete(nodeId);
    const isNew = (nodeId: NodeId): boolean =>
      roles.get(nodeId) === 'voter' && !voters.includes(nodeId);
    const added = [...roles.keys()].filter(isNew);
    if (cachedChoice === undefined) addTo(votes, added, 1);
    for (const nodeId of added) if (!goal.roles.has(nodeId)) substitutes.add(nodeId);
    choices.set(partitionId, { fingerprint, roles });
    return roles;
  };
  // If this node is leaving, it gives up its replica of partition 0 first, and no longer sees
  // demotions. So before a step changes a substitute's role, it asks the leader of partition 0.
  const objectTo: Goal['objectTo'] = async (members, step) => {
    const gaining = nodes.filter(
      ({ nodeId }) => substitutes.has(nodeId) && roleIn(step, nodeId) !== roleIn(members, nodeId),
    );
    if (gaining.length === 0 || hasReplica(system) || gaining.some(isDemoted)) return undefined;
    reportedVoters = lastingMembers(await findMembers(operation, system)).voters;
    return gaining.some(isDemoted)
      ? 'another change has taken the vote of a substitute'
      : undefined;
  };
  const successors = nodes.filter((node) => canElect([node])).map(({ nodeId }) => nodeId);
  return { ...goal, rolesIn, objectTo, successors, substitutes, isSystemFirst: true };
}

/** @throws MEMBERSHIP_REFUSED the last voters with the partition's labels would go */
function checkVoterRemains(
  { partitionId, voters, labels }: PlacedPartition,
  roles: Goal['roles'],
): void {
  const remains =
    voters.some((nodeId) => !roles.has(nodeId)) || [...roles.values()].includes('voter');
  if (remains || labels.length === 0) return;
  throw membersRefused(
    partitionId,
    `it needs a voting node with the labels ${labels.join(', ')} to replace ${voters.join(', ')}; add such a node, or change the partition's placement`,
  );
}

/**
 * Makes the steps to a goal for all partitions, then replaces the substitutes that another
 * operation has demoted meanwhile.
 *
 * No demotion is missed, because the other operation changes partition 0 first. If it did so before
 * the check here, the check sees it. If it does so later, it finds the substitutes' new votes and
 * replaces them itself. Each round adds the demoted nodes to the goal, so there is at most one
 * round per node.
 *
 * @throws as `changePartitions`
 */
export async function changeKeepingPlacement(
  operation: Operation,
  firstGoal: PlacedGoal,
): Promise<PartitionSteps> {
  const { control } = operation;
  const isPlaced = (id: PartitionId): boolean =>
    control.cluster.map.entries.has(id) && !isEverywhere(control.cluster.map, id);
  const rounds = [await changeWithNewPartitions(operation, firstGoal)];
  for (let goal = firstGoal; (goal.substitutes?.size ?? 0) > 0;) {
    const demoted = (await findNodes(operation)).nodes
      .filter(({ nodeId, role }) => role !== 'voter' && goal.substitutes?.has(nodeId))
      .map(({ nodeId, role }) => [nodeId, role] as const);
    if (demoted.length === 0) break;
    const partitions = [...control.replicas.partitions.values()].filter(({ id }) => isPlaced(id));
    const roles = new Map([...goal.roles, ...demoted]);
    goal = await placedGoal(operation, { ...goal, partitions, roles });
    rounds.push(await changeWithNewPartitions(operation, goal, isPlaced));
  }
  return joinedSteps(rounds);
}

/**
 * Refreshes a node's state, since nodes may fail or begin to leave during a long operation. A
 * joining node that the operation names counts as healthy, because the operation waits for it.
 */
function withCurrentState(
  control: Control,
  node: PlacedNode,
  goalRoles: Goal['roles'],
): PlacedNode {
  const { nodeId, state } = node;
  const phase = memberNamed(control.cluster.roster, nodeId)?.phase ?? 'leaving';
  const isLeaving = goalRoles.has(nodeId) ? goalRoles.get(nodeId) !== 'voter' : phase === 'leaving';
  if (isLeaving) return { ...node, role: 'none', state: 'leaving' };
  if (!isCallable(control, nodeId)) return { ...node, state: 'unreachable' };
  return state === 'joining' && goalRoles.has(nodeId) ? { ...node, state: 'healthy' } : node;
}
