// The storage requests of all partitions, and the state of the node's only writer.

import type { Timestamp } from '../../../ports/clock.ts';
import type { PartitionWrite } from '../../../ports/wal.ts';
import type { Message, Snapshot } from '../../../raft/types.ts';
import type { Partition } from './partition.ts';

export interface StorageRequest {
  /** Payload bytes of its entries. */
  readonly bytes: number;
  readonly partition: Partition;
  readonly write: PartitionWrite;
  readonly mustSync: boolean;
  readonly responses: readonly Message[];
  /** A received snapshot. The state machine restores it once this request is durable. */
  readonly snapshot: Snapshot | undefined;
  readonly onDurable?: (() => void) | undefined;
}

/** The state while the disk is full. */
interface FullDisk {
  /** When the first write was rejected, on the monotonic clock. */
  readonly sinceMs: number;
  retryAtTick: number;
}

export interface StorageWriter {
  /** Requests for the next batch, in order. */
  queue: StorageRequest[];
  /** Partitions whose proposals wait until the disk is idle. */
  readonly proposers: Set<Partition>;
  /** Includes every running partition that has a `lazyHardState`. */
  readonly lazy: Set<Partition>;
  /** When the running write started, on the monotonic clock; undefined while the disk is idle. */
  busySinceMs: number | undefined;
  /** Set by a write that was rejected with DISK_FULL, until a later one succeeds. */
  full: FullDisk | undefined;
  /** Resolved after every write. */
  idleWaits: (() => void)[];
  /** Metadata of the node for the next write. */
  meta: Map<string, Uint8Array>;
  /** Metadata that is not worth a sync: it goes with the next write, or when the disk is idle. `meta` is newer. */
  readonly lazyMeta: Map<string, Uint8Array>;
  /** When the last synced write for a partition began; 0 before the first one. */
  syncedAt: Timestamp;
  /** Whether peers were told that time (`formation/starts.ts`). */
  isSyncTold: boolean;
  /** Synced writes that have succeeded since the start, and how long they took together. */
  syncCount: number;
  syncMs: number;
}

export function newStorageWriter(): StorageWriter {
  return {
    queue: [],
    proposers: new Set(),
    lazy: new Set(),
    busySinceMs: undefined,
    full: undefined,
    idleWaits: [],
    meta: new Map(),
    lazyMeta: new Map(),
    syncedAt: 0,
    isSyncTold: true,
    syncCount: 0,
    syncMs: 0,
  };
}
