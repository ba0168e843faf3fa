// Receives a snapshot from the leader:
//
// 1. The leader's `installSnapshot` message only announces the snapshot: its index, size and
//    checksum (its `identity`). The replica opens a file, and answers how many bytes it has
//    already.
// 2. The pieces (chunks) arrive, and are queued. `receiveAll` writes them, and reports its
//    progress.
// 3. Once the file is complete and synced, the core gets the announcement, and installs the
//    snapshot in order with appends.
//
// An unfinished file (the `draftName`) survives lost connections, leader changes and restarts: a
// later transfer of the same bytes resumes it. A new leader may announce a snapshot with other
// bytes. Starting over at every change of leader might never end, so the replica may instead fetch
// the remaining pieces from the former leader (`receive.fetch`, `resumed-transfer.ts`), unless
// the new one is much quicker (`rival-transfer.ts`).

import { crc32 } from 'node:zlib';
import { assert } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { changeAt } from '../../../cluster/partition-map.ts';
import type { SnapshotFacts, SnapshotWriter } from '../../../ports/snapshot-store.ts';
import {
  Lane,
  type NodeId,
  type SnapshotPieceItem,
  type SnapshotProgressItem,
} from '../../../ports/transport.ts';
import { fromPresentLeader, withSnapshotData } from '../../../raft/derived-messages.ts';
import { refuseSnapshot } from '../../../raft/raft.ts';
import type { InstallSnapshot } from '../../../raft/types.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import {
  decodeDescriptor,
  encodeDescriptor,
  isNodeStopped,
  mergeTimestamp,
  nowMs,
  pieceBytesMax,
  receivedName,
  receivedPosition,
  retryAtMs,
} from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { isNeededBySplit } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { SnapshotReceive } from '../state/snapshots.ts';
import { guard, markDirty, stepPartition } from '../turns.ts';
import { endOutgoingTransfers, entriesAhead, isSameSnapshot, transmit } from './pieces.ts';
import {
  askForPieces,
  beginFetching,
  isWorthFinishing,
  patienceLimits,
  remindMembers,
  tickFetching,
} from './resumed-transfer.ts';
import { noteRivalPiece, reviewRival, timeRival } from './rival-transfer.ts';
import { admitsSnapshot } from './saved-index.ts';
import {
  awaitRemoval,
  isSnapshotNeeded,
  isStoreFailure,
  removeSnapshot,
  sweepSnapshots,
} from './stored.ts';
import { agedBytes, windowBytesMax, windowBytesMin } from './window.ts';

/** Size limit of a snapshot that a node accepts. */
const snapshotBytesMax = 1_099_511_627_776;
/**
 * Snapshots that a node receives at a time; each has a file open. Leaders announce the others again
 * later.
 */
const receivesMax = 64;

/**
 * Handles a leader's announcement of a snapshot. The leader sends the pieces once it knows how much
 * of the snapshot this replica already has. The caller has checked that the announcement's term is
 * not older than the core's. An announcement older than the current transfer comes from a deposed
 * leader and is ignored.
 *
 * @throws MalformedBytesError the announcement cannot be decoded
 */
