// The node's only writer. The storage requests of all partitions form one batch with one sync; those that arrive
// during a write form the next batch (group commit without timers). Responses are released in the order of the
// requests, once these are durable. A failed write is never retried: the node stops. A write that a full disk
// rejected has stored nothing, so its requests stay at the head of the queue and are retried after a pause.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { PartitionWrite } from '../../../ports/wal.ts';
import { restartElectionTimer } from '../../../raft/raft.ts';
import type { StorageAppend } from '../../../raft/ready.ts';
import type { HardState, Message } from '../../../raft/types.ts';
import { type Host, nowMs } from '../../host.ts';
import { noteDuration } from '../../shared/telemetry/probes.ts';
import { noteMarkStored, writeMark } from '../../shared/time/marks.ts';
import { trimCache } from '../apply/tail-cache.ts';
import { handOverAll } from '../leadership/leadership.ts';
import { noteRangeStored } from '../ranges/screening.ts';
import { endLoan } from '../ranges/splitting.ts';
import { dropPassedDraft } from '../snapshots/receiving.ts';
import { enqueueRestore } from '../snapshots/restoring.ts';
import { noteBaseStored } from '../snapshots/stored.ts';
import type { Partition } from '../state/partition.ts';
import type { StorageRequest, StorageWriter } from '../state/writer.ts';
import { markIfWorking, sendMessage, stepPartition } from '../turns.ts';
import { enqueue, isDiskFull, isWriterBusy, noteBase, partitionWrite } from './queue.ts';

/** Ticks between two attempts to write to a full disk. */
const fullRetryTicks = 10;

