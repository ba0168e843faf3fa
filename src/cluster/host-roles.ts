// The roles of nodes that share a host; pure functions. Only one of these siblings votes in
// partition 0, the system partition. The others are its learners, and have the role of their host
// in all other partitions.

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
 * @param nodes with their roles before the change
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
    const voting = siblings.filter((each) => (wanted.get(each.nodeId) ?? each.role) === 'voter');
    if (voting.length === 0) continue;
    if (role === 'learner') {
      throw membersRefused(
        0,
        `${node.nodeId} cannot be a learner, because it shares its host with the voting nodes ${voting.map(({ nodeId }) => nodeId).join(', ')}; make all of them learners`,
      );
    }
    const isVoter = voters.includes(node.nodeId);
    const hostVotes = voting.some(({ nodeId }) => voters.includes(nodeId));
    if (role === 'voter' && !isVoter) {
      const isFirst = !hostVotes && !siblings.some(({ nodeId }) => isChosen(nodeId, node.nodeId));
      if (!isFirst) roles.set(node.nodeId, 'learner');
    } else if (role === 'none' && isVoter && !hostVotes) {
      const isNamed = voting.some(({ nodeId }) => roles.get(nodeId) === 'voter');
      const successor = isNamed ? undefined : voting.find(isAvailable);
      if (successor !== undefined) roles.set(successor.nodeId, 'voter');
    }
  }
  return roles;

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