export function beginSnapshotReceive(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  message: InstallSnapshot,
): void {
  assert(
    message.term >= partition.raft.currentTerm,
    'the announcement does not come from a deposed leader',
  );
  const currentReceive = partition.snapshots.receive;
  if (currentReceive !== undefined && message.term < currentReceive.message.term) return;
  if (!admitsSnapshot(replicas, partition, message.snapshot)) return;
  const { index, data } = message.snapshot;
  if (index <= partition.raft.log.commitIndex || data.byteLength === 0) {
    // Either the core already has these entries and says so, or the snapshot has no state and so no
    // pieces follow.
    stepPartition(replicas, partition, message);
    markDirty(replicas, partition);
    return;
  }
  const announced = readAnnouncement(replicas, partition, message);
  if (announced === undefined || isTooEarly(replicas, partition, announced.descriptor)) return;
  const aheadCount = entriesAhead(partition, message.snapshot);
  const name = receivedName(partition.id, announced.identity, aheadCount);
  // The same bytes are announced again, perhaps by a new leader: continue with that sender.
  if (currentReceive !== undefined && !currentReceive.isFinished && currentReceive.name === name) {
    currentReceive.from = from;
    currentReceive.message = message;
    currentReceive.silentTicks = 0;
    currentReceive.fetch = undefined;
    currentReceive.rival = undefined;
    answer(replicas, partition, currentReceive, true);
    currentReceive.wake();
    return;
  }
  const isRivalQuicker = currentReceive !== undefined && reviewRival(replicas, currentReceive);
  if (
    currentReceive !== undefined &&
    !isRivalQuicker &&
    // The pieces of the two senders could not be told apart.
    !isSameSnapshot(currentReceive.identity, announced.identity) &&
    isWorthFinishing(replicas, currentReceive)
  ) {
    beginFetching(replicas, currentReceive);
    timeRival(replicas, partition, currentReceive, { from, identity: announced.identity });
    return;
  }
  endSnapshotReceive(partition);
  if (
    nowMs(replicas) < partition.snapshots.receiveNotBeforeMs ||
    isNeededBySplit(replicas, partition)
  )
    return;
  if (replicas.snapshots.receives.size >= receivesMax) return;
  const receive: SnapshotReceive = {
    ...announced,
    name,
    from,
    message,
    writer: undefined,
    queue: [],
    queuedBytes: 0,
    receivedBytes: 0,
    recentBytes: 0,
    isGapReported: false,
    silentTicks: 0,
    tickCount: 0,
    fetch: undefined,
    rival: undefined,
    outrunTicks: 0,
    changeCount: (currentReceive?.changeCount ?? 0) + Number(isRivalQuicker),
    isFinished: false,
    wake: () => {},
  };
  partition.snapshots.receive = receive;
  replicas.snapshots.receives.set(receive, partition);
  // One file at a time: an earlier transfer may still be writing to the same file.
  partition.snapshots.pendingReceive = partition.snapshots.pendingReceive.then(() =>
    receiveAll(replicas, partition, receive),
  );
}

/**
 * Whether the replica must wait for a later announcement. Until a quorum has stored the target of a
 * split, the logs of the source are the only copies of that range, and no snapshot from after the
 * split may replace them. So the replica waits while the partition map shows that split as running,
 * or is too old to tell. So does an empty replica: as the source's next leader, it could not tell
 * those logs that the split is committed.
 */
function isTooEarly(
  { cluster: { map } }: Replicas,
  { id }: Partition,
  { range }: SnapshotDescriptor,
): boolean {
  if (range === undefined) return false;
  const change = changeAt(map, range.version);
  return map.version < range.version || (change?.kind === 'split' && change.sourceId === id);
}

/** @returns undefined when the announcement was refused */
function readAnnouncement(
  replicas: Replicas,
  partition: Partition,
  message: InstallSnapshot,
): Pick<SnapshotReceive, 'descriptor' | 'identity'> | undefined {
  let reason: unknown;
  try {
    const descriptor = decodeDescriptor(message.snapshot.data);
    const { stored } = descriptor;
    if (stored !== undefined && stored.byteLength <= snapshotBytesMax) {
      const { byteLength, checksum } = stored;
      return { descriptor, identity: { index: message.snapshot.index, byteLength, checksum } };
    }
    reason = `the snapshot has ${stored?.byteLength} bytes; the limit is ${snapshotBytesMax}`;
  } catch (error) {
    if (!isKommanderError(error, 'WAL_VERSION')) throw error;
    reason = error;
  }
  refuse(replicas, partition, message, reason);
  return undefined;
}

/** Reports the transfer as failed. The leader retries when it next hears from this replica. */
function refuse(
  replicas: Replicas,
  partition: Partition,
  message: InstallSnapshot,
  error: unknown,
): void {
  const fields = { partitionId: partition.id, index: message.snapshot.index, error };
  replicas.observe({ level: 'warn', name: 'snapshot-refused', fields });
  guard(replicas, partition, () => refuseSnapshot(partition.raft, message));
  markDirty(replicas, partition);
}

/**
 * Tells the sender how many bytes have been written or, with `needsResend`, from which offset it
 * must send the pieces again.
 */
