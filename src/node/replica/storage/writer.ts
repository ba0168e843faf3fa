// The node's only writer. The storage requests of all partitions form one batch with one sync; those that arrive
// during a write form the next batch (group commit without timers). Responses are released in the order of the
// requests, once these are durable. A failed write is never retried: the node stops. A write that a full disk
// rejected has stored nothing, so its requests stay at the head of the queue and are retried after a pause.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { PartitionWrite } from '../../../ports/wal.ts';
import { restartElectionTimer } from '../../../raft/raft.ts';
import type { StorageAppend } from '../../../raft/ready.ts';
import type { HardState, Message } from '../../../raft/types.ts';
import { nowMs } from '../../shared/context.ts';
import { noteDuration } from '../../shared/telemetry/probes.ts';
import { noteMarkStored, writeMark } from '../../shared/time/marks.ts';
import { trimCache } from '../apply/tail-cache.ts';
import { handOverAll } from '../leadership/giving-up.ts';
import { noteRangeStored } from '../ranges/screening.ts';
import { endLoan } from '../ranges/splitting.ts';
import { dropPassedDraft } from '../snapshots/receiving.ts';
import { enqueueRestore } from '../snapshots/restoring.ts';
import { noteBaseStored } from '../snapshots/stored.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { StorageRequest, StorageWriter } from '../state/writer.ts';
import { expectTurn, markIfWorking, sendMessage, stepPartition } from '../turns.ts';
import { enqueue, isDiskFull, isWriterBusy, noteBase, partitionWrite } from './queue.ts';

/** Ticks between two attempts to write to a full disk. */
const fullRetryTicks = 10;

/** Queues the storage work of a `Ready`. */
export function enqueueAppend(
  replicas: Replicas,
  partition: Partition,
  request: StorageAppend,
): void {
  const { hardState, snapshot, entries } = request;
  // Cached pages may contain entries of a superseded term from here on.
  if (entries[0] !== undefined) partition.pages.replaced(entries[0].index);
  const wasLazy = partition.storage.lazyHardState !== undefined;
  const promise = hardState && promiseOf(partition, hardState, request.mustKeepCommit);
  if (promise !== hardState && !wasLazy) replicas.writer.lazy.add(partition);
  if (promise === undefined && !request.mustSync && request.responses.length === 0) return;
  const write = partitionWrite(partition.id, {
    hardState: promise,
    base: snapshot,
    resetLog: snapshot !== undefined,
    entries,
  });
  if (snapshot !== undefined) {
    noteBase(partition, snapshot);
    partition.pages.clear();
  }
  enqueue(replicas, {
    partition,
    write,
    // Later acknowledgements depend on this configuration, so it must survive a crash.
    mustSync: request.mustSync || request.mustKeepCommit,
    responses: request.responses,
    snapshot,
  });
}

/**
 * Decides when a hard state is written. A new term or vote goes into the current batch. If only the commit index is
 * new, it waits for an idle disk: in a small batch, this row would cost more than the entries. The exception is a
 * commit index that covers a membership change, which must not be lost.
 */
function promiseOf(
  partition: Partition,
  hardState: HardState,
  mustKeepCommit: boolean,
): HardState | undefined {
  const { promised } = partition.storage;
  const isPromised = hardState.term === promised.term && hardState.votedFor === promised.votedFor;
  if (isPromised && !mustKeepCommit) {
    partition.storage.lazyHardState = hardState;
    return undefined;
  }
  partition.storage.promised = hardState;
  partition.storage.lazyHardState = undefined;
  return hardState;
}

/** Starts the next write if the disk is idle and something must become durable. */
export function startWrite(replicas: Replicas): void {
  const { writer } = replicas;
  if (isDiskFull(replicas) && replicas.node.isReplaying) failReplay(replicas);
  if (isWriterBusy(replicas) || isDiskFull(replicas) || replicas.node.state === 'failed') return;
  if (writer.queue.length === 0 && writer.meta.size === 0) return;
  const requests = takeRequests(writer);
  if (writer.meta.size === 0 && !requests.some((request) => request.mustSync)) {
    // Everything queued earlier is durable, and a commit index alone needs no write of its own.
    complete(replicas, requests);
    wakeIdleWaits(writer);
    return;
  }
  store(replicas, requests);
}

