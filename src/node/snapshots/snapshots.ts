// Checkpoints and snapshots (§7). A checkpoint is a log entry. When a replica applies it, it stores the state
// machine's state as a snapshot, makes that the base of the stored log, and compacts the log below it, except for a
// tail that serves slow followers. The order is safe against crashes: first the snapshot is complete and synced, then
// the base refers to it, and only when the base is durable are older snapshots removed. `snapshot-sending.ts` and
// `snapshot-receiving.ts` transfer snapshots between replicas.

import { must } from '../../base/assert.ts';
import { KommanderError, withoutEffect } from '../../base/errors.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import type { LogBase } from '../../ports/wal.ts';
import { termAt } from '../../raft/log.ts';
import type { ConfState, Entry, LogIndex, Snapshot, Term } from '../../raft/types.ts';
import { type Host, nowMs, retryAtMs } from '../host.ts';
import { type Partition, snapshotOf } from '../partition.ts';
import { enqueueBase } from '../storage/storage-queue.ts';
import { markDirty } from '../turns.ts';
import { allowCompaction, membersIndex } from './retention.ts';
import {
  encodeDescriptor,
  machinePart,
  type NamedSnapshot,
  ownName,
  type SnapshotDescriptor,
  storedName,
} from './snapshot-descriptor.ts';
import {
  appendAll,
  closeStateStream,
  openStateStream,
  type StateStream,
  StateStreamError,
} from './snapshot-stream.ts';
import type { SnapshotWait } from './state.ts';
import { discarded, holdSnapshot, isStoreFailure, sweepSnapshots } from './stored-snapshots.ts';

/** Snapshots that a node writes at a time; each has an open file and a buffer in memory. */
const writesMax = 4;

/** The log position of a snapshot, and what else describes the state there. */
interface Place {
  readonly index: LogIndex;
  readonly term: Term;
  readonly confState: ConfState;
  readonly descriptor: Pick<SnapshotDescriptor, 'clock' | 'machineIndex' | 'range'>;
}

/**
 * Applies a checkpoint entry.
 *
 * @returns a promise if the next entries have to wait for it
 */
export function takeCheckpoint(
  host: Host,
  partition: Partition,
  entry: Entry,
): Promise<void> | undefined {
  const { machine } = partition;
  const position = { index: entry.index, term: entry.term };
  // There is no state to store: a restart begins at the checkpoint.
  if (machine === undefined) {
    const { confState } = partition.raft;
    const base = { ...position, confState, data: undefined };
    if (base.index >= partition.storage.baseIndex) partition.snapshots.latest = snapshotOf(base);
    storeBase(host, partition, base, membersIndex(host, entry));
    return undefined;
  }
  // The base of a sealed partition must remain a snapshot: the target of its merge reads it.
  if (machine.appliedIndex !== undefined && partition.ranging.applied.sealedFor === undefined)
    return markDurable(host, partition, position, machine);
  // Without `snapshot()`, a restart needs the whole log.
  if (machine.snapshot === undefined) return undefined;
  return takeSnapshot(host, partition, position);
}

/**
 * Takes a snapshot of the state that is applied now.
 *
 * @returns a promise if the next entries have to wait for it
 */
export function takeDueSnapshot(
  host: Host,
  partition: Partition,
  why: 'peer' | 'checkpoint',
): Promise<void> | undefined {
  const { raft } = partition;
  const { lastApplied: index } = partition.applying;
  if (why === 'peer' && partition.snapshots.latest !== undefined) return undefined;
  // It would get the name of the stored one.
  if (partition.snapshots.latest?.index === index) return undefined;
  const term = termAt(raft.log, index);
  // A snapshot from the leader has replaced the log in the meantime. It also serves those that wait for this one.
  if (term === undefined) return undefined;
  return takeSnapshot(host, partition, { index, term });
}

/**
 * For a state machine with its own store: moves the log's base up to what that store has made durable.
 */
async function markDurable(
  host: Host,
  partition: Partition,
  position: { readonly index: LogIndex; readonly term: Term },
  machine: StateMachine,
): Promise<void> {
  const { confState, confIndex, log } = partition.raft;
  const givenIndex = Math.min(partition.applying.machineIndex, position.index);
  const clock = host.hybridClock.now();
  const durableIndex = await durableIndexOf(partition, machine);
  if (durableIndex === undefined) return;
  // If the store has every entry given to the machine, the rest up to `position` does not concern the machine.
  const index = durableIndex >= givenIndex ? position.index : durableIndex;
  const term = termAt(log, index);
  const { applied: range, sinceIndex } = partition.ranging;
  // The members and the range at `index` are unknown if they changed later. Leave it to the next checkpoint.
  if (index < Math.max(confIndex, sinceIndex) || term === undefined) return;
  const machineIndex = Math.min(givenIndex, durableIndex);
  const data = encodeDescriptor({ stored: undefined, clock, machineIndex, parts: [], range });
  storeBase(host, partition, { index, term, confState, data });
}

/**
 * The last entry that the machine's own store has made durable; undefined for a machine without a store.
 *
 * @throws APPLY_FAILED `appliedIndex()` failed
 */
