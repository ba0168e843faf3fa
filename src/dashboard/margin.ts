// Computes fault tolerance: which nodes are unavailable, and how many more failures each partition
// can survive (its margin). Each partition has its own voters, so the count of the cluster's nodes
// says nothing about that.

import type { ClusterOverview, Finding, FindingCause, PartitionOverview } from '../index.ts';

/**
 * The causes of findings whose only effect is that a node, or some of its replicas, cannot vote.
 */
const outageCauses: ReadonlySet<FindingCause> = new Set([
  'node-failed',
  'node-down',
  'node-unreachable',
  'node-starting',
  'node-mismatched',
  'connection-dropped',
  'directory-emptied',
  'directory-refused',
  'certificate-expired',
  'certificate-refused',
  'wrong-secret',
  'replica-stopped',
] as const);

export function isOutage({ cause, nodeId }: Finding): boolean {
  return nodeId !== undefined && outageCauses.has(cause);
}

/** The nodes that are out of contact, or do not work as a whole. */
export function absentNodes({ nodes, findings }: ClusterOverview): ReadonlySet<string> {
  const absent = new Set(
    nodes.flatMap(({ nodeId, absence }) => (absence === 'not-connected' ? [nodeId] : [])),
  );
  // With these causes, a node still votes and replicates.
  const isPresent = (cause: string): boolean =>
    cause === 'memory-full' || cause === 'certificate-unusable';
  for (const { cause, severity, nodeId, partitionIds } of findings)
    if (severity === 'critical' && nodeId && !partitionIds && !isPresent(cause)) absent.add(nodeId);
  return absent;
}

/** The findings that name a partition, in their order. */
export function findingsIn(
  { findings }: ClusterOverview,
  { findingIndexes = [] }: PartitionOverview,
): Finding[] {
  return findingIndexes.flatMap((at) => findings[at] ?? []);
}

/** Whether the partition is stopped because the nodes lack its service, as after a rollback. */
export function isServiceAbsent(cluster: ClusterOverview, partition: PartitionOverview): boolean {
  const isAbsent = findingsIn(cluster, partition).some(({ cause }) => cause === 'service-absent');
  return isAbsent && partition.leader === undefined;
}

export interface Margin {
  readonly partition: PartitionOverview;
  /** Its voters that work. */
  readonly voters: readonly string[];
  /** How many of them can fail before writes stop; negative if they have stopped. */
  readonly toleratedFailures: number;
}

/**
 * The margins of the partitions that take the writes of users.
 * @param assumedDown nodes that count as failed too
 */
export function marginsOf(cluster: ClusterOverview, assumedDown: readonly string[] = []): Margin[] {
  const absent = new Set([...absentNodes(cluster), ...assumedDown]);
  return cluster.partitions
    .filter((each) => each.partitionId !== 0 && !isServiceAbsent(cluster, each))
    .map((partition) => {
      const stopped = findingsIn(cluster, partition).filter(isOutage);
      const works = (id: string): boolean =>
        !absent.has(id) && stopped.every(({ nodeId }) => nodeId !== id);
      const spareOf = (voters: readonly string[]): number =>
        voters.filter(works).length - Math.floor(voters.length / 2) - 1;
      // During a membership change, the former voters need their majority too.
      const { voters, votersOutgoing = voters } = partition;
      return {
        partition,
        voters: [...new Set([...voters, ...votersOutgoing])].filter(works).sort(),
        toleratedFailures: Math.min(spareOf(voters), spareOf(votersOutgoing)),
      };
    });
}
