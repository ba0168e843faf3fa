// The convergence check for a simulated run that splits, merges and moves partitions. After the
// faults, all changes are finished, every replica has exactly the writes of its keys, and no other
// node has any of those writes.

import { isDeepStrictEqual } from 'node:util';
import { isRetired } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isMember } from '../../../raft/membership.ts';
import { ownerOfHash } from '../records/names.ts';
import {
  leaderOf,
  type NodeProcess,
  openProcesses,
  raftOf,
  rangesOf,
  type Unsettled,
  type World,
} from '../world.ts';
import { unsettledPlacement } from './placement.ts';
import { countsIn } from './tally.ts';

/** Describes the first thing that has not settled yet. Called once every partition has a leader. */
export function unsettledRanges(world: World): Unsettled | undefined {
  const { map, names, callCount } = rangesOf(world);
  if (names !== undefined && !(map.machines.includes('even') && map.machines.includes('odd')))
    return { partitionId: 0, what: 'a machine has no partitions' };
  for (const { kind, sourceId, targetId, phase } of map.changes)
    return { partitionId: targetId, what: `the ${kind} of ${sourceId} is ${phase}` };
  if (callCount > 0) return { partitionId: 0, what: 'a change of the partitions has no answer' };
  for (const nodeProcess of openProcesses(world)) {
    const { nodeId } = nodeProcess.host;
    if (nodeProcess.layers?.cluster.map.version !== map.version)
      return { partitionId: 0, what: `${nodeId} lacks version ${map.version} of the map` };
    for (let partitionId = 1; partitionId < map.nextPartitionId; partitionId++) {
      const what = unsettledReplica(world, nodeProcess, partitionId);
      if (what !== undefined) return { partitionId, what: `${nodeId} ${what}` };
    }
  }
  return unsettledPlacement(world);
}

function unsettledReplica(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
): string | undefined {
  const { map, counts, keylessCounts } = rangesOf(world);
  const partition = nodeProcess.layers?.replicas.partitions.get(partitionId);
  const members = raftOf(leaderOf(world, partitionId), partitionId)?.confState;
  const actualCounts = countsIn(nodeProcess.machines.get(partitionId)?.tally?.counts ?? new Map());
  if (partition !== undefined && isRetired(map, partitionId))
    return 'keeps a partition that has left the map';
  if (map.entries.get(partitionId)?.log !== undefined) return undefined;
  if (partition !== undefined && members !== undefined && isMember(members, partition.raft.id)) {
    const range = map.entries.get(partitionId)?.range;
    const expectedCounts = countsIn(keylessCounts.get(partitionId) ?? counts).filter(
      ({ hash }) => range === undefined || ownerOfHash(rangesOf(world), hash) === partitionId,
    );
    if (isDeepStrictEqual(actualCounts, expectedCounts)) return undefined;
    return `has the writes ${JSON.stringify(actualCounts)} instead of ${JSON.stringify(expectedCounts)}`;
  }
  // No replica drops its data before the first change of the map.
  if (map.version === 0) return undefined;
  if ((partition?.raft.log.lastIndex ?? 0) > 0 && partition?.keyRange.applied.isEmptied === false)
    return 'has not dropped its removed replica';
  return actualCounts.length > 0 ? 'has no replica, and keys in its state machine' : undefined;
}
