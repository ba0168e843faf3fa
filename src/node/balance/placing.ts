// Chooses the nodes of a new partition.

import type { FirstReplicas, Placement } from '../../cluster/partition-map.ts';
import { partitionOf } from '../host.ts';
import { type Call, findMembers } from '../membership/leader-calls.ts';
import type { PlacementOptions } from './api.ts';

export function checkedPlacement({ replicationFactor, labels = [] }: PlacementOptions): Placement {
  return { replicationFactor, labels };
}

export async function firstReplicas(call: Call, _placement: Placement): Promise<FirstReplicas> {
  const { host } = call;
  const { voters, learners } = await findMembers(call, partitionOf(host, 0));
  const idsOf = (nodeIds: readonly string[]): number[] =>
    host.roster.members
      .filter(({ nodeId, phase }) => nodeIds.includes(nodeId) && phase !== 'leaving')
      .map(({ replicaId }) => replicaId)
      .sort((a, b) => a - b);
  return { voters: idsOf(voters), learners: idsOf(learners) };
}