/** Queues the storage work of a `Ready`. */
export function enqueueAppend(host: Host, partition: Partition, request: StorageAppend): void {
  const { hardState, snapshot, entries } = request;
  // Cached pages may contain entries of a superseded term from here on.
  if (entries[0] !== undefined) partition.pages.replaced(entries[0].index);
  const wasLazy = partition.storage.lazyHardState !== undefined;
  const promise = hardState && promiseOf(partition, hardState, request.mustKeepCommit);
  if (promise !== hardState && !wasLazy) host.writer.lazy.add(partition);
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
  enqueue(host, {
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
export function startWrite(host: Host): void {
  const { writer } = host;
  if (isDiskFull(host) && host.isReplaying) failReplay(host);
  if (isWriterBusy(host) || isDiskFull(host) || host.state === 'failed') return;
  if (writer.queue.length === 0 && writer.meta.size === 0) return;
  const requests = takeRequests(writer);
  if (writer.meta.size === 0 && !requests.some((request) => request.mustSync)) {
    // Everything queued earlier is durable, and a commit index alone needs no write of its own.
    complete(host, requests);
    wakeIdleWaits(writer);
    return;
  }
  store(host, requests);
}

/** No timer retries a write while the node starts, so a step that waits for one would never end. */
function failReplay(host: Host): void {
  for (const { partition, onDurable } of host.writer.queue) {
    if (onDurable === undefined || partition.applying.isRestored) continue;
    const message = `the disk is full, and partition ${partition.id} must store a split or merge; make room, then start the node again`;
    host.loop.stopPartition(partition, new KommanderError(message, { code: 'DISK_FULL' }));
  }
}

/**
 * Retries a write that a full disk rejected. Called at every tick. Without requests, it writes only metadata, to find
 * out whether there is room again.
 */
export function retryWrite(host: Host): void {
  const { full } = host.writer;
  if (full === undefined || isWriterBusy(host) || host.state === 'failed') return;
  if (host.tickCount < full.retryAtTick) return;
  store(host, takeRequests(host.writer));
}

function takeRequests(writer: StorageWriter): readonly StorageRequest[] {
  const requests = writer.queue;
  writer.queue = [];
  return requests;
}

function store(host: Host, requests: readonly StorageRequest[]): void {
  const { writer } = host;
  const startMs = nowMs(host);
  writer.busySinceMs = startMs;
  const writes = requests.map((request) => request.write);
  write(host, writes, true).then(
    () => {
      writer.busySinceMs = undefined;
      const syncMs = nowMs(host) - startMs;
      writer.syncCount += 1;
      writer.syncMs += syncMs;
      noteDuration(host, 'sync', syncMs);
      noteRoom(host);
      // `resumeAfterWrite` runs it.
      host.isTurnScheduled = true;
      if (host.state !== 'failed') complete(host, requests);
      resumeAfterWrite(host);
    },
    (error: unknown) => {
      writer.busySinceMs = undefined;
      if (isKommanderError(error, 'DISK_FULL')) {
        // Nothing was written, so keep the order of the requests.
        writer.queue = [...requests, ...writer.queue];
        noteFull(host, error);
        resumeAfterWrite(host);
        return;
      }
      failWriter(host, error);
      wakeIdleWaits(writer);
    },
  );
}

function noteFull(host: Host, error: KommanderError): void {
  const { writer } = host;
  const retryAtTick = host.tickCount + fullRetryTicks;
  if (writer.full !== undefined) {
    writer.full.retryAtTick = retryAtTick;
    return;
  }
  writer.full = { sinceMs: nowMs(host), retryAtTick };
  host.observe({ level: 'error', name: 'disk-full', fields: { error } });
}

function noteRoom(host: Host): void {
  const { writer } = host;
  if (writer.full === undefined) return;
  const fullMs = nowMs(host) - writer.full.sinceMs;
  writer.full = undefined;
  host.observe({ level: 'info', name: 'disk-has-room', fields: { fullMs } });
}

/** Writes the waiting commit indexes, which only shorten a restart, and `lazyMeta`, without a sync. */
export async function flushLazyHardStates(host: Host): Promise<void> {
  const { writer } = host;
  if (isWriterBusy(host) || isDiskFull(host) || host.state === 'failed') return;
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
  writer.busySinceMs = nowMs(host);
  const writes = flushed.map(({ partition, hardState }) =>
    partitionWrite(partition.id, { hardState }),
  );
  try {
    await write(host, writes, false);
    for (const { partition, hardState } of flushed) {
      // A newer hard state, set during the write, waits for the next flush.
      if (partition.storage.lazyHardState === hardState)
        partition.storage.lazyHardState = undefined;
    }
  } catch (error) {
    if (isKommanderError(error, 'DISK_FULL')) noteFull(host, error);
    else failWriter(host, error);
  } finally {
    writer.busySinceMs = undefined;
  }
  resumeAfterWrite(host);
}

/** Continues the work that waited for an idle disk. */
function resumeAfterWrite(host: Host): void {
  const { writer } = host;
  for (const partition of writer.proposers) host.dirty.add(partition);
  if (writer.proposers.size > 0) writer.proposers.clear();
  wakeIdleWaits(writer);
  host.loop.runTurn();
}

/** Resolves when no write is running or queued. */
export async function writerIdle(host: Host): Promise<void> {
  while ((isWriterBusy(host) || host.writer.queue.length > 0) && host.state !== 'failed') {
    await new Promise<void>((resolve) => {
      host.writer.idleWaits.push(resolve);
      startWrite(host);
    });
  }
}

async function write(host: Host, writes: readonly PartitionWrite[], sync: boolean): Promise<void> {
  const { writer } = host;
  const meta = new Map<string, Uint8Array | undefined>();
  const required = writer.meta.size > 0 ? [...writer.meta] : [];
  if (required.length > 0 || writer.lazyMeta.size > 0) {
    for (const [key, value] of [...writer.lazyMeta, ...required]) meta.set(key, value);
    writer.lazyMeta.clear();
    writer.meta.clear();
  }
  const mark = writeMark(host.time, meta);
  try {
    await host.wal.write({ writes, meta, sync });
  } catch (error) {
    writer.meta = new Map([...required, ...writer.meta]);
    throw error;
  }
  noteMarkStored(host.time, meta);
  // Metadata alone does not count: peers would store each other's times for ever.
  if (!sync || writes.length === 0) return;
  writer.syncedAt = mark;
  writer.isSyncTold = false;
}

function complete(host: Host, requests: readonly StorageRequest[]): void {
  for (const request of requests) {
    try {
      completeOne(host, request);
    } catch (error) {
      // The responses of the other requests are durable all the same.
      host.loop.stopPartition(request.partition, error);
    }
  }
}

function completeOne(host: Host, request: StorageRequest): void {
  const { partition, write, responses, snapshot } = request;
  partition.storage.requests -= 1;
  partition.storage.requestBytes -= request.bytes;
  if (write.base !== undefined) {
    noteBaseStored(host, partition, write.base);
    dropPassedDraft(host, partition);
    endLoan(host, partition);
  }
  request.onDurable?.();
  if (partition.stopped !== undefined) return;
  if (snapshot !== undefined) enqueueRestore(host, partition, snapshot);
  for (const response of responses) deliver(host, partition, response);
  if (write.base !== undefined) noteRangeStored(host, partition);
  trimCache(host, partition);
  markIfWorking(host, partition);
}

function deliver(host: Host, partition: Partition, response: Message): void {
  // The election timer starts when the vote is durable, so that a slow disk does not shorten the campaign.
  const isVote = response.type === 'requestVoteResponse' && !response.preVote && !response.rejected;
  if (isVote) restartElectionTimer(partition.raft);
  if (!('to' in response) || response.to === partition.raft.id) {
    stepPartition(host, partition, response);
  } else {
    sendMessage(host, partition, response);
  }
}

function wakeIdleWaits(writer: StorageWriter): void {
  const waits = writer.idleWaits;
  writer.idleWaits = [];
  for (const wake of waits) wake();
}

function failWriter(host: Host, cause: unknown): void {
  handOverAll(host);
  const error = new KommanderError(
    'the log could not be written, and the node stopped taking part in the cluster; check the disk, then restart the node',
    { code: 'WAL_FAILED', cause },
  );
  host.loop.failNode(error);
}
