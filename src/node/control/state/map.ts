// What a node keeps to spread the partition map and to follow it.

import type { PartitionMap } from '../../../cluster/partition-map.ts';

export interface MapWork {
  isFetching: boolean;
  /**
   * By the version of each split or merge that is under way: the last map that this node has seen
   * in which the range had its former owner. A backup uses that map for its recovery points while
   * the change pauses writes.
   */
  readonly beforeHandover: Map<number, PartitionMap>;
}

export function newMapWork(): MapWork {
  return { isFetching: false, beforeHandover: new Map() };
}
