// Queues what the node's only writer (`writer.ts`) has to store: the requests of all partitions, in
// order, and the node's metadata. A hard state (term, vote and commit index) in which only the
// commit index is new is not queued. It is "lazy", and is written when the disk is idle.

import { assert } from '../../../base/assert.ts';
import type { PartitionId, PartitionWrite } from '../../../ports/wal.ts';
import type { StorageAppend } from '../../../raft/ready.ts';
import type { HardState } from '../../../raft/types.ts';
import { payloadBytesOf } from '../../../raft/types.ts';
import { descriptorOf, noteTimestamps, storedName } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { StorageRequest } from '../state/writer.ts';
import { markDirty } from '../turns.ts';

/**
 * Limit of a partition's queue, in multiples of what a leader may have in flight. This leaves room
 * for a few changes of leader.
 */
const queuedWindowsMax = 16;

export function isWriterBusy(replicas: Replicas): boolean {
  return replicas.writer.busySinceMs !== undefined;
}

export function isDiskFull(replicas: Replicas): boolean {
  return replicas.writer.fullSinceMs !== undefined;
}

/**
 * Whether a partition's queue is full. If the disk does not respond or is full for hours, further
 * messages are dropped rather than queued, and Raft repeats them later.
 */
export function isQueueFull(
  { settings: { inflightMessagesMax, inflightBytesMax } }: Replicas,
  { storage: { requests, requestBytes } }: Partition,
): boolean {
  const isLong = requests >= queuedWindowsMax * inflightMessagesMax;
  return isLong || requestBytes >= queuedWindowsMax * inflightBytesMax;
}

/** Queues the storage work of a `Ready`. */
export function enqueueAppend(
  replicas: Replicas,
  partition: Partition,
  request: StorageAppend,
): void {
  const { hardState, snapshot, entries, responses } = request;
  // Cached pages may contain entries of a superseded term from here on.
  if (entries[0] !== undefined) partition.pages.invalidateFrom(entries[0].index);
  noteTimestamps(replicas.time, entries);
  const wasLazy = partition.storage.lazyHardState !== undefined;
  const hardStateToWrite = hardState && promiseOf(partition, hardState, request.mustKeepCommit);
  if (hardStateToWrite !== hardState && !wasLazy) {
    replicas.writer.withLazyHardState.add(partition);
    replicas.onShortcut?.('commitStoredLazily', partition.id);
  }
  if (hardStateToWrite === undefined && !request.mustSync && responses.length === 0) return;
  const write = partitionWrite(partition.id, {
    hardState: hardStateToWrite,
    base: snapshot,
    resetLog: snapshot !== undefined,
    entries,
  });
  if (snapshot !== undefined) partition.pages.clear();
  // Later acknowledgements depend on a committed configuration, so it must survive a crash.
  const mustSync = request.mustSync || request.mustKeepCommit;
  enqueue(replicas, { partition, write, mustSync, responses, snapshot });
}

/**
 * Stores a new base (the state at which the log begins) after a checkpoint, or compacts the log
 * below the current one.
 */
export function enqueueBase(
  replicas: Replicas,
  partition: Partition,
  parts: Partial<Omit<PartitionWrite, 'partitionId' | 'entries'>>,
): void {
  enqueue(replicas, { partition, write: partitionWrite(partition.id, parts) });
  markDirty(replicas, partition);
}

/**
 * Stores the commit index with the next batch, instead of waiting for an idle disk. Resolves when
 * the commit index and all requests before it are durable; never, if the node fails first.
 *
 * @param behind another partition, whose core has something to store that it has not handed out
 * yet. The commit index is queued only after that.
 */
export function enqueueCommit(
  replicas: Replicas,
  partition: Partition,
  { behind }: { readonly behind?: Partition } = {},
): Promise<void> {
  return new Promise((onDurable) => {
    const enqueueNow = (): void => {
      const write = partitionWrite(partition.id, { hardState: partition.raft.prevHardState });
      enqueue(replicas, { partition, write, onDurable });
    };
    if (behind === undefined) enqueueNow();
    else replicas.writer.trailingRequests.push(enqueueNow);
    markDirty(replicas, behind ?? partition);
  });
}

/** Queues the requests that had to wait until the loop has taken the work of all dirty cores. */
export function enqueueTrailing({ writer: { trailingRequests } }: Replicas): void {
  while (trailingRequests.length > 0) trailingRequests.shift()?.();
}

/** Makes the loop return to the partition's queued proposals when the running write has ended. */
export function proposeAfterWrite({ writer }: Replicas, partition: Partition): void {
  writer.waitingProposers.add(partition);
}

/** Stores metadata of the node with the next write, which the next turn starts. */
export function storeMeta({ writer }: Replicas, key: string, value: Uint8Array): void {
  writer.meta.set(key, value);
}

/** Stores metadata that is not worth a sync of its own. */
export function storeMetaLazily({ writer }: Replicas, key: string, value: Uint8Array): void {
  (writer.meta.has(key) ? writer.meta : writer.lazyMeta).set(key, value);
}

/** Whether everything given to `storeMeta` is durable. */
export function isMetaStored(replicas: Replicas): boolean {
  return replicas.writer.meta.size === 0 && !isWriterBusy(replicas);
}

/** Takes a durable request out of the counts of its partition. */
export function dequeue({ partition: { storage }, write, bytes }: StorageRequest): void {
  assert(storage.requests > 0, 'a request is completed once');
  storage.requests -= 1;
  storage.requestBytes -= bytes;
  if (write.base === undefined) return;
  storage.baseNames.shift();
  storage.durableBase = descriptorOf(write.base.data);
}

/** A partition's part of a batch. Fields missing in `parts` leave the stored values unchanged. */
export function partitionWrite(
  partitionId: PartitionId,
  parts: Partial<PartitionWrite>,
): PartitionWrite {
  const { hardState, base, resetLog = false, entries = [], compactThroughIndex } = parts;
  return { partitionId, hardState, base, resetLog, entries, compactThroughIndex };
}

function enqueue(
  replicas: Replicas,
  parts: Pick<StorageRequest, 'partition' | 'write'> & Partial<StorageRequest>,
): void {
  const { partition, write, mustSync = true, responses = [], snapshot, onDurable } = parts;
  const { storage } = partition;
  const bytes = payloadBytesOf(write.entries);
  if (write.base !== undefined) {
    storage.baseIndex = write.base.index;
    storage.baseNames.push(storedName(write.base.data));
  }
  storage.requests += 1;
  storage.requestBytes += bytes;
  replicas.writer.queue.push({ bytes, partition, write, mustSync, responses, snapshot, onDurable });
}

/**
 * Decides when a hard state is written. A new term or vote goes into the current batch. If only the
 * commit index is new, it waits for an idle disk: in a small batch, writing the hard state would
 * cost more than the entries. The exception is a commit index that covers a membership change,
 * which must not be lost.
 * @returns the hard state to write now; undefined if it waits
 */
function promiseOf(
  partition: Partition,
  hardState: HardState,
  mustKeepCommit: boolean,
): HardState | undefined {
  const { lastHardState } = partition.storage;
  const isPromised =
    hardState.term === lastHardState.term && hardState.votedFor === lastHardState.votedFor;
  if (isPromised && !mustKeepCommit) {
    partition.storage.lazyHardState = hardState;
    return undefined;
  }
  partition.storage.lastHardState = hardState;
  partition.storage.lazyHardState = undefined;
  return hardState;
}
