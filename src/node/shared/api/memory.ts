// What a node tells about its memory. All of it is plain JSON.

import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import type { PartitionId } from '../../../ports/wal.ts';

/** V8's heap, the resident memory of the process, or the option `quotaBytes`. */
export type MemoryLimit = 'heap' | 'resident' | 'quota';

export interface MemoryStatus {
  /** Undefined for a node that runs on a clock of its own and has no `memoryGauge`, as in a simulation. */
  readonly process: MemoryReading | undefined;
  /** Heap that the state machines may need at once beyond what they hold: for snapshots, and for tables that grow. */
  readonly spareHeapBytes: number;
  /** The sum of `stateBytes` over the replicas of this node. */
  readonly stateBytes: number;
  readonly quotaBytes: number | undefined;
  /** The limit that is nearest. */
  readonly nearestLimit: MemoryLimit | undefined;
  /** The use of that limit, as a share of the use at which writes are refused: 1 is full. */
  readonly fullness: number;
  /** While this is true, all nodes refuse writes that may add data to a partition of which this node has a replica. */
  readonly isRefusing: boolean;
}

export interface StateSize {
  readonly partitionId: PartitionId;
  /** About the bytes of a snapshot. */
  readonly stateBytes: number;
}
