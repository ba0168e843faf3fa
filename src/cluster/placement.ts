// Chooses the nodes that should hold one partition: as many as its replication factor says, with
// its labels, on different hosts and zones. New partitions, changes of the members and the balancer
// all use these pure functions, so their choices agree (docs/internals/cluster.md#the-balancer).
//
// A node has a role in each partition, and also a role in the cluster (`PlacedNode.role`), which
// says what it may be in the partitions. "Siblings" are nodes on the same host. They would fail
// together, so they should not be voters of the same partition.

import type { NodeId } from '../ports/node-id.ts';
import type { PartitionId } from '../ports/wal.ts';
import { isMajority } from '../raft/quorum.ts';
import type { Site } from './hosts.ts';
import { keptVotersMin, onePerHost, siblingsOf } from './hosts.ts';
import type { MemberRole } from './member-plan.ts';
import type { Placement, Policy } from './partition-map.ts';

/**
 * Election timeouts without an answer after which a node's replicas go to others. A restart should
 * take less.
 */
export const lostAfterTimeouts = 300;

/** A node is also `joining` during its readmission (a return with an empty disk). */
export const nodeStates = ['healthy', 'slow', 'unreachable', 'joining', 'leaving'] as const;

export interface PlacedNode extends Site {
  /**
   * The role of the node's host in partition 0. The voters of the other partitions are chosen among
   * the nodes with the role `voter`. A `learner` replicates all partitions.
   */
  readonly role: MemberRole;
  readonly state: (typeof nodeStates)[number];
  /** Unreachable for so long that others take its replicas. */
  readonly isLost: boolean;
  /** It has lately failed to take a replica, and gets one only if no other node can. */
  readonly isPassedOver?: boolean;
  readonly electionPriority: number;
  /** The names of the cluster's machines that it was not given. */
  readonly lackedMachines?: readonly string[] | undefined;
}

/** A placement, completed by the settings of the cluster. */
export interface Demand {
  /** The replication factor. 0: all nodes, or one on each host. */
  readonly replicationFactor: number;
  readonly labels: readonly string[];
}

export interface PlacedPartition extends Demand {
  readonly partitionId: PartitionId;
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** The name of its machine, if that has one. */
  readonly machine?: string;
}

/** A number for each node; 0 for one that is missing. */
export type Tally = Map<NodeId, number>;

export interface Nodes {
  readonly nodes: readonly PlacedNode[];
  /** The number of partitions in which each node votes. */
  readonly votes: Tally;
}

export function addTo(tally: Tally, nodeIds: readonly NodeId[], amount: number): void {
  for (const nodeId of nodeIds) tally.set(nodeId, (tally.get(nodeId) ?? 0) + amount);
}

export function demandOf(policy: Policy, { replicationFactor, labels }: Placement): Demand {
  return { replicationFactor: replicationFactor ?? policy.replicationFactor ?? 0, labels };
}

export function hasLabels(node: Pick<Site, 'labels'>, labels: readonly string[]): boolean {
  return labels.every((label) => node.labels.includes(label));
}

export function mayVote(node: PlacedNode, { labels }: Demand): boolean {
  return node.role === 'voter' && hasLabels(node, labels);
}

export function shouldLearn(node: PlacedNode, { labels }: Demand): boolean {
  return node.role === 'learner' && hasLabels(node, labels);
}

/** Whether the node can take a replica now. */
export function isAvailable({ state }: PlacedNode): boolean {
  return state === 'healthy' || state === 'slow';
}

/** Whether the node could run a replica of the partition, as far as is known. */
export function hasMachine({ lackedMachines }: PlacedNode, { machine }: PlacedPartition): boolean {
  return machine === undefined || lackedMachines?.includes(machine) !== true;
}

/** Whether the node lacks the machine of a partition that its labels would allow it to hold. */
export function lacksCodeOf(node: PlacedNode, partition: PlacedPartition): boolean {
  return !hasMachine(node, partition) && hasLabels(node, partition.labels);
}

/** Whether the node can take a replica of this partition now. */
export function canTake(node: PlacedNode, partition: PlacedPartition): boolean {
  return isAvailable(node) && hasMachine(node, partition);
}

export function hasReachableMajority(voters: readonly PlacedNode[]): boolean {
  return isMajority(voters.filter(({ state }) => state !== 'unreachable').length, voters);
}

/** How many of `others` are in the node's zone. A node without a zone shares none. */
export function sameZoneCount({ zone }: PlacedNode, others: readonly PlacedNode[]): number {
  return zone === undefined ? 0 : others.filter((other) => other.zone === zone).length;
}

export function canElect(voters: readonly PlacedNode[]): boolean {
  return voters.some(({ electionPriority }) => electionPriority > 0);
}

export function roleIn(
  { voters, learners }: Pick<PlacedPartition, 'voters' | 'learners'>,
  nodeId: NodeId,
): MemberRole {
  if (voters.includes(nodeId)) return 'voter';
  return learners.includes(nodeId) ? 'learner' : 'none';
}

/**
 * The best voters for the partition, with as few changes as possible. A voter that should go stays
 * while no node can take its place. Nodes that are not available are added only if there are no
 * others, and no node is added beside a voter on its host.
 *
 * @param kept voters that stay in any case
 */
