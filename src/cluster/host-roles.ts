// Decides the roles of nodes that share a host (siblings); pure functions. Siblings fail together,
// so only one of them votes in partition 0, the system partition, and the others are its learners.
//
// A node also has a role in the cluster (`PlacedNode.role`), which says whether it may be chosen as
// a voter of the other partitions. That is normally its role in partition 0. But all nodes of a
// host count as voters of the cluster if one of them votes in partition 0.

import type { NodeId } from '../ports/node-id.ts';
import { keptVotersMin, type Site, siblingsOf } from './hosts.ts';
import { type MemberRole, membersRefused } from './member-plan.ts';
import { hasReachableMajority, isAvailable, lowestRanked, type PlacedNode } from './placement.ts';

/**
 * Treats a learner of partition 0 as a voter of the cluster if another node on its host votes.
 *
 * @param voters those of partition 0, and the nodes that are about to vote there
 */
export function withHostRoles(nodes: readonly PlacedNode[], voters: readonly Site[]): PlacedNode[] {
  return nodes.map((node) =>
    node.role === 'learner' && siblingsOf(node, voters).length > 0
      ? { ...node, role: 'voter' }
      : node,
  );
}

/**
 * Translates changed roles in the whole cluster into roles in partition 0. A new voter becomes a
 * learner if its host already has a voter. A voter that leaves passes its vote to another node on
 * its host.
 *
 * @param nodes with their roles in the cluster before the change
 * @param voters the present voters of partition 0
 * @param wanted the new roles in the cluster, for the nodes that change
 * @throws MEMBERSHIP_REFUSED a learner is wanted on a host that keeps its vote
 */
export function systemRoles(
  nodes: readonly PlacedNode[],
  voters: readonly NodeId[],
  wanted: ReadonlyMap<NodeId, MemberRole>,
): Map<NodeId, MemberRole> {
  const roles = new Map(wanted);
  for (const node of nodes) {
    const role = wanted.get(node.nodeId);
    const siblings = role === undefined ? [] : siblingsOf(node, nodes);
    const votingSiblings = siblings.filter(
      (each) => (wanted.get(each.nodeId) ?? each.role) === 'voter',
    );
    if (votingSiblings.length === 0) continue;
    if (role === 'learner') {
      throw membersRefused(
        0,
        `${node.nodeId} cannot be a learner, because it shares its host with the voting nodes ${votingSiblings.map(({ nodeId }) => nodeId).join(', ')}; make all of them learners`,
      );
    }
    const isVoter = voters.includes(node.nodeId);
    const hasSiblingVote = votingSiblings.some(({ nodeId }) => voters.includes(nodeId));
    if (role === 'voter' && !isVoter) {
      const getsVote =
        !hasSiblingVote && !siblings.some(({ nodeId }) => isChosen(nodeId, node.nodeId));
      if (!getsVote) roles.set(node.nodeId, 'learner');
    } else if (role === 'none' && isVoter && !hasSiblingVote) {
      const hasSuccessor = votingSiblings.some(({ nodeId }) => roles.get(nodeId) === 'voter');
      const successor = hasSuccessor ? undefined : votingSiblings.find(isAvailable);
      if (successor !== undefined) roles.set(successor.nodeId, 'voter');
    }
  }
  return roles;

  /** Of several new voters on one host, the one with the lowest id gets the vote. */
  function isChosen(sibling: NodeId, nodeId: NodeId): boolean {
    return sibling < nodeId && roles.get(sibling) === 'voter';
  }
}

/**
 * A voter of partition 0 that should become a learner, because its host has another one.
 *
 * @param leader keeps its vote
 */
export function surplusVoter(voters: readonly PlacedNode[], leader: NodeId): NodeId | undefined {
  if (voters.length <= keptVotersMin) return undefined;
  const surplus = voters.filter(
    (node) =>
      node.nodeId !== leader &&
      siblingsOf(node, voters).some((each) => isAvailable(each) || !isAvailable(node)) &&
      hasReachableMajority(voters.filter((each) => each !== node)),
  );
  return lowestRanked(surplus, (node) => [
    -siblingsOf(node, voters).length,
    Number(isAvailable(node)),
    node.electionPriority,
  ])?.nodeId;
}
