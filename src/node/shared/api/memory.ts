// What a node reports about its memory. All types are plain JSON.

import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import type { PartitionId } from '../../../ports/wal.ts';

/** V8's heap, the resident memory of the process, or the option `quotaBytes`. */
export type MemoryLimit = 'heap' | 'resident' | 'quota';

/** How close a node is to the limit of memory at which it refuses writes. */
export interface MemoryStatus {
  /** Undefined if the node has the option `clock` but no `memoryGauge`, as in a simulation. */
  readonly process: MemoryReading | undefined;
  /** Extra heap that the state machines may need at once, for snapshots and growing tables. */
  readonly spareHeapBytes: number;
  /** The sum of `stateBytes` over the replicas of this node. */
  readonly stateBytes: number;
  readonly quotaBytes: number | undefined;
  /** The limit that the node is closest to. */
  readonly nearestLimit: MemoryLimit | undefined;
  /** How much of that limit is used, scaled so that writes are refused at 1. */
  readonly fullness: number;
  /** While true, writes that may add data are refused in all partitions that this node holds. */
  readonly isRefusing: boolean;
}

/** How large one partition's state is on a node. */
export interface StateSize {
  readonly partitionId: PartitionId;
  /** The approximate size of a snapshot. */
  readonly stateBytes: number;
}
