// Names the logs that fill this node's disk.

import type { LogSize } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { markedBytes } from '../state/named-logs.ts';

/** More would not change what an operator does first. */
export const largestLogsMax = 5;

/** The named logs that have entries here, the largest first. */
export function largestLogs({ cluster, partitions }: Replicas): LogSize[] {
  const sizes: LogSize[] = [];
  for (const [name, partitionId] of cluster.map.logIds) {
    const marks = partitions.get(partitionId)?.namedLog?.marks;
    const bytes = marks === undefined ? 0 : markedBytes(marks);
    if (bytes > 0) sizes.push({ partitionId, name, bytes });
  }
  return sizes.sort((a, b) => b.bytes - a.bytes).slice(0, largestLogsMax);
}
