// During a merge, replicates the source partition to those voters of the target that have no
// replica of it. That is needed if the members have changed since the two partitions were given the
// same ones. The target commits nothing after the merge entry until a majority has the source, so
// nothing here may wait for a commit in the target. The source only gains learners, so outdated
// knowledge of the target does no harm.

import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { RangeChange } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { nodesOf } from '../../peers/index.ts';
import { partitionOf } from '../../replica/index.ts';
import { collectReports } from '../balance/reports.ts';
import type { MembersWithLeader } from '../members/member-lookup.ts';
import { changePartitions } from '../members/partition-steps.ts';
import { backgroundOperation } from '../operation.ts';
import type { Control } from '../state/context.ts';

/**
 * Makes learners of those `voters` that are no members of the source.
 * @throws as `changePartitions`
 */
export async function replicateSourceTo(
  control: Control,
  { sourceId }: RangeChange,
  voters: readonly NodeId[],
): Promise<void> {
  if (voters.length === 0) return;
  const rolesIn = (source: MembersWithLeader): Map<NodeId, MemberRole> => {
    const members = [...source.voters, ...source.learners];
    const lacking = voters.filter((nodeId) => !members.includes(nodeId));
    return new Map(lacking.map((nodeId) => [nodeId, 'learner']));
  };
  // One round trip would be too short: a silent former leader could use it up at every attempt.
  await changePartitions(backgroundOperation(control), {
    partitions: [partitionOf(control.replicas, sourceId)],
    roles: new Map(),
    rolesIn,
    replicaIds: new Map(control.peers.replicaIds),
  });
}

/**
 * The voters that the leader of a partition reports; none if it has no leader. Unlike
 * `findMembers`, this needs no commit in the leader's term, and may be outdated.
 */
export async function reportedVoters(
  control: Control,
  partitionId: PartitionId,
): Promise<NodeId[]> {
  const reports = await collectReports(control, backgroundOperation(control).limits, true);
  const [latest] = [...reports.values()]
    .flatMap(({ led }) => led.filter((each) => each.partitionId === partitionId))
    .sort((one, other) => other.term - one.term);
  return nodesOf(control.peers, latest?.voters ?? []);
}
