// Tells where the named logs on this node begin, and how much of its disk they fill.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { type LogSize, originalIndex } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { markedBytes } from '../state/named-logs.ts';
import { hasReplica, type Partition } from '../state/partition.ts';

export interface LogExtent {
  readonly partitionId: PartitionId;
  readonly firstIndex: LogIndex;
  readonly bytes: number;
}

/** More would not change what an operator does first. */
const largestLogsMax = 5;

/** The lowest index from which a feed can read the replica. */
export function firstFeedIndex({ gaps, raft }: Partition): LogIndex {
  return originalIndex(gaps, raft.log.compactedIndex) + 1;
}

/** Of the named logs of which this node has a replica. */
export function logExtents({ cluster, partitions }: Replicas): LogExtent[] {
  return [...cluster.map.logIds.values()].flatMap((partitionId) => {
    const partition = partitions.get(partitionId);
    if (partition?.namedLog === undefined || !hasReplica(partition)) return [];
    const bytes = markedBytes(partition.namedLog.marks);
    return { partitionId, firstIndex: firstFeedIndex(partition), bytes };
  });
}

/** The named logs that have entries here, also of former replicas, the largest first. */
export function largestLogs({ cluster, partitions }: Replicas): LogSize[] {
  const sizes: LogSize[] = [];
  for (const [name, partitionId] of cluster.map.logIds) {
    const marks = partitions.get(partitionId)?.namedLog?.marks;
    const bytes = marks === undefined ? 0 : markedBytes(marks);
    if (bytes > 0) sizes.push({ partitionId, name, bytes });
  }
  return sizes.sort((a, b) => b.bytes - a.bytes).slice(0, largestLogsMax);
}
