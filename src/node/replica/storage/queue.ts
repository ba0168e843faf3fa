// Queues the storage requests of all partitions for the node's only writer (`loop/storage-writer.ts`).

import type { LogBase, PartitionId, PartitionWrite } from '../../../ports/wal.ts';
import { payloadBytesOf } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import { storedName } from '../../shared/formats/snapshot-descriptor.ts';
import type { Partition } from '../state/partition.ts';
import type { StorageRequest } from '../state/writer.ts';
import { markDirty } from '../turns.ts';

/**
 * Limit of a partition's queue, in multiples of what a leader may have in flight. This leaves room for a few changes
 * of leader.
 */
const queuedWindowsMax = 16;

export function isWriterBusy(host: Host): boolean {
  return host.writer.busySinceMs !== undefined;
}

export function isDiskFull(host: Host): boolean {
  return host.writer.full !== undefined;
}

/**
 * Whether a partition's queue is full. If the disk does not respond or is full for hours, further messages are
 * dropped rather than queued, and Raft repeats them later.
 */
export function isQueueFull(
  { settings: { inflightMessagesMax, inflightBytesMax } }: Host,
  { storage: { requests, requestBytes } }: Partition,
): boolean {
  const isLong = requests >= queuedWindowsMax * inflightMessagesMax;
  return isLong || requestBytes >= queuedWindowsMax * inflightBytesMax;
}

export function enqueue(host: Host, parts: Omit<StorageRequest, 'bytes'>): void {
  const { partition, write, mustSync, responses, snapshot, onDurable } = parts;
  const bytes = payloadBytesOf(write.entries);
  partition.storage.requests += 1;
  partition.storage.requestBytes += bytes;
  host.writer.queue.push({ bytes, partition, write, mustSync, responses, snapshot, onDurable });
}

export function noteBase(partition: Partition, base: LogBase): void {
  partition.storage.baseIndex = base.index;
  partition.storage.baseNames.push(storedName(base.data));
}

/** Stores a new base after a checkpoint, or compacts the log below the current one. */
export function enqueueBase(
  host: Host,
  partition: Partition,
  parts: Partial<Omit<PartitionWrite, 'partitionId' | 'entries'>>,
): void {
  if (parts.base !== undefined) noteBase(partition, parts.base);
  enqueue(host, {
    partition,
    write: partitionWrite(partition.id, parts),
    mustSync: true,
    responses: [],
    snapshot: undefined,
  });
  markDirty(host, partition);
}

/**
 * Stores the commit index, which usually waits for an idle disk. Resolves when that and all requests before it are durable;
 * never, if the node fails first.
 */
export function enqueueCommit(host: Host, partition: Partition): Promise<void> {
  const { prevHardState: hardState } = partition.raft;
  const write = partitionWrite(partition.id, { hardState });
  return new Promise((onDurable) => {
    enqueue(host, {
      partition,
      write,
      mustSync: true,
      responses: [],
      snapshot: undefined,
      onDurable,
    });
    markDirty(host, partition);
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