export function bestVoters(
  { nodes, votes }: Nodes,
  partition: PlacedPartition,
  kept: readonly NodeId[] = [],
): PlacedNode[] {
  const { replicationFactor, voters, learners, partitionId } = partition;
  const eligible = nodes.filter((node) => mayVote(node, partition));
  const isVoter = ({ nodeId }: PlacedNode): boolean => voters.includes(nodeId);
  // With the factor 0, each host gets one voter. But present voters that share a host are kept down
  // to `keptVotersMin`, in case all nodes were given one host name by mistake.
  const keptCount = Math.min(keptVotersMin, eligible.filter(isVoter).length);
  const count =
    replicationFactor || Math.max(onePerHost(eligible).length, keptCount) || voters.length;
  const chosen = nodes.filter(({ nodeId }) => kept.includes(nodeId));
  const candidates = new Set(nodes.filter((node) => mayVote(node, partition) || isVoter(node)));
  // Choosing a node rules out its siblings, unless both are voters already.
  const take = (node: PlacedNode): void => {
    candidates.delete(node);
    for (const sibling of siblingsOf(node, nodes))
      if (!isVoter(node) || !isVoter(sibling)) candidates.delete(sibling);
  };
  for (const node of chosen) take(node);
  // The criteria, the most important first; lower is better.
  const rank = (node: PlacedNode): number[] => [
    unfitness(nodes, node, partition),
    Number(node.electionPriority === 0 && !canElect(chosen)),
    siblingsOf(node, chosen).length,
    sameZoneCount(node, chosen),
    Number(!isVoter(node)),
    // An interrupted move continues with the node that has begun to catch up.
    Number(!learners.includes(node.nodeId)),
    Number(node.state === 'unreachable'),
    Number(node.state !== 'healthy'),
    votes.get(node.nodeId) ?? 0,
    tieBreaker(partitionId, nodes.indexOf(node)),
  ];
  while (chosen.length < count) {
    const next = lowestRanked(candidates, rank);
    if (next === undefined) break;
    take(next);
    chosen.push(next);
  }
  return chosen;
}

/**
 * A penalty for choosing the node as a voter. 0: it is fit. 1: it is a voter, but its role or
 * labels no longer allow that. 2: it is no voter, and is passed over. 3: it is a lost voter that
 * another node can replace. 4: it is no voter, and cannot take a replica now.
 */
function unfitness(
  nodes: readonly PlacedNode[],
  node: PlacedNode,
  partition: PlacedPartition,
): number {
  if (!partition.voters.includes(node.nodeId)) {
    if (!canTake(node, partition)) return 4;
    return node.isPassedOver ? 2 : 0;
  }
  if (node.isLost && (partition.replicationFactor > 0 || siblingsOf(node, nodes).length > 0))
    return 3;
  return mayVote(node, partition) ? 0 : 1;
}

/** Breaks ties differently per partition, so that the same nodes are not always together. */
export function tieBreaker(partitionId: PartitionId, position: number): number {
  const mixed = Math.imul(partitionId, 0x9e37_79b1) ^ Math.imul(position + 1, 0x85eb_ca6b);
  return Math.imul(mixed ^ (mixed >>> 15), 0xc2b2_ae35);
}

/** The first item with the lowest rank. The first number in which two ranks differ decides. */
export function lowestRanked<Item>(
  items: Iterable<Item>,
  rankOf: (item: Item) => readonly number[],
): Item | undefined {
  let best: Item | undefined;
  let bestRank: readonly number[] = [];
  for (const item of items) {
    const rank = rankOf(item);
    const at = rank.findIndex((value, position) => value !== bestRank[position]);
    if (at < 0 || (rank[at] ?? 0) > (bestRank[at] ?? Infinity)) continue;
    best = item;
    bestRank = rank;
  }
  return best;
}

/**
 * When an administrator changes the roles of nodes in the cluster (`wanted`), this gives the roles
 * that follow for one partition whose replicas are chosen by placement. A voter that leaves is
 * replaced. A new voter of the cluster gets a vote here only if the partition lacks one.
 *
 * @param present the nodes with their roles before the change
 */
export function placedRoles(
  present: Nodes,
  partition: PlacedPartition,
  wanted: ReadonlyMap<NodeId, MemberRole>,
): Map<NodeId, MemberRole> {
  const roles = new Map<NodeId, MemberRole>();
  const voters = partition.voters.filter((nodeId) => (wanted.get(nodeId) ?? 'voter') === 'voter');
  for (const node of present.nodes) {
    const role = wanted.get(node.nodeId);
    if (role === undefined || voters.includes(node.nodeId)) continue;
    // The node's role in the cluster is unchanged. If it is a learner of this partition, a move or
    // a merge is under way, which must not be disturbed.
    if (role === 'voter' && node.role === 'voter') continue;
    const hostHasLearner = siblingsOf(node, present.nodes).some(
      ({ nodeId }) => (roles.get(nodeId) ?? roleIn(partition, nodeId)) === 'learner',
    );
    const learns = role === 'learner' && hasLabels(node, partition.labels) && !hostHasLearner;
    roles.set(node.nodeId, learns ? 'learner' : 'none');
  }
  const nodes = present.nodes.map((node) => ({
    ...node,
    role: wanted.get(node.nodeId) ?? node.role,
  }));
  const best = bestVoters({ ...present, nodes }, { ...partition, voters }, voters);
  for (const [at, { nodeId }] of best.entries()) {
    if (at < partition.voters.length || wanted.has(nodeId)) roles.set(nodeId, 'voter');
  }
  return roles;
}
