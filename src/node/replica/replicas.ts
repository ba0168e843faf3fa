// The table of the partitions of a node, and what many parts ask about them.

import { KommanderError } from '../../base/errors.ts';
import { unknownPartition } from '../../cluster/map-commands.ts';
import { isRetired, spaceOf } from '../../cluster/partition-map.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { shrink, skipElectionTimeout } from '../../raft/raft.ts';
import { type ReplicaId, Role } from '../../raft/types.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';
import { watch } from './turns.ts';

/** Whether this node leads the partition, as far as it knows. A stopped replica leads nothing. */
export function isLeading(replicas: Replicas, partition: Partition): boolean {
  return partition.raft.role === Role.leader && isTakingPart(replicas, partition);
}

/** The partition's leader, as far as this node knows. A stopped replica knows none. */
export function leaderNode(replicas: Replicas, partition: Partition): NodeId | undefined {
  const { leader } = partition.raft;
  if (!isTakingPart(replicas, partition)) return undefined;
  return leader === undefined ? undefined : replicas.peers.nodeIds.get(leader);
}

/** Whether the replica leads, or has heard from its leader within an election timeout. */
export function hearsLeader(replicas: Replicas, { raft }: Pick<Partition, 'raft'>): boolean {
  return raft.leader !== undefined && raft.electionElapsed < replicas.settings.electionTicks;
}

function isTakingPart(replicas: Replicas, partition: Partition): boolean {
  if (partition.stopError !== undefined) return false;
  return replicas.node.state === 'running' || replicas.node.state === 'closing';
}

/** Adds a partition that was just opened. */
export function registerPartition(replicas: Replicas, partition: Partition): void {
  replicas.partitions.set(partition.id, partition);
  watch(replicas, partition);
  // A node that is alone and looks for no others has no leader to wait for. With a discovery it
  // waits, so that a cluster which has grown from it can refuse an emptied disk before any write.
  if (replicas.cluster.roster.members.length === 1 && !replicas.settings.hasDiscovery)
    skipElectionTimeout(partition.raft);
  if (!isCrowded(replicas)) return;
  // The queue of campaigns spreads the first elections, at a fraction of the cost of thousands of
  // timers.
  if (replicas.node.tickCount === 0) skipElectionTimeout(partition.raft);
  shrink(partition.raft);
}

/** Lets every partition campaign at once, on a node that is alone and has waited already. */
export function skipElectionTimeouts({ partitions }: Replicas): void {
  for (const { raft } of partitions.values()) skipElectionTimeout(raft);
}

export function unregisterPartition(replicas: Replicas, { id }: Partition): void {
  replicas.partitions.delete(id);
}

/** @throws UNKNOWN_PARTITION */
export function partitionOf(replicas: Replicas, partitionId: PartitionId): Partition {
  const partition = replicas.partitions.get(partitionId);
  if (partition !== undefined && !isRetired(replicas.cluster.map, partitionId)) return partition;
  throw unknownPartition(replicas.cluster.map, partitionId);
}

export const uncrowdedPartitionsMax = 256;

/**
 * Whether the node has so many partitions that each must save memory, heartbeats and lines of the
 * log.
 */
export function isCrowded(replicas: Replicas): boolean {
  return replicas.partitions.size > uncrowdedPartitionsMax;
}

/** The present replica id of a member. @throws UNKNOWN_NODE */
export function replicaOf(replicas: Replicas, nodeId: NodeId): ReplicaId {
  const replica = replicas.peers.replicaIds.get(nodeId);
  if (replica !== undefined) return replica;
  throw new KommanderError(
    `"${nodeId}" is not a member; the members are ${[...replicas.peers.replicaIds.keys()].join(', ')}`,
    { code: 'UNKNOWN_NODE', details: { nodeId } },
  );
}

/**
 * The number of a partition's hash space (the keys of one state machine), and so of its machine.
 * For a partition that the map does not list, it is the number that this node has stored. Undefined
 * for a partition without keys, and for one that is not in the map of a cluster without named
 * machines.
 */
export function spaceHere(replicas: Replicas, partitionId: PartitionId): number | undefined {
  return spaceOf(replicas.cluster.map, partitionId) ?? replicas.ranges.hashSpaces.get(partitionId);
}
