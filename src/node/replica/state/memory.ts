// What a node knows of its own memory, and of the peers that are short of memory. The node measures
// its memory with a gauge, and refuses writes when it is too full. Fullness is the use of a limit,
// scaled so that 1 is where writes are normally refused. "States" are those of the state machines.

import type { MemoryNeeds, MemoryReading } from '../../../ports/memory-gauge.ts';
import type { MemoryUse } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { MemoryLimit, MemoryStatus } from '../../shared/index.ts';
import type { Partition } from './partition.ts';

/** A node that is short of memory, so that writes to the partitions it holds are refused. */
export interface Shortage {
  readonly limit: MemoryLimit;
  readonly limitBytes: number;
  /** The partitions whose state that node has in memory. */
  readonly partitionIds: ReadonlySet<PartitionId>;
  /** From this id on, that node may have got partitions since it listed them. */
  readonly firstNewId: PartitionId;
  /**
   * The node is not about to run out of memory, so work that was accepted may still add data. False
   * if its release does not say.
   */
  readonly hasReserve: boolean;
  readonly lastSeenTick: number;
}

export interface MemoryWatch {
  /** As of the last measurement. */
  status: MemoryStatus;
  /**
   * The reading before the first state was restored, which shows what the process needs for itself.
   */
  firstReading: MemoryReading | undefined;
  /** What each machine has last said of its size. */
  readonly machineSizes: WeakMap<Partition, MemoryUse>;
  /** The next partition whose machine is asked for its size, in round-robin order. */
  readonly cursors: Partial<Record<'awake' | 'all', Iterator<Partition, undefined>>>;
  /** By node, this one included. */
  readonly shortages: Map<NodeId, Shortage>;
  /**
   * For each limit, the fullness that the writes have not caused: that at the start, or what the
   * application's own data has reached while the states were small.
   */
  steadyFullness: Readonly<Partial<Record<'heap' | 'resident', number>>>;
  /** What the gauge was last told. */
  phase: MemoryNeeds['phase'];
  /** The estimated size of the writes since the last measurement. */
  admittedBytes: number;
  /** The node's count of applied entries at the last measurement. */
  appliedEntries: number;
  /** The bytes of the state copies made for snapshots and digests, including those reserved. */
  capturedBytes: number;
  /** Earliest time to warn again that such a copy did not fit, on the monotonic clock. */
  captureWarningNotBeforeMs: number;
}

export function newMemoryWatch(): MemoryWatch {
  return {
    status: {
      process: undefined,
      spareHeapBytes: 0,
      stateBytes: 0,
      quotaBytes: undefined,
      nearestLimit: undefined,
      fullness: 0,
      isRefusing: false,
    },
    firstReading: undefined,
    machineSizes: new WeakMap(),
    cursors: {},
    shortages: new Map(),
    steadyFullness: {},
    phase: 'writing',
    admittedBytes: 0,
    appliedEntries: 0,
    capturedBytes: 0,
    captureWarningNotBeforeMs: 0,
  };
}
