// Finds the next change that brings one partition closer to its placement (the replication factor,
// labels, and spread over hosts and zones), and explains a placement that cannot be met; pure
// functions.
//
// `node.role` is a node's role in the cluster, not in this partition. The partition's voters are
// chosen among the voters of the cluster, and a learner of the cluster is a learner of every
// partition whose labels it has, unless its host already has a replica. Siblings are nodes on the
// same host.

import type { NodeId } from '../ports/node-id.ts';
import type { Move } from './balance-layout.ts';
import { onePerHost, siblingsOf } from './hosts.ts';
import type { MemberRole } from './member-plan.ts';
import {
  bestVoters,
  canElect,
  canTake,
  hasLabels,
  hasReachableMajority,
  lowestRanked,
  mayVote,
  type Nodes,
  type PlacedNode,
  type PlacedPartition,
  roleIn,
  shouldLearn,
} from './placement.ts';

export type Repair = Pick<Move, 'from' | 'to' | 'roles' | 'reason'>;

/**
 * Adds one voter (`to`), removes one (`from`), or both, to come closer to `bestVoters`. Undefined
 * if there is nothing to do, or if the change would leave the partition without a reachable
 * majority, or take away its last voter that may campaign.
 */
export function voterRepair(all: Nodes, partition: PlacedPartition): Repair | undefined {
  const present = votersOf(all.nodes, partition);
  const best = bestVoters(all, partition);
  const to = best.find((node) => !present.includes(node) && canTake(node, partition));
  const withNewVoter = to === undefined ? present : [...present, to];
  const surplus =
    withNewVoter.length > best.length ? present.filter((node) => !best.includes(node)) : [];
  const siblings = to === undefined ? [] : siblingsOf(to, present);
  // A new voter replaces a voter on its own host, if there is one. Among the candidates,
  // unreachable nodes go first, and then those that vote in the most partitions.
  const from = lowestRanked(siblings.length > 0 ? siblings : surplus, (node) => [
    Number(node.state !== 'unreachable'),
    -(all.votes.get(node.nodeId) ?? 0),
  ]);
  const nextVoters = withNewVoter.filter((node) => node !== from);
  if ((from ?? to) === undefined || !hasReachableMajority(nextVoters)) return undefined;
  if (canElect(present) && !canElect(nextVoters)) return undefined;
  const roles = new Map<NodeId, MemberRole>();
  if (to !== undefined) roles.set(to.nodeId, 'voter');
  if (from !== undefined)
    roles.set(from.nodeId, lacksLearner(all.nodes, from, partition) ? 'learner' : 'none');
  let reason = `the number of its voters is ${present.length} and should be ${best.length}`;
  if (from !== undefined && to !== undefined) {
    const places = siblingsOf(from, nextVoters).length > 0 ? 'hosts' : 'zones';
    reason = canElect(present) ? `its voters can be spread better over the ${places}` : noCampaign;
  }
  return {
    from: from?.nodeId,
    to: to?.nodeId,
    roles,
    reason: (from && ineligibilityOf(from, partition)) ?? reason,
  };
}

const noCampaign = 'all its voters have election priority 0';

function ineligibilityOf(node: PlacedNode, { labels }: PlacedPartition): string | undefined {
  const { nodeId } = node;
  if (node.state === 'leaving') return `${nodeId} is leaving`;
  if (node.isLost) return `${nodeId} has been unreachable for too long`;
  if (!hasLabels(node, labels)) return `${nodeId} lacks a label of ${labels.join(', ')}`;
  return node.role === 'voter' ? undefined : `${nodeId} does not vote in partition 0`;
}

/**
 * Adds or removes one learner. A voter of partition 0 should be a learner of another partition only
 * while a replica moves to it.
 */
export function learnerRepair({ nodes }: Nodes, partition: PlacedPartition): Repair | undefined {
  for (const node of nodes) {
    const { nodeId } = node;
    const role = roleIn(partition, nodeId);
    if (role === 'none' && lacksLearner(nodes, node, partition) && canTake(node, partition)) {
      const reason = `${nodeId} is a learner of the cluster`;
      return { from: undefined, to: nodeId, roles: new Map([[nodeId, 'learner']]), reason };
    }
    if (role !== 'learner' || node.state === 'joining') continue;
    const mayStay = node.role !== 'voter' && hasLabels(node, partition.labels);
    if (mayStay && !hasReplicaOnSameHost(nodes, node, partition)) continue;
    const reason = mayStay
      ? `the host of ${nodeId} has another replica`
      : (ineligibilityOf(node, partition) ?? `an unfinished move to ${nodeId} is given up`);
    return { from: nodeId, to: undefined, roles: new Map([[nodeId, 'none']]), reason };
  }
  return undefined;
}

function lacksLearner(
  nodes: readonly PlacedNode[],
  node: PlacedNode,
  partition: PlacedPartition,
): boolean {
  return shouldLearn(node, partition) && !hasReplicaOnSameHost(nodes, node, partition);
}

function hasReplicaOnSameHost(
  nodes: readonly PlacedNode[],
  node: PlacedNode,
  partition: PlacedPartition,
): boolean {
  return siblingsOf(node, nodes).some(({ nodeId }) => roleIn(partition, nodeId) !== 'none');
}

/** Why these nodes cannot give the partition its placement. */
export function placementShortage(
  nodes: readonly PlacedNode[],
  partition: PlacedPartition,
): string | undefined {
  const { replicationFactor, labels } = partition;
  const eligible = nodes.filter((node) => mayVote(node, partition));
  const which = labels.length === 0 ? '' : ` with the labels ${labels.join(', ')}`;
  if (eligible.length < Math.max(1, replicationFactor))
    return `too few voting nodes${which}: ${eligible.length} of ${Math.max(1, replicationFactor)}`;
  if (!canElect(eligible)) return `all voting nodes${which} have election priority 0`;
  const hostCount = onePerHost(eligible).length;
  if (hostCount < replicationFactor)
    return `too few hosts${which}: ${hostCount} for ${replicationFactor} voters`;
  const zoneCount = new Set(eligible.map((node) => node.zone ?? node)).size;
  return zoneCount < replicationFactor
    ? `too few zones${which}: ${zoneCount} for ${replicationFactor} voters`
    : undefined;
}

export function votersOf(nodes: readonly PlacedNode[], { voters }: PlacedPartition): PlacedNode[] {
  return nodes.filter(({ nodeId }) => voters.includes(nodeId));
}
