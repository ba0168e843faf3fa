// What a node keeps to spread the partition map and to follow it.

import type { Partition } from '../../replica/state/partition.ts';

export interface MapWork {
  isFetching: boolean;
  /** The versions of the splits and merges that this node is driving, each with the reason why it does not advance. */
  readonly driven: Map<number, string | undefined>;
  /** Replicas whose leaders are being asked whether they are still members. */
  readonly doubted: Set<Partition>;
}

export function newMapWork(): MapWork {
  return {
    isFetching: false,
    driven: new Map(),
    doubted: new Set(),
  };
}
