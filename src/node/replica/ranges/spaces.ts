// Tracks the hash space of each partition of this node. Every named state machine has its own space
// of key hashes, so the space decides which machine a partition runs. The partition map records it,
// except for the target of a split that is ahead of the map, and for a partition that has left the
// map and is not deleted yet. The log store keeps the spaces of these two kinds, because a restart
// needs their machines, and must not give one to a named log.

import { logSpace, type PartitionMap, spaceOf } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { encodeSpaces, metaKeys } from '../../shared/index.ts';
import { spaceHere } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { storeMeta } from '../storage/queue.ts';

/** Called before a split adds its target. */
export function inheritSpace(
  replicas: Replicas,
  { sourceId, targetId }: Readonly<Record<'sourceId' | 'targetId', PartitionId>>,
): void {
  const space = spaceHere(replicas, sourceId);
  if (space === undefined || replicas.cluster.map.machines.length === 0) return;
  replicas.ranges.hashSpaces.set(targetId, space);
  storeMeta(replicas, metaKeys.spaces, encodeSpaces(replicas.ranges.hashSpaces));
}

/**
 * Called when the node has taken a new map, so that the map and the spaces are stored in one batch.
 */
export function reviewSpaces(replicas: Replicas, former: PartitionMap): void {
  const { partitions, ranges, cluster } = replicas;
  if (cluster.map.machines.length === 0 && !cluster.map.hasHadLogs) return;
  const spaces = new Map<PartitionId, number>();
  for (const { id } of [...partitions.values(), ...ranges.retiredPartitions]) {
    if (cluster.map.entries.has(id)) continue;
    const space = spaceOf(former, id) ?? ranges.hashSpaces.get(id);
    const isNeeded = cluster.map.machines.length > 0 || space === logSpace;
    if (space !== undefined && isNeeded) spaces.set(id, space);
  }
  if (spaces.size > 0 || ranges.hashSpaces.size > 0)
    storeMeta(replicas, metaKeys.spaces, encodeSpaces(spaces));
  ranges.hashSpaces = spaces;
}