export async function durableIndexOf(
  partition: Partition,
  machine: StateMachine,
): Promise<LogIndex | undefined> {
  if (machine.appliedIndex === undefined) return undefined;
  try {
    const index = await machine.appliedIndex();
    if (Number.isSafeInteger(index) && index >= 0) return index;
    throw new TypeError(
      `appliedIndex() returned ${index}; it must be a log index, or 0 if nothing is stored`,
    );
  } catch (cause) {
    throw new KommanderError(
      `the state machine of partition ${partition.id} failed in appliedIndex(); fix the state machine, then restart the node`,
      { code: 'APPLY_FAILED', details: { partitionId: partition.id }, cause },
    );
  }
}

function takeSnapshot(
  host: Host,
  partition: Partition,
  position: { readonly index: LogIndex; readonly term: Term },
): Promise<void> | undefined {
  if (partition.snapshots.taking !== undefined) {
    // One snapshot at a time. When it is done, the next one covers everything applied by then.
    partition.snapshots.isCheckpointDue = true;
    return undefined;
  }
  const { raft } = partition;
  const { machineIndex } = partition.applying;
  const clock = host.hybridClock.now();
  // After a restart, a machine with its own store can be ahead of the log. `machineIndex` says which entry its state
  // has reached.
  const place = {
    ...position,
    confState: raft.confState,
    descriptor: { clock, machineIndex, range: partition.ranging.applied },
  };
  const { promise, resolve } = Promise.withResolvers<void>();
  partition.snapshots.taking = promise;
  return produceState(host, partition, place, (failure) => {
    partition.snapshots.taking = undefined;
    resolve();
    if (failure !== undefined) noteNotStored(host, partition, failure);
    settleSnapshotWait(host, partition);
    if (!partition.snapshots.isCheckpointDue) return;
    partition.snapshots.isCheckpointDue = false;
    if (partition.stopped === undefined) wantSnapshot(host, partition, 'checkpoint');
  });
}

/**
 * Fails the backup that waits for the snapshot. Peers ask again with every message, so their next attempt is delayed.
 */
function noteNotStored(host: Host, partition: Partition, failure: KommanderError): void {
  partition.snapshots.forPeerNotBeforeMs = retryAtMs(host);
  partition.snapshots.wait?.wait.fail(withoutEffect(failure));
}

/**
 * Resolves when entries may be applied again. Calls `done` when the snapshot is stored or has failed.
 */
async function produceState(
  host: Host,
  partition: Partition,
  place: Place,
  done: (failure: KommanderError | undefined) => void,
): Promise<void> {
  const machine = must(partition.machine, 'only a partition with a state machine has a state');
  let isFixed = machine.concurrentSnapshots === true;
  let stream: StateStream;
  try {
    const source = await machine.snapshot?.();
    if (source instanceof Uint8Array) isFixed = true;
    stream = await openStateStream(source);
  } catch (error) {
    done(undefined);
    throw snapshotFailed(
      partition,
      place.index,
      error instanceof StateStreamError ? error.cause : error,
    );
  }
  let failure: KommanderError | undefined;
  const work = store(host, partition, place, stream)
    .then((reason) => {
      failure = reason;
    })
    .finally(() => done(failure));
  host.snapshots.work.add(work);
  work.then(
    () => host.snapshots.work.delete(work),
    () => host.snapshots.work.delete(work),
  );
  if (!isFixed) return work;
  work.catch((error: unknown) => host.loop.stopPartition(partition, error));
}

function snapshotFailed(partition: Partition, index: LogIndex, cause: unknown): KommanderError {
  return new KommanderError(
    `the state machine of partition ${partition.id} failed in snapshot() at index ${index}, and the replica stopped; fix the state machine, then restart the node`,
    { code: 'APPLY_FAILED', details: { partitionId: partition.id, index }, cause },
  );
}

/**
 * Stores the state and makes it the log's base.
 *
 * @returns the disk error if it could not be stored; the log is unchanged then
 */
async function store(
  host: Host,
  partition: Partition,
  place: Place,
  stream: StateStream,
): Promise<KommanderError | undefined> {
  await takeSlot(host);
  try {
    const data = await write(host, partition, place, stream);
    if (data === undefined) return undefined;
    const { index, term, confState } = place;
    useSnapshot(host, partition, { index, term, confState, data });
    return undefined;
  } catch (error) {
    if (error instanceof StateStreamError)
      throw snapshotFailed(partition, place.index, error.cause);
    if (!isStoreFailure(error)) throw error;
    const fields = { partitionId: partition.id, index: place.index, error };
    host.observe({ level: 'error', name: 'snapshot-not-stored', fields });
    return error;
  } finally {
    leaveSlot(host);
    await closeStateStream(stream);
  }
}

