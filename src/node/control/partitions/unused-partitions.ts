// Finds the first partitions of a cluster of services. They are meant for the option
// `stateMachine`, so their replicas are stopped and never elect a leader. The first service removes
// them, but only once all members have agreed (`named-partitions.ts`). A change of the members must
// not wait for them, or a member that is lost before that could never be removed.

import { hasUnnamedKeys, partitionsOfSpace } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isMajority } from '../../../raft/quorum.ts';
import { findMembers } from '../members/member-lookup.ts';
import { type Operation, systemPartition } from '../operation.ts';
import { localMachineOptions, servesUnnamed, tryAskMachines } from './machine-calls.ts';

/**
 * The first partitions, if no member that answers serves them, and a majority of the voters has
 * answered. A node that does not serve them starts only if its logs of them are empty.
 *
 * @throws as `findMembers`
 */
export async function unusedPartitionIds(operation: Operation): Promise<Set<PartitionId>> {
  const { control } = operation;
  const { map, roster } = control.cluster;
  if (!hasUnnamedKeys(map) || servesUnnamed(localMachineOptions(control))) return new Set();
  const answers = await Promise.all(
    roster.members.map(({ nodeId }) => tryAskMachines(operation, nodeId)),
  );
  if (answers.some((options) => options !== undefined && servesUnnamed(options))) return new Set();
  const { voters } = await findMembers(operation, systemPartition(control));
  const answered = roster.members.filter(
    ({ nodeId }, at) => answers[at] && voters.includes(nodeId),
  );
  // In a joint configuration these are the new voters, a majority of which has every commit.
  return new Set(isMajority(answered.length, voters) ? partitionsOfSpace(map, 0) : []);
}