function answer(
  replicas: Replicas,
  partition: Partition,
  receive: SnapshotReceive,
  needsResend: boolean,
): void {
  const { identity, from, writer } = receive;
  // The number of bytes is unknown until the file is open; `openFile` answers then.
  if (writer === undefined) return;
  if (needsResend) receive.isGapReported = true;
  if (needsResend && receive.fetch !== undefined) receive.fetch.askedBytes = receive.receivedBytes;
  askForPieces(replicas, partition, receive);
  transmit(replicas, from, Lane.control, {
    kind: 'snapshotProgress',
    partitionId: partition.id,
    snapshot: identity,
    receivedBytes: needsResend ? receive.receivedBytes : writer.byteLength,
    isBroken: needsResend,
  });
}

/**
 * Handles a piece, which comes from the leader or from the member that the leader asked to send it.
 */
export function handleSnapshotPiece(
  replicas: Replicas,
  partition: Partition,
  item: SnapshotPieceItem,
): void {
  const receive = partition.snapshots.receive;
  if (receive === undefined || receive.isFinished || receive.writer === undefined) return;
  // The sender does not matter: the complete file is checked against the checksum that the leader
  // announced.
  if (!isSameSnapshot(receive.identity, item.snapshot)) return noteRivalPiece(receive, item);
  const { bytes, offset } = item;
  // The piece is a duplicate.
  if (offset < receive.receivedBytes) return;
  if (offset > receive.receivedBytes || !fits(receive, item)) {
    // Report each gap once: the pieces already in flight would trigger the same answer.
    if (!receive.isGapReported) answer(replicas, partition, receive, true);
    return;
  }
  receive.isGapReported = false;
  receive.silentTicks = 0;
  receive.queue.push(bytes);
  receive.queuedBytes += bytes.byteLength;
  receive.receivedBytes += bytes.byteLength;
  receive.wake();
}

/** Gives a transfer up if its former leader answers that it no longer has the snapshot. */
export function handleFetchRefusal(
  partition: Partition,
  from: NodeId,
  { snapshot, receivedBytes, isBroken: needsResend }: SnapshotProgressItem,
): void {
  const { receive } = partition.snapshots;
  if (receive?.fetch === undefined || receive.from !== from || !needsResend || receivedBytes > 0)
    return;
  const isComplete = receive.receivedBytes === receive.identity.byteLength;
  if (isSameSnapshot(receive.identity, snapshot) && !isComplete) endSnapshotReceive(partition);
}

/** Whether the piece is intact, inside the snapshot, and fits into the receive queue. */
function fits(receive: SnapshotReceive, { bytes, offset, checksum }: SnapshotPieceItem): boolean {
  const { byteLength } = bytes;
  if (byteLength === 0 || byteLength > pieceBytesMax) return false;
  if (offset + byteLength > receive.identity.byteLength) return false;
  if (receive.queuedBytes + byteLength > windowBytesMax) return false;
  return crc32(bytes) === checksum;
}

/** Writes the pieces until the snapshot is complete or the transfer ends. Never rejects. */
async function receiveAll(
  replicas: Replicas,
  partition: Partition,
  receive: SnapshotReceive,
): Promise<void> {
  try {
    // This transfer may have waited behind one that has installed the same snapshot. Its file must
    // then be neither written again nor discarded.
    if (receive.isFinished || isSnapshotNeeded(partition, receive.name)) return;
    if (await isAlreadyReceived(replicas, partition, receive)) {
      if (!receive.isFinished) install(replicas, partition, receive, receive.identity);
      return;
    }
    const writer = await openFile(replicas, partition, receive);
    if (!(await tryWrite(replicas, partition, receive, writer))) return await writer.suspend();
    const facts = await writer.finish();
    // The core takes a snapshot only from its present leader, so wait until one is known.
    while (!receive.isFinished && fromPresentLeader(partition.raft, receive.message) === undefined)
      await waitForWake(receive);
    install(replicas, partition, receive, facts);
  } catch (error) {
    if (!isStoreFailure(error)) return stopPartition(replicas, partition, error);
    // The leader announces the snapshot again when it has had no answer for a while.
    const { name } = receive;
    const fields = { partitionId: partition.id, snapshot: name, error };
    replicas.observe({ level: 'error', name: 'snapshot-not-stored', fields });
    partition.snapshots.hasReceiveFailed = true;
    // Each attempt resends the whole snapshot, so give a full or failing disk time before the next
    // one.
    if (receive.writer !== undefined) partition.snapshots.receiveNotBeforeMs = retryAtMs(replicas);
    // A file that cannot be resumed would block every later attempt.
    await awaitRemoval(
      replicas,
      receive.writer?.discard() ?? removeSnapshot(replicas, partition, name),
    );
  } finally {
    replicas.snapshots.receives.delete(receive);
    if (partition.snapshots.receive === receive) partition.snapshots.receive = undefined;
  }
}