/** @returns the snapshot's descriptor; undefined if the snapshot is no longer needed */
async function write(
  host: Host,
  partition: Partition,
  place: Place,
  stream: StateStream,
): Promise<Uint8Array | undefined> {
  const name = ownName(partition.id, place);
  const { log } = partition.raft;
  // A snapshot from the leader may replace the log before this one is complete.
  const isOver = (): boolean =>
    isHostStopped(host) || partition.stopped !== undefined || place.index < log.compactedIndex;
  const stored = await writeState(host, stream, { name, isOver });
  if (stored === undefined) return undefined;
  partition.snapshots.names.add(name);
  const parts = [{ name: machinePart, byteLength: stored.byteLength }];
  return encodeDescriptor({ stored, ...place.descriptor, parts });
}

/**
 * Writes a state to the store of snapshots. @returns undefined if `isOver` ended it
 *
 * @throws StateStreamError, DISK_FULL, WAL_FAILED
 */
export async function writeState(
  host: Host,
  stream: StateStream,
  { name, isOver }: { readonly name: string; readonly isOver: () => boolean },
): Promise<NamedSnapshot | undefined> {
  const writer = await host.wal.snapshots.create(name);
  try {
    const byteLength = await appendAll(writer, stream, isOver);
    if (byteLength !== undefined) return { name, ...(await writer.finish()) };
  } catch (error) {
    await discarded(host, writer.discard());
    throw error;
  }
  await discarded(host, writer.discard());
  return undefined;
}

/** Whether the node has stopped or is past its last write. */
export function isHostStopped(host: Host): boolean {
  return host.isDrained || host.state === 'failed' || host.state === 'closed';
}

async function takeSlot(host: Host): Promise<void> {
  if (host.snapshots.writes.count < writesMax) {
    host.snapshots.writes.count += 1;
    return;
  }
  // `leaveSlot` passes its slot on to the first in the queue.
  await new Promise<void>((resolve) => host.snapshots.writes.waiting.push(resolve));
}

function leaveSlot({ snapshots: { writes } }: Host): void {
  const next = writes.waiting.shift();
  if (next === undefined) writes.count -= 1;
  else next();
}

/** Makes a stored snapshot the log's base, and the one that peers get. */
function useSnapshot(host: Host, partition: Partition, snapshot: Snapshot): void {
  if (partition.stopped !== undefined) return;
  // A snapshot from the leader may have replaced the log beyond this index in the meantime.
  if (snapshot.index < partition.raft.log.compactedIndex) {
    sweepSnapshots(host, partition);
    return;
  }
  partition.snapshots.latest = snapshot;
  storeBase(host, partition, snapshot);
  sweepSnapshots(host, partition);
}

function storeBase(
  host: Host,
  partition: Partition,
  base: LogBase,
  membersIndex: LogIndex = base.index,
): void {
  // Leave the files of a stopped replica as they are, for the diagnosis.
  if (partition.stopped !== undefined) return;
  const { log } = partition.raft;
  // A newer base was stored in the meantime.
  if (base.index < Math.max(log.compactedIndex, partition.storage.baseIndex)) return;
  enqueueBase(host, partition, { base });
  allowCompaction(host, partition, { index: base.index, membersIndex });
}

/**
 * Queues a snapshot behind the entries that are already waiting to be applied.
 *
 * @param why a peer needs one, or a checkpoint was applied while another snapshot was in progress
 */
export function wantSnapshot(host: Host, partition: Partition, why: 'peer' | 'checkpoint'): void {
  const { machine } = partition;
  if (machine?.snapshot === undefined || partition.snapshots.taking !== undefined) return;
  if (why === 'peer' && nowMs(host) < partition.snapshots.forPeerNotBeforeMs) return;
  if (partition.applying.units.some((unit) => unit.kind === 'snapshot')) return;
  partition.applying.units.push({ kind: 'snapshot', why });
  host.toApply.add(partition);
  markDirty(host, partition);
}

/** Queues a snapshot unless one at `index` or later is stored, or the disk has just refused one. */
export function wantSnapshotFrom(host: Host, partition: Partition, index: LogIndex): void {
  const { latest, forPeerNotBeforeMs } = partition.snapshots;
  if ((latest?.index ?? 0) < index && nowMs(host) >= forPeerNotBeforeMs)
    wantSnapshot(host, partition, 'checkpoint');
}

/**
 * Waits for a snapshot on behalf of a backup, one at a time. The snapshot is held; the backup must release it.
 */
export function submitSnapshotWait(host: Host, partition: Partition, wanted: SnapshotWait): void {
  partition.snapshots.wait = wanted;
  settleSnapshotWait(host, partition);
}

export function settleSnapshotWait(host: Host, partition: Partition): void {
  const { wait: wanted, latest: snapshot } = partition.snapshots;
  if (wanted === undefined) return;
  const isStored = snapshot !== undefined && snapshot.index >= wanted.index;
  if (!isStored && !wanted.wait.isSettled) {
    if (partition.stopped === undefined) wantSnapshot(host, partition, 'checkpoint');
    return;
  }
  partition.snapshots.wait = undefined;
  if (!isStored || wanted.wait.isSettled) return;
  holdSnapshot(partition, storedName(snapshot.data));
  wanted.wait.succeed(snapshot);
}