/** No timer retries a write while the node starts, so a step that waits for one would never end. */
function failReplay(replicas: Replicas): void {
  for (const { partition, onDurable } of replicas.writer.queue) {
    if (onDurable === undefined || partition.applying.isRestored) continue;
    const message = `the disk is full, and partition ${partition.id} must store a split or merge; make room, then start the node again`;
    replicas.loop.stopPartition(partition, new KommanderError(message, { code: 'DISK_FULL' }));
  }
}

/**
 * Retries a write that a full disk rejected. Called at every tick. Without requests, it writes only metadata, to find
 * out whether there is room again.
 */
export function retryWrite(replicas: Replicas): void {
  const { full } = replicas.writer;
  if (full === undefined || isWriterBusy(replicas) || replicas.node.state === 'failed') return;
  if (replicas.node.tickCount < full.retryAtTick) return;
  store(replicas, takeRequests(replicas.writer));
}

function takeRequests(writer: StorageWriter): readonly StorageRequest[] {
  const requests = writer.queue;
  writer.queue = [];
  return requests;
}

function store(replicas: Replicas, requests: readonly StorageRequest[]): void {
  const { writer } = replicas;
  const startMs = nowMs(replicas);
  writer.busySinceMs = startMs;
  const writes = requests.map((request) => request.write);
  write(replicas, writes, true).then(
    () => {
      writer.busySinceMs = undefined;
      const syncMs = nowMs(replicas) - startMs;
      writer.syncCount += 1;
      writer.syncMs += syncMs;
      noteDuration(replicas, 'sync', syncMs);
      noteRoom(replicas);
      // `resumeAfterWrite` runs it.
      expectTurn(replicas.turns);
      if (replicas.node.state !== 'failed') complete(replicas, requests);
      resumeAfterWrite(replicas);
    },
    (error: unknown) => {
      writer.busySinceMs = undefined;
      if (isKommanderError(error, 'DISK_FULL')) {
        // Nothing was written, so keep the order of the requests.
        writer.queue = [...requests, ...writer.queue];
        noteFull(replicas, error);
        resumeAfterWrite(replicas);
        return;
      }
      failWriter(replicas, error);
      wakeIdleWaits(writer);
    },
  );
}

function noteFull(replicas: Replicas, error: KommanderError): void {
  const { writer } = replicas;
  const retryAtTick = replicas.node.tickCount + fullRetryTicks;
  if (writer.full !== undefined) {
    writer.full.retryAtTick = retryAtTick;
    return;
  }
  writer.full = { sinceMs: nowMs(replicas), retryAtTick };
  replicas.observe({ level: 'error', name: 'disk-full', fields: { error } });
}

function noteRoom(replicas: Replicas): void {
  const { writer } = replicas;
  if (writer.full === undefined) return;
  const fullMs = nowMs(replicas) - writer.full.sinceMs;
  writer.full = undefined;
  replicas.observe({ level: 'info', name: 'disk-has-room', fields: { fullMs } });
}

/** Writes the waiting commit indexes, which only shorten a restart, and `lazyMeta`, without a sync. */
export async function flushLazyHardStates(replicas: Replicas): Promise<void> {
  const { writer } = replicas;
  if (isWriterBusy(replicas) || isDiskFull(replicas) || replicas.node.state === 'failed') return;
  if (writer.queue.length > 0) return;
  const flushed = [...writer.lazy].flatMap((partition) => {
    const {
      storage: { lazyHardState: hardState },
      stopped,
    } = partition;
    if (hardState !== undefined && stopped === undefined) return [{ partition, hardState }];
    writer.lazy.delete(partition);
    return [];
  });
  if (flushed.length === 0 && writer.lazyMeta.size === 0) return;
  writer.busySinceMs = nowMs(replicas);
  const writes = flushed.map(({ partition, hardState }) =>
    partitionWrite(partition.id, { hardState }),
  );
  try {
    await write(replicas, writes, false);
    for (const { partition, hardState } of flushed) {
      // A newer hard state, set during the write, waits for the next flush.
      if (partition.storage.lazyHardState === hardState)
        partition.storage.lazyHardState = undefined;
    }
  } catch (error) {
    if (isKommanderError(error, 'DISK_FULL')) noteFull(replicas, error);
    else failWriter(replicas, error);
  } finally {
    writer.busySinceMs = undefined;
  }
  resumeAfterWrite(replicas);
}