/**
 * Whether an earlier transfer received the complete snapshot without installing it, because the
 * process ended or the leader was deposed. Reads the whole file to verify it; a damaged one is
 * removed and received again.
 */
async function isAlreadyReceived(
  replicas: Replicas,
  partition: Partition,
  { name, identity }: SnapshotReceive,
): Promise<boolean> {
  const { snapshots } = replicas.wal;
  const { draftName } = partition.snapshots;
  if (draftName !== undefined && draftName !== name)
    await removeSnapshot(replicas, partition, draftName);
  partition.snapshots.draftName = name;
  if (draftName !== name) return false;
  const stored = await snapshots.list();
  if (!stored.some((one) => one.name === name && one.isFinished)) return false;
  try {
    const reader = await snapshots.open(name, identity);
    try {
      for (let at = 0; at < identity.byteLength;)
        at += (await reader.read(at, pieceBytesMax)).byteLength;
    } finally {
      await reader.close();
    }
    return true;
  } catch (error) {
    if (!isKommanderError(error, 'SNAPSHOT_CORRUPT')) throw error;
    await removeSnapshot(replicas, partition, name);
    return false;
  }
}

async function openFile(
  replicas: Replicas,
  partition: Partition,
  receive: SnapshotReceive,
): Promise<SnapshotWriter> {
  const { name } = receive;
  const { snapshots } = replicas.wal;
  const writer = (await snapshots.resume(name)) ?? (await snapshots.create(name));
  receive.writer = writer;
  receive.receivedBytes = writer.byteLength;
  if (writer.byteLength > 0) {
    const fields = { partitionId: partition.id, snapshot: name, bytes: writer.byteLength };
    replicas.observe({ level: 'info', name: 'snapshot-resumed', fields });
  } else if (receive.identity.byteLength > windowBytesMin) {
    // A large transfer takes long, and the replica would seem stuck meanwhile.
    const fields = {
      partitionId: partition.id,
      from: receive.from,
      bytes: receive.identity.byteLength,
    };
    replicas.observe({ level: 'info', name: 'snapshot-receiving', fields });
  }
  // The voters must keep the entries after this snapshot, because any of them may lead next.
  remindMembers(replicas, partition, receive);
  answer(replicas, partition, receive, true);
  return writer;
}

/** @returns whether the file is complete */
async function tryWrite(
  replicas: Replicas,
  partition: Partition,
  receive: SnapshotReceive,
  writer: SnapshotWriter,
): Promise<boolean> {
  while (!receive.isFinished && !isNodeStopped(replicas)) {
    if (writer.byteLength === receive.identity.byteLength) return true;
    const bytes = receive.queue.shift();
    if (bytes === undefined) {
      await waitForWake(receive);
      continue;
    }
    await writer.append(bytes);
    receive.queuedBytes -= bytes.byteLength;
    receive.recentBytes += bytes.byteLength;
    partition.snapshots.hasReceiveFailed = false;
    answer(replicas, partition, receive, false);
  }
  return false;
}

function waitForWake(receive: SnapshotReceive): Promise<void> {
  return new Promise((resolve) => {
    receive.wake = resolve;
  });
}

