// Plans the alignment, the first phase of a merge. In a merge, one partition (the target) absorbs
// another (the source). Each replica of the target takes the source's state from its own node, so
// the source's replicas are first moved to the nodes of the target. Other changes of the members
// may be under way in both partitions. So the source loses a voter only for a new one, and keeps
// its learners.

import { siblingIds } from '../../../cluster/hosts.ts';
import { lastingMembers, type MemberRole } from '../../../cluster/member-plan.ts';
import type { RangeChange } from '../../../cluster/partition-map.ts';
import { isJoining, memberNamed } from '../../../cluster/roster.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { partitionOf } from '../../replica/index.ts';
import { findMembers, type MembersWithLeader } from '../members/member-lookup.ts';
import type { Goal } from '../members/partition-steps.ts';
import { isCallable, type Operation } from '../operation.ts';
import type { Control } from '../state/context.ts';

export interface Alignment extends Goal {
  /** A reason to refuse or cancel the merge. */
  readonly obstacle: string | undefined;
}

/** The goal of giving the source the members of the target. @throws as `findMembers` */
export async function planAlignment(
  operation: Operation,
  { sourceId, targetId }: Pick<RangeChange, 'sourceId' | 'targetId'>,
): Promise<Alignment> {
  const { control } = operation;
  const target = await findMembers(operation, partitionOf(control.replicas, targetId));
  const source = await findMembers(operation, partitionOf(control.replicas, sourceId));
  return {
    partitions: [partitionOf(control.replicas, sourceId)],
    roles: alignedRoles(control, { source, target }),
    replicaIds: new Map(control.peers.replicaIds),
    isAlignment: true,
    obstacle: obstacleOf(control, { source, target }),
  };
}

interface Sides {
  readonly source: MembersWithLeader;
  readonly target: MembersWithLeader;
}

function alignedRoles(control: Control, { source, target }: Sides): Map<NodeId, MemberRole> {
  // `lastingMembers` counts a voter that is being readmitted (has returned with an empty disk) as a
  // voter, although it is a learner until it has caught up.
  const targetMembers = lastingMembers(target);
  const sourceVoters = lastingMembers(source).voters;
  // No leader gives a role to a node that leaves.
  const voters = targetMembers.voters.filter((nodeId) => !isLeaving(control, nodeId));
  const learners = targetMembers.learners.filter((nodeId) => !isLeaving(control, nodeId));
  const newVoterCount = voters.filter((nodeId) => !sourceVoters.includes(nodeId)).length;
  const surplusVoters = sourceVoters.filter(
    (nodeId) => !voters.includes(nodeId) && !isJoining(memberNamed(control.cluster.roster, nodeId)),
  );
  const isUsable = (nodeId: NodeId): boolean =>
    isCallable(control, nodeId) && !isLeaving(control, nodeId) && source.voters.includes(nodeId);
  // One surplus voter is removed for each new voter, those with the lowest priority first. A voter
  // that shares its host with a voter of the target has to go. Next are those that are unreachable,
  // leaving or being readmitted.
  const stayPriority = (nodeId: NodeId): number =>
    siblingIds(control.cluster.map.sites, nodeId, voters).length > 0
      ? -1
      : Number(isUsable(nodeId));
  const replaced = surplusVoters
    .toSorted((one, other) => stayPriority(other) - stayPriority(one))
    .slice(Math.max(0, surplusVoters.length - newVoterCount));
  const roles = new Map<NodeId, MemberRole>(replaced.map((nodeId) => [nodeId, 'none']));
  for (const nodeId of learners)
    if (!sourceVoters.includes(nodeId) || roles.has(nodeId)) roles.set(nodeId, 'learner');
  for (const nodeId of voters) roles.set(nodeId, 'voter');
  return roles;
}

function obstacleOf(control: Control, { source, target }: Sides): string | undefined {
  const { voters } = lastingMembers(target);
  // A target that is readmitting a voter is one voter short; merging would expose the source's keys
  // to that too.
  const readmitted = voters.find((nodeId) => target.readmitting.includes(nodeId));
  if (readmitted !== undefined)
    return `${readmitted} is being readmitted in partition ${target.partitionId}`;
  const votersToAdd = voters.filter((nodeId) => !source.voters.includes(nodeId));
  const leaving = votersToAdd.find((nodeId) => isLeaving(control, nodeId));
  if (leaving !== undefined)
    return `${leaving} is being removed, and still votes in partition ${target.partitionId}`;
  const unreachable = votersToAdd.filter((nodeId) => !isCallable(control, nodeId));
  if (unreachable.length === 0) return undefined;
  return `it must move to ${unreachable.join(', ')}, which cannot be reached`;
}

function isLeaving(control: Control, nodeId: NodeId): boolean {
  return memberNamed(control.cluster.roster, nodeId)?.phase === 'leaving';
}
