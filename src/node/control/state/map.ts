// What a node keeps to spread the partition map and to follow it.

import type { NodeId } from '../../../ports/transport.ts';
import type { Partition } from '../../replica/state/partition.ts';

export interface MapWork {
  /** The version that each peer has told last. Releases whose map cannot change tell none. */
  readonly peerVersions: Map<NodeId, number>;
  isFetching: boolean;
  /** Ends the pauses of those who wait for the next version. */
  readonly sleepers: Set<() => void>;
  /** The versions of the splits and merges that this node is driving. */
  readonly driven: Set<number>;
  /** New partitions in which this node campaigns without waiting, and until which tick. */
  readonly eager: Map<Partition, number>;
  /** Partitions that have left the map, until their data is gone. */
  readonly retired: Set<Partition>;
  /** Replicas whose leaders are being asked whether they are still members. */
  readonly doubted: Set<Partition>;
  /** The replicas with a borrowed base, each with the source of its split (`ranges/loans.ts`). */
  readonly loans: Map<Partition, Partition>;
  /** When the snapshots of steps in memory are due. */
  storeAtTick: number | undefined;
  /** While the node starts: restores a partition ahead of its turn, because a merge needs its state. */
  restoreNow: ((partition: Partition) => Promise<void>) | undefined;
}

export function newMapWork(): MapWork {
  return {
    peerVersions: new Map(),
    isFetching: false,
    sleepers: new Set(),
    driven: new Set(),
    eager: new Map(),
    retired: new Set(),
    doubted: new Set(),
    loans: new Map(),
    storeAtTick: undefined,
    restoreNow: undefined,
  };
}