/** Continues the work that waited for an idle disk. */
function resumeAfterWrite(replicas: Replicas): void {
  const { writer } = replicas;
  for (const partition of writer.proposers) replicas.turns.dirty.add(partition);
  if (writer.proposers.size > 0) writer.proposers.clear();
  wakeIdleWaits(writer);
  replicas.loop.runTurn();
}

/** Resolves when no write is running or queued. */
export async function writerIdle(replicas: Replicas): Promise<void> {
  while (
    (isWriterBusy(replicas) || replicas.writer.queue.length > 0) &&
    replicas.node.state !== 'failed'
  ) {
    await new Promise<void>((resolve) => {
      replicas.writer.idleWaits.push(resolve);
      startWrite(replicas);
    });
  }
}

async function write(
  replicas: Replicas,
  writes: readonly PartitionWrite[],
  sync: boolean,
): Promise<void> {
  const { writer } = replicas;
  const meta = new Map<string, Uint8Array | undefined>();
  const required = writer.meta.size > 0 ? [...writer.meta] : [];
  if (required.length > 0 || writer.lazyMeta.size > 0) {
    for (const [key, value] of [...writer.lazyMeta, ...required]) meta.set(key, value);
    writer.lazyMeta.clear();
    writer.meta.clear();
  }
  const mark = writeMark(replicas.time, meta);
  try {
    await replicas.wal.write({ writes, meta, sync });
  } catch (error) {
    writer.meta = new Map([...required, ...writer.meta]);
    throw error;
  }
  noteMarkStored(replicas.time, meta);
  // Metadata alone does not count: peers would store each other's times for ever.
  if (!sync || writes.length === 0) return;
  writer.syncedAt = mark;
  writer.isSyncTold = false;
}

function complete(replicas: Replicas, requests: readonly StorageRequest[]): void {
  for (const request of requests) {
    try {
      completeOne(replicas, request);
    } catch (error) {
      // The responses of the other requests are durable all the same.
      replicas.loop.stopPartition(request.partition, error);
    }
  }
}

function completeOne(replicas: Replicas, request: StorageRequest): void {
  const { partition, write, responses, snapshot } = request;
  partition.storage.requests -= 1;
  partition.storage.requestBytes -= request.bytes;
  if (write.base !== undefined) {
    noteBaseStored(replicas, partition, write.base);
    dropPassedDraft(replicas, partition);
    endLoan(replicas, partition);
  }
  request.onDurable?.();
  if (partition.stopped !== undefined) return;
  if (snapshot !== undefined) enqueueRestore(replicas, partition, snapshot);
  for (const response of responses) deliver(replicas, partition, response);
  if (write.base !== undefined) noteRangeStored(replicas, partition);
  trimCache(partition, replicas.partitions.size);
  markIfWorking(replicas, partition);
}

function deliver(replicas: Replicas, partition: Partition, response: Message): void {
  // The election timer starts when the vote is durable, so that a slow disk does not shorten the campaign.
  const isVote = response.type === 'requestVoteResponse' && !response.preVote && !response.rejected;
  if (isVote) restartElectionTimer(partition.raft);
  if (!('to' in response) || response.to === partition.raft.id) {
    stepPartition(replicas, partition, response);
  } else {
    sendMessage(replicas, partition, response);
  }
}

function wakeIdleWaits(writer: StorageWriter): void {
  const waits = writer.idleWaits;
  writer.idleWaits = [];
  for (const wake of waits) wake();
}

function failWriter(replicas: Replicas, cause: unknown): void {
  handOverAll(replicas);
  const error = new KommanderError(
    'the log could not be written, and the node stopped taking part in the cluster; check the disk, then restart the node',
    { code: 'WAL_FAILED', cause },
  );
  replicas.failNode(error);
}
