// Saves the followers of a busy leader work. An entry commits once a quorum has it, so the leader
// sends each append at once only to the quickest followers that make a quorum with it. For the
// other followers it holds the appends back, and joins them. Every so often a batch is "due": all
// followers then get what was held. So the others sync, answer and apply once for many writes.
// Likewise, a round of heartbeats that confirms reads goes only to the quickest followers.
//
// If the quorum is late, a timer sends what was held back, and whoever answers first counts as
// quickest from then on. A "calling" follower, whose own callers wait for entries, gets every entry
// at once, and is therefore preferred for the quorum (`calling-followers.ts`). To Raft, held
// messages are merely late. An append keeps its commit index, on which the safety of membership
// changes depends.

import { follows, joinedAppend } from '../../../raft/derived-messages.ts';
import { quorumSize } from '../../../raft/quorum.ts';
import type { RaftState } from '../../../raft/state.ts';
import {
  type AppendEntries,
  type Heartbeat,
  payloadBytesOf,
  type ReplicaId,
  Role,
} from '../../../raft/types.ts';
import { isNodeStopped, nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { type Batching, newBatching } from '../state/sending/batching.ts';
import { sendMessage } from '../turns.ts';
import {
  distrustCallingFollowers,
  lateBatchesMax,
  noteCalling,
  timeCallingFollowers,
} from './calling-followers.ts';

/** A message that is unanswered at two checks in a row goes to all followers. */
const checkMs = 5;
/** The count of close appends ends here, so that three pauses in a row end batching. */
const closeAppendsMax = 128;
/** The next append ends a batch of this age, or of so many appends or entries. */
const batchMsMax = 20;
const batchAppendsMax = 32;
const batchEntriesMax = 256;
/**
 * Beyond this size, the bytes cost more than the message and its sync, so a larger batch would save
 * little.
 */
const batchBytesMax = 65_536;
/** With a shorter election timeout, a follower that waits for a batch could count as lagging. */
const electionMsMin = 200;

/**
 * Called for each small append while the leader is busy. Turns batching on or off, and decides when
 * the held entries are due to go to all followers.
 */
export function noteBusyAppend(replicas: Replicas, partition: Partition): void {
  if (!mayHold(replicas, partition)) return;
  partition.batching ??= newBatching();
  const { batching, raft, pace } = partition;
  const { gapMsMax, closeAppendsMin } = replicas.thresholds;
  const atMs = nowMs(replicas);
  const isClose = atMs - batching.appendedAtMs <= gapMsMax && (pace?.commitMs ?? 0) <= gapMsMax;
  batching.appendedAtMs = atMs;
  const { closeCount } = batching;
  batching.closeCount = isClose ? Math.min(closeCount + 1, closeAppendsMax) : closeCount >> 1;
  if (batching.closeCount < closeAppendsMin || raft.log.appliedIndex < batching.awaitedIndex) {
    endBatching(replicas, partition);
    return;
  }
  const isBatchDue =
    ++batching.appendCount >= batchAppendsMax ||
    atMs - batching.dueAtMs >= batchMsMax ||
    raft.log.lastIndex - batching.dueIndex >= batchEntriesMax;
  if (batching.isActive && !isBatchDue) return;
  // A batch is due: `tryBatch` holds no entry up to `dueIndex`, so these now go to all followers.
  batching.isActive = true;
  batching.dueIndex = raft.log.lastIndex;
  batching.dueAtMs = atMs;
  batching.appendCount = 0;
  timeCallingFollowers(replicas, batching);
  scheduleHeldCheck(replicas, partition);
}

/**
 * Called after an append that all nodes may wait for, such as a checkpoint. Nothing is held back
 * until the log is applied up to its present end.
 */
export function noteAwaitedByAll(replicas: Replicas, partition: Partition): void {
  if (partition.batching === undefined) return;
  partition.batching.awaitedIndex = partition.raft.log.lastIndex;
  endBatching(replicas, partition);
}

/** Notes that a caller on a follower waits for the log, and sends what is held for it. */
export function noteAwaitedBy(replicas: Replicas, partition: Partition, id: ReplicaId): void {
  const { batching } = partition;
  if (batching === undefined) return;
  noteCalling(replicas, batching, id);
  const held = batching.appends.get(id);
  if (held === undefined) return;
  batching.appends.delete(id);
  sendMessage(replicas, partition, held.message);
}

/** Sends the held appends of a partition, and holds no more until it is busy again. */
export function endBatching(replicas: Replicas, partition: Partition): void {
  if (partition.batching?.isActive !== true) return;
  partition.batching.isActive = false;
  sendAppends(replicas, partition, partition.batching);
}

/**
 * Sends or holds an append of a partition that is batching.
 * @returns false if it did neither, and the caller must deal with the append
 */
export function tryBatch(replicas: Replicas, partition: Partition, next: AppendEntries): boolean {
  const { batching, raft } = partition;
  if (batching?.isActive !== true) return false;
  const progress = raft.progress.get(next.to);
  if (raft.transferee !== undefined || progress === undefined) {
    endBatching(replicas, partition);
    return false;
  }
  // Note how long the last batch took to commit. Calling followers are measured against that.
  if (next.leaderCommit >= batching.dueIndex)
    batching.dueTookMs ??= nowMs(replicas) - batching.dueAtMs;
  // The first `neededCount` followers in `byMatch` are then the ones that make the quorum.
  sortFollowers(raft, batching, batching.byMatch, matchScoreOf);
  if (batching.callingFollowers.has(next.to)) return false;
  const bytesMax = Math.min(batchBytesMax, replicas.settings.appendBytesMax);
  // Join the append to the one held for this follower. If that is impossible, send the held one.
  const held = batching.appends.get(next.to);
  let message = next;
  let bytes = payloadBytesOf(next.entries);
  if (held !== undefined && follows(next, held.message) && held.bytes + bytes <= bytesMax) {
    if (held.message.entries.length > 0) message = joinedAppend(held.message, next);
    bytes += held.bytes;
    replicas.onShortcut?.('appendsJoined', partition.id);
  } else if (held !== undefined) sendMessage(replicas, partition, held.message);
  const hasDueEntries = next.entries.length > 0 && next.prevLogIndex < batching.dueIndex;
  const isFollowerStalled = progress.state !== 'replicate' || progress.isPaused;
  // Hold an append that only tells the commit index, or whose follower the quorum does not need.
  const isNeeded =
    message.entries.length > 0 && batching.byMatch.indexOf(next.to) < batching.neededCount;
  if (!isNeeded && !hasDueEntries && !isFollowerStalled && bytes < bytesMax) {
    batching.appends.set(next.to, { message, bytes });
    replicas.onShortcut?.('appendHeld', partition.id);
    return true;
  }
  batching.appends.delete(next.to);
  sendMessage(replicas, partition, message);
  return true;
}

/** Holds the heartbeat of a read that the quickest followers will confirm. */
export function tryHoldRound(replicas: Replicas, partition: Partition, beat: Heartbeat): boolean {
  const { batching, raft } = partition;
  // Hold nothing until a quorum has confirmed a heartbeat round that began in this tick
  // (`confirmedTick`). That includes the tick's own heartbeat.
  if (batching === undefined || raft.reads.confirmedTick !== raft.reads.leaderTicks) return false;
  const position = batching.byRound.indexOf(beat.to);
  if (position < batching.neededCount || batching.confState !== raft.confState) return false;
  if (!mayHold(replicas, partition)) return false;
  batching.heartbeats.set(beat.to, beat);
  replicas.onShortcut?.('roundHeld', partition.id);
  scheduleHeldCheck(replicas, partition);
  return true;
}

/** Notes that a quorum has confirmed a read, and so which followers were quickest. */
export function noteRoundConfirmed(replicas: Replicas, partition: Partition): void {
  const { raft } = partition;
  if (raft.role !== Role.leader || !mayHold(replicas, partition)) return;
  partition.batching ??= newBatching();
  sortFollowers(raft, partition.batching, partition.batching.byRound, ackedRoundOf);
}

/** For a node that begins to close: sends all that is held. */
export function endAllBatching(replicas: Replicas): void {
  const { batches } = replicas;
  batches.timer?.cancel();
  batches.timer = undefined;
  if (batches.holdingPartitions.size === 0 || isNodeStopped(replicas)) return;
  for (const partition of batches.holdingPartitions) {
    endBatching(replicas, partition);
    sendHeartbeats(replicas, partition, partition.batching as Batching);
  }
  batches.holdingPartitions.clear();
  replicas.peers.outbox.flush();
}

/** Whether messages may be held back. Without a disk, that would save little. */
function mayHold({ node, settings, wal }: Replicas, { raft }: Partition): boolean {
  if (raft.progress.size < 2 || !wal.durable) return false;
  return node.state === 'running' && settings.electionMs >= electionMsMin;
}

function scheduleHeldCheck(replicas: Replicas, partition: Partition): void {
  const { batches, settings } = replicas;
  batches.holdingPartitions.add(partition);
  batches.timer ??= settings.clock.setTimer(checkMs, () => checkHeldMessages(replicas));
}

/**
 * Runs every `checkMs`. Sends the held messages if the writes have ended, or if the quorum is late:
 * an entry or a read that was already waiting at the previous check is still waiting.
 */
function checkHeldMessages(replicas: Replicas): void {
  const { batches } = replicas;
  batches.timer = undefined;
  if (isNodeStopped(replicas)) return;
  for (const partition of batches.holdingPartitions) {
    const { log, reads } = partition.raft;
    const batching = partition.batching as Batching;
    if (nowMs(replicas) - batching.appendedAtMs > replicas.thresholds.gapMsMax)
      endBatching(replicas, partition);
    else if (log.commitIndex < batching.checkedIndex) {
      sendAppends(replicas, partition, batching);
      distrustCallingFollowers(batching);
    }
    const oldest = reads.rounds[0];
    if (oldest === undefined) batching.heartbeats.clear();
    else if (oldest.round <= batching.checkedRound) sendHeartbeats(replicas, partition, batching);
    batching.checkedIndex = log.lastIndex;
    batching.checkedRound = reads.lastRound;
    if (batching.isActive || batching.heartbeats.size > 0) scheduleHeldCheck(replicas, partition);
    else batches.holdingPartitions.delete(partition);
  }
  replicas.peers.outbox.flush();
}

function sendAppends(replicas: Replicas, partition: Partition, { appends }: Batching): void {
  for (const { message } of appends.values()) sendMessage(replicas, partition, message);
  appends.clear();
}

function sendHeartbeats(replicas: Replicas, partition: Partition, { heartbeats }: Batching): void {
  for (const message of heartbeats.values()) sendMessage(replicas, partition, message);
  heartbeats.clear();
}

/** Sorts by falling score. Equals keep their order, which says who was ahead last. */
function sortFollowers(
  raft: RaftState,
  batching: Batching,
  order: ReplicaId[],
  scoreOf: (raft: RaftState, id: ReplicaId, batching: Batching) => number,
): void {
  if (batching.confState !== raft.confState) noteMembers(raft, batching);
  for (let end = 1; end < order.length; end++) {
    const id = order[end] as ReplicaId;
    const score = scoreOf(raft, id, batching);
    let at = end;
    for (; at > 0 && scoreOf(raft, order[at - 1] as ReplicaId, batching) < score; at--)
      order[at] = order[at - 1] as ReplicaId;
    order[at] = id;
  }
}

/**
 * Lists the other voters, and counts how many of them must be asked at once: all of them in a joint
 * configuration, or if this leader is no voter.
 */
function noteMembers({ id, confState }: RaftState, batching: Batching): void {
  const { voters, votersOutgoing } = confState;
  const others = voters.filter((voter) => voter !== id);
  const isVoterInSimpleConfig = votersOutgoing.length === 0 && others.length < voters.length;
  batching.confState = confState;
  batching.neededCount = isVoterInSimpleConfig ? quorumSize(voters.length) - 1 : others.length;
  for (const order of [batching.byMatch, batching.byRound]) order.splice(0, Infinity, ...others);
}

/**
 * The score for `byMatch`. A follower with callers of its own gets every entry anyway, so it comes
 * first unless it is late.
 */
function matchScoreOf(raft: RaftState, id: ReplicaId, { callingFollowers }: Batching): number {
  const progress = raft.progress.get(id);
  if (progress?.state !== 'replicate') return 0;
  const isPrompt = (callingFollowers.get(id)?.lateCount ?? Infinity) <= lateBatchesMax;
  return isPrompt && !progress.isPaused ? Infinity : progress.matchIndex;
}

function ackedRoundOf(raft: RaftState, id: ReplicaId): number {
  return raft.reads.ackedRounds.get(id) ?? 0;
}
