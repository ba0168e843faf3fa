// Queues the storage requests of all partitions for the node's only writer (`loop/storage-writer.ts`).

import type { LogBase, PartitionId, PartitionWrite } from '../../../ports/wal.ts';
import { payloadBytesOf } from '../../../raft/types.ts';
import { storedName } from '../../shared/formats/snapshot-descriptor.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { StorageRequest } from '../state/writer.ts';
import { markDirty } from '../turns.ts';

/**
 * Limit of a partition's queue, in multiples of what a leader may have in flight. This leaves room for a few changes
 * of leader.
 */
const queuedWindowsMax = 16;

export function isWriterBusy(replicas: Replicas): boolean {
  return replicas.writer.busySinceMs !== undefined;
}

export function isDiskFull(replicas: Replicas): boolean {
  return replicas.writer.full !== undefined;
}

/**
 * Whether a partition's queue is full. If the disk does not respond or is full for hours, further messages are
 * dropped rather than queued, and Raft repeats them later.
 */
export function isQueueFull(
  { settings: { inflightMessagesMax, inflightBytesMax } }: Replicas,
  { storage: { requests, requestBytes } }: Partition,
): boolean {
  const isLong = requests >= queuedWindowsMax * inflightMessagesMax;
  return isLong || requestBytes >= queuedWindowsMax * inflightBytesMax;
}

export function enqueue(replicas: Replicas, parts: Omit<StorageRequest, 'bytes'>): void {
  const { partition, write, mustSync, responses, snapshot, onDurable } = parts;
  const bytes = payloadBytesOf(write.entries);
  partition.storage.requests += 1;
  partition.storage.requestBytes += bytes;
  replicas.writer.queue.push({ bytes, partition, write, mustSync, responses, snapshot, onDurable });
}

export function noteBase(partition: Partition, base: LogBase): void {
  partition.storage.baseIndex = base.index;
  partition.storage.baseNames.push(storedName(base.data));
}

/** Stores a new base after a checkpoint, or compacts the log below the current one. */
export function enqueueBase(
  replicas: Replicas,
  partition: Partition,
  parts: Partial<Omit<PartitionWrite, 'partitionId' | 'entries'>>,
): void {
  if (parts.base !== undefined) noteBase(partition, parts.base);
  enqueue(replicas, {
    partition,
    write: partitionWrite(partition.id, parts),
    mustSync: true,
    responses: [],
    snapshot: undefined,
  });
  markDirty(replicas, partition);
}

/**
 * Stores the commit index, which usually waits for an idle disk. Resolves when that and all requests before it are durable;
 * never, if the node fails first.
 */
export function enqueueCommit(replicas: Replicas, partition: Partition): Promise<void> {
  const { prevHardState: hardState } = partition.raft;
  const write = partitionWrite(partition.id, { hardState });
  return new Promise((onDurable) => {
    enqueue(replicas, {
      partition,
      write,
      mustSync: true,
      responses: [],
      snapshot: undefined,
      onDurable,
    });
    markDirty(replicas, partition);
  });
}

/** A partition's part of a batch. Fields missing in `parts` leave the stored values unchanged. */
export function partitionWrite(
  partitionId: PartitionId,
  parts: Partial<PartitionWrite>,
): PartitionWrite {
  const { hardState, base, resetLog = false, entries = [], compactThroughIndex } = parts;
  return { partitionId, hardState, base, resetLog, entries, compactThroughIndex };
}
