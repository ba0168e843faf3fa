// Moves votes as `cluster/standbys.ts` decides, with the steps of `setMembers`. The decision is
// made again before every step, from the members that the partition's leader has just confirmed
// with a quorum, and the leader refuses a step if they have changed since. So several nodes may do
// this at once, and any node can continue what another has begun.

import { partitionBusy } from '../../../cluster/map-commands.ts';
import { lastingMembers } from '../../../cluster/member-plan.ts';
import { canElect } from '../../../cluster/placement.ts';
import {
  followingRoles,
  keptVoterCount,
  nextVoteChange,
  placingNodes,
  type VoteChange,
  type VoterSurvey,
} from '../../../cluster/standbys.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { changePartitions, type Goal } from '../members/partition-steps.ts';
import { type Operation, systemPartition } from '../operation.ts';
import type { Control } from '../state/context.ts';
import { type ClusterSurvey, surveyedPartition, voterSurvey } from './survey.ts';

const noRoles: Goal['roles'] = new Map();

/**
 * Changes partition 0, or else the partitions that do not follow it yet.
 *
 * @returns whether there was something to do; a new survey then shows what is left
 * @throws as `changePartitions`; PARTITION_BUSY the survey is outdated
 */
export async function tryMoveVotes(operation: Operation, survey: ClusterSurvey): Promise<boolean> {
  const { control } = operation;
  if (nextVoteChange(voterSurvey(control, survey)) !== undefined) {
    await changeSystem(operation, survey);
    return true;
  }
  const partitionIds = unalignedIds(control, survey);
  if (partitionIds.length > 0) await alignPartitions(operation, survey, partitionIds);
  return partitionIds.length > 0;
}

/** The partitions that have a step to make in order to follow partition 0. */
export function unalignedIds(control: Control, survey: ClusterSurvey): PartitionId[] {
  const voters = voterSurvey(control, survey);
  const nodes = placingNodes(voters, survey.votes);
  const count = keptVoterCount(voters);
  return survey.partitions
    .filter((partition) => followingRoles(nodes, partition, count) !== undefined)
    .map(({ partitionId }) => partitionId);
}

async function changeSystem(operation: Operation, survey: ClusterSurvey): Promise<void> {
  const { control } = operation;
  let planned: VoteChange | undefined;
  await changePartitions(operation, {
    ...goalOf(control, voterSurvey(control, survey), [0]),
    rolesIn(system) {
      const { from, to, reason } = planned ?? {};
      const isMade =
        planned !== undefined &&
        [...planned.roles].every(([id, role]) => system.voters.includes(id) === (role === 'voter'));
      if (isMade)
        control.observe({ level: 'info', name: 'vote-moved', fields: { from, to, reason } });
      planned = nextVoteChange(voterSurvey(control, { ...survey, system }));
      return planned?.roles ?? noRoles;
    },
  });
}

async function alignPartitions(
  operation: Operation,
  survey: ClusterSurvey,
  partitionIds: readonly PartitionId[],
): Promise<void> {
  const { control } = operation;
  // Once for all steps: the placements of thousands of partitions take time to read.
  const first = voterSurvey(control, survey);
  const count = keptVoterCount(first);
  await changePartitions(operation, {
    ...goalOf(control, first, partitionIds),
    rolesIn(found) {
      const { partitionId } = found;
      if (systemPartition(control).raft.confIndex > survey.system.index)
        throw partitionBusy(partitionId, 'the voters of the cluster have changed again');
      const partition = surveyedPartition(control, { partitionId, ...lastingMembers(found) });
      const nodes = placingNodes(voterSurvey(control, survey, first.demands), survey.votes);
      return (partition && followingRoles(nodes, partition, count)) ?? noRoles;
    },
  });
}

function goalOf(control: Control, { nodes }: VoterSurvey, ids: readonly PartitionId[]): Goal {
  const successors: NodeId[] = nodes
    .filter((node) => !node.isStopping && node.failingElections === undefined && canElect([node]))
    .map(({ nodeId }) => nodeId);
  return {
    partitions: ids.flatMap((id) => control.replicas.partitions.get(id) ?? []),
    roles: noRoles,
    replicaIds: new Map(control.peers.replicaIds),
    successors,
    isLight: true,
  };
}