/** Passes the complete snapshot to the core, which decides whether to install it. */
function install(
  replicas: Replicas,
  partition: Partition,
  receive: SnapshotReceive,
  { byteLength, checksum }: SnapshotFacts,
): void {
  const { identity, descriptor, name } = receive;
  const { from } = receive;
  const message = fromPresentLeader(partition.raft, receive.message) ?? receive.message;
  // The file stays on disk for the next start.
  if (isNodeStopped(replicas) || partition.stopError !== undefined) return;
  partition.snapshots.draftName = undefined;
  partition.snapshots.names.add(name);
  if (!isSameSnapshot(identity, { index: identity.index, byteLength, checksum })) {
    sweepSnapshots(replicas, partition);
    const reason = `the snapshot's checksum is ${checksum}, expected ${identity.checksum}`;
    return refuse(replicas, partition, message, reason);
  }
  mergeTimestamp(replicas, from, descriptor.clock);
  const data = encodeDescriptor({ ...descriptor, stored: { name, byteLength, checksum } });
  if (!isNeededBySplit(replicas, partition))
    stepPartition(replicas, partition, withSnapshotData(message, data));
  markDirty(replicas, partition);
  if (isSnapshotNeeded(partition, name)) return;
  // The core has not taken the snapshot: it knows no leader, or the target of a split needs the
  // log. The file stays, because the same bytes may be announced again.
  partition.snapshots.names.delete(name);
  partition.snapshots.draftName = name;
  dropPassedDraft(replicas, partition);
}

/** Ends the current transfer. Its file stays, so that a later transfer can resume it. */
export function endSnapshotReceive(partition: Partition): void {
  const receive = partition.snapshots.receive;
  if (receive === undefined) return;
  partition.snapshots.receive = undefined;
  receive.isFinished = true;
  receive.wake();
}

/**
 * Removes the unfinished snapshot once the log starts at or after its index: no leader will send it
 * again.
 */
export function dropPassedDraft(replicas: Replicas, partition: Partition): void {
  const { draftName: name, receive } = partition.snapshots;
  const { baseIndex } = partition.storage;
  const position = name === undefined ? undefined : receivedPosition(name);
  if (name === undefined || position === undefined || position.index > baseIndex) return;
  if (receive !== undefined && receive.identity.index <= baseIndex) endSnapshotReceive(partition);
  partition.snapshots.draftName = undefined;
  partition.snapshots.pendingReceive = partition.snapshots.pendingReceive
    .then(() => awaitRemoval(replicas, removeSnapshot(replicas, partition, name)))
    .catch((error: unknown) => stopPartition(replicas, partition, error));
}

/** Drives the transfers, and closes the files of those that are silent. Called at every tick. */
export function tickSnapshotReceives(replicas: Replicas): void {
  const ticksMax = patienceLimits.electionsMax * replicas.settings.electionTicks;
  for (const [receive, partition] of replicas.snapshots.receives) {
    receive.silentTicks += 1;
    if (receive.writer === undefined || partition.snapshots.receive !== receive) continue;
    receive.tickCount += 1;
    receive.recentBytes = agedBytes(replicas, receive.recentBytes);
    if (isPieceArriving(replicas)) {
      // Otherwise the sender would consider the pieces lost, and queue copies behind them.
      receive.silentTicks = 0;
      answer(replicas, partition, receive, false);
    }
    // The snapshot is obsolete if a new leader has meanwhile sent the entries from its log.
    const isObsolete = receive.identity.index <= partition.raft.log.commitIndex;
    if (receive.silentTicks >= ticksMax || isObsolete) endSnapshotReceive(partition);
    else tickFetching(replicas, partition, receive);
    // A complete snapshot waits for a leader.
    if (receive.receivedBytes === receive.identity.byteLength) receive.wake();
  }
}

/** Whether a part of a piece has come since the last tick. Any member may send the pieces. */
function isPieceArriving({ peers, node }: Replicas): boolean {
  return [...peers.table.values()].some(
    ({ piecePartAtTick }) => piecePartAtTick === node.tickCount - 1,
  );
}

/**
 * Ends the transfers of snapshots to and from `peer`, or all of them. An incoming transfer that
 * already has some bytes waits for its sender to return.
 */
export function endTransfers(replicas: Replicas, peer?: NodeId): void {
  endOutgoingTransfers(replicas, peer);
  for (const [{ from, receivedBytes }, partition] of replicas.snapshots.receives) {
    if (peer === undefined || (from === peer && receivedBytes === 0)) endSnapshotReceive(partition);
  }
}
