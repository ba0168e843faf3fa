// Saves messages of a busy leader that would say nothing new. The messages of the Raft cores pass
// through `sendPaced`.
//
// After a commit, the core sends each follower a *commit notice*: an append without entries, which
// only tells the commit index. During a *streak* of appends in quick succession, the next append
// will tell it anyway. So the notice is held back, and is dropped when that append comes. If none
// comes, it is sent when the node is idle, or after `heldTicksMax` ticks.
//
// Heartbeats are thinned out too: on a node with many partitions that are awake (get ticks), and in
// an idle partition 0. To Raft, all these messages are late or lost, so safety does not depend on
// anything here.

import type { NodeId } from '../../../ports/transport.ts';
import { shortenedAppend } from '../../../raft/derived-messages.ts';
import {
  type AppendEntries,
  type Heartbeat,
  type PeerMessage,
  type ReplicaId,
  Role,
  type Term,
} from '../../../raft/types.ts';
import { rememberedScale } from '../elections/delays.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { newPace, type Pace } from '../state/sending/pacing.ts';
import { scheduleTurn, sendMessage } from '../turns.ts';
import {
  endBatching,
  noteAwaitedBy,
  noteAwaitedByAll,
  noteBusyAppend,
  noteRoundConfirmed,
  tryBatch,
  tryHoldRound,
} from './batching.ts';
import { timeAppend } from './distance.ts';

/**
 * A larger append ends a streak. The notice after it costs little in comparison, and lets followers
 * apply while the leader does.
 */
const streakEntriesMax = 256;
const heldTicksMax = 2;
/** Heartbeats per election timeout, on a node with many partitions that are awake. */
const sparseHeartbeats = 5;

/**
 * Called when the leader has appended proposals. Counts the streak, during which `batching.ts` may
 * also hold back entries from the followers that the quorum does not need.
 * @param isAwaited whether all nodes may wait for one of the proposals, such as a checkpoint.
 * Nothing is then held back until it is applied.
 */
export function noteAppended(
  replicas: Replicas,
  partition: Partition,
  entryCount: number,
  isAwaited: boolean,
): void {
  partition.pace ??= newPace();
  const { pace } = partition;
  const { streakMin, streakGapTicks } = replicas.thresholds;
  if (pace.appendedAtTick !== replicas.node.tickCount) timeAppend(replicas, partition, pace);
  const isClose = replicas.node.tickCount - pace.appendedAtTick <= streakGapTicks;
  pace.streak =
    isClose && entryCount <= streakEntriesMax ? Math.min(pace.streak + 1, streakMin) : 1;
  pace.appendedAtTick = replicas.node.tickCount;
  replicas.pacing.recentAppendCount += 1;
  if (isAwaited) {
    pace.awaitedIndex = partition.raft.log.lastIndex;
    noteAwaitedByAll(replicas, partition);
  } else if (pace.streak < streakMin) endBatching(replicas, partition);
  else {
    noteBusyAppend(replicas, partition);
    replicas.pacing.appendedInTurn = replicas.turns.count;
    replicas.pacing.lastWriter = partition;
  }
}

/** Notes that the log ends with a proposal whose caller waits on `peer`. */
export function noteForwarded(replicas: Replicas, partition: Partition, peer: NodeId): void {
  partition.pace ??= newPace();
  partition.pace.awaitedIndex = partition.raft.log.lastIndex;
  const id = replicas.peers.replicaIds.get(peer);
  if (id !== undefined) noteAwaitedBy(replicas, partition, id);
}

/** Sends a message of a core now, later, or not at all. */
export function sendPaced(replicas: Replicas, partition: Partition, message: PeerMessage): void {
  if (message.type === 'appendEntries') {
    const { pace } = partition;
    if (pace?.heldNotices.length === 0) pace.heldAtTick = replicas.node.tickCount;
    else if (pace !== undefined) dropSuperseded(pace, message);
    // `tryBatch` sends the append itself, or holds it back for a later batch (`batching.ts`).
    if (tryBatch(replicas, partition, message) || tryHoldNotice(replicas, partition, message))
      return;
    if (!isReplicating(partition, message)) return sendProbe(replicas, partition, message);
  } else if (message.type === 'heartbeat') {
    // A heartbeat that confirms reads may be held back from followers that the quorum does not
    // need.
    if (message.readRound !== undefined && tryHoldRound(replicas, partition, message)) return;
    if (message.readRound === undefined && isHeartbeatOmitted(replicas, partition, message))
      return replicas.onShortcut?.('heartbeatOmitted', partition.id);
  } else if (message.type === 'readIndexResponse') {
    const { reads } = partition.raft;
    // If a quorum has confirmed a read in this tick, note which followers were the quickest.
    if (reads.confirmedTick === reads.leaderTicks) noteRoundConfirmed(replicas, partition);
    noteReader(replicas, partition, message.to);
  } else if (message.type !== 'heartbeatResponse' && message.type !== 'readIndex') {
    sendHeldAppends(replicas, partition);
  }
  sendMessage(replicas, partition, message);
}

/**
 * The core repeats an unanswered probe after every heartbeat. On a slow link or before a slow disk,
 * the copies of its entries would pile up faster than they leave. So only the first probe has
 * entries. If that one was lost, the answer to an empty one lets the core send them again.
 */
function sendProbe(replicas: Replicas, partition: Partition, message: AppendEntries): void {
  const { to, term, prevLogIndex: index } = message;
  partition.probes ??= new Map();
  const last = partition.probes.get(to);
  const isRepeated = last?.term === term && last.index === index;
  partition.probes.set(to, { term, index });
  if (isRepeated) replicas.onShortcut?.('appendShortened', partition.id);
  sendMessage(replicas, partition, isRepeated ? shortenedAppend(message, 0) : message);
}

function tryHoldNotice(replicas: Replicas, partition: Partition, message: AppendEntries): boolean {
  const { pace, raft } = partition;
  if (pace === undefined || message.entries.length > 0) return false;
  if (pace.streak < replicas.thresholds.streakMin || replicas.node.state !== 'running')
    return false;
  if (raft.log.appliedIndex < pace.awaitedIndex || !isReplicating(partition, message)) return false;
  pace.heldNotices.push(message);
  replicas.onShortcut?.('noticeHeld', partition.id);
  if (!pace.isListed) replicas.pacing.holdingPartitions.push(partition);
  pace.isListed = true;
  replicas.pacing.heldInTurn = replicas.turns.count;
  return true;
}

/** Drops the notice that is held for a follower, because a new append tells the commit index. */
function dropSuperseded({ heldNotices }: Pace, { to }: AppendEntries): void {
  for (let at = 0; at < heldNotices.length; at++) {
    if (heldNotices[at]?.to !== to) continue;
    heldNotices[at] = heldNotices[heldNotices.length - 1] as AppendEntries;
    heldNotices.pop();
  }
}

/**
 * The longest gap between two heartbeats to a follower that has not answered since the leader's
 * last quorum check.
 */
export function heartbeatGapTicks(replicas: Replicas): number {
  return (
    (thinsOutHeartbeats(replicas) ? sparsePeriod(replicas) : 1) * replicas.settings.heartbeatTicks
  );
}

/** A partition that thins out its heartbeats sends one in this many. */
function sparsePeriod({ settings }: Replicas): number {
  const { electionTicks, heartbeatTicks } = settings;
  return Math.max(1, Math.floor(electionTicks / sparseHeartbeats / heartbeatTicks));
}

function thinsOutHeartbeats({ turns, settings, thresholds }: Replicas): boolean {
  const hasEnoughHeartbeats = settings.electionTicks >= sparseHeartbeats * settings.heartbeatTicks;
  return hasEnoughHeartbeats && turns.tickedPartitions.size > thresholds.denseAwakeMax;
}

function isHeartbeatOmitted(replicas: Replicas, partition: Partition, message: Heartbeat): boolean {
  // Partition 0 does not sleep. While it is idle, its heartbeats travel with the node's own
  // (`pulses.ts`).
  if (partition.id === 0 && isIdleFollower(partition, message))
    return !replicas.ownStalls.isTickLate && !isBeatDue(replicas, partition);
  const { pace, raft } = partition;
  if (!thinsOutHeartbeats(replicas) || pace === undefined || !isReplicating(partition, message))
    return false;
  if (!isBeatDue(replicas, partition)) return true;
  if (pace.beatAtTick !== replicas.node.tickCount) {
    pace.beatAtTick = replicas.node.tickCount;
    pace.previousBeatIndex = pace.beatIndex;
    pace.beatIndex = raft.log.lastIndex;
  }
  // If the follower has acknowledged an entry that was appended since the previous heartbeat was
  // due, it has heard from the leader, and needs no heartbeat now. So a follower goes without a
  // message for two periods at most.
  const progress = raft.progress.get(message.to);
  return progress?.isRecentlyActive === true && progress.matchIndex > pace.previousBeatIndex;
}

/** Partitions take turns, so that every tick has the same work. */
function isBeatDue(replicas: Replicas, { id }: Partition): boolean {
  const beat = Math.floor(replicas.node.tickCount / replicas.settings.heartbeatTicks) + id;
  return beat % sparsePeriod(replicas) === 0;
}

/** Whether the follower has the whole log, and has answered since the last quorum check. */
function isIdleFollower({ raft }: Partition, { to }: Heartbeat): boolean {
  const progress = raft.progress.get(to);
  if (progress?.state !== 'replicate' || !progress.isRecentlyActive) return false;
  return progress.matchIndex === raft.log.lastIndex;
}

/** A follower that is probed needs every message. */
function isReplicating({ raft }: Partition, { to }: PeerMessage): boolean {
  return raft.progress.get(to)?.state === 'replicate';
}

/** Notes that a follower is told a read index, and sends it the entries and notices for that. */
export function noteReader(replicas: Replicas, partition: Partition, id: ReplicaId): void {
  noteAwaitedBy(replicas, partition, id);
  sendNotices(replicas, partition);
}

/**
 * Sends the commit index before a leader applies entries. A command that takes seconds blocks each
 * node that applies it. If only the leader were blocked, the followers would time out and elect
 * another, which would be blocked in its turn. With the commit index, all replicas are blocked at
 * the same time. A busy node omits this message, unless it has recently stalled or the entries are
 * of an earlier term.
 *
 * @param firstTerm of the entries to apply
 * @returns whether it has sent the index
 */
export function tryAnnounceCommit(
  replicas: Replicas,
  partition: Partition,
  firstTerm: Term | undefined,
): boolean {
  const { raft } = partition;
  if (raft.role !== Role.leader || raft.progress.size === 1) return false;
  const isBusy = replicas.pacing.recentAppendCount >= replicas.thresholds.busyAppendsMin;
  const hasStalled = rememberedScale(replicas, replicas.ownStalls.last) > 1;
  if (isBusy && firstTerm === raft.currentTerm && !hasStalled) return false;
  sendHeldAppends(replicas, partition);
  return true;
}

/** Sends the entries and commit notices that are held back for any follower. */
export function sendHeldAppends(replicas: Replicas, partition: Partition): void {
  endBatching(replicas, partition);
  sendNotices(replicas, partition);
}

function sendNotices(replicas: Replicas, partition: Partition): void {
  const held = partition.pace?.heldNotices;
  if (held === undefined || held.length === 0) return;
  for (const message of held.splice(0)) sendMessage(replicas, partition, message);
}

/**
 * Sends the held commit notices once no further append is expected. Called at the end of a turn.
 * Callers get one turn to write again; if none does, the node is idle.
 */
export function sendNoticesIfIdle(replicas: Replicas): void {
  const { pacing } = replicas;
  if (pacing.holdingPartitions.length === 0 || pacing.appendedInTurn > pacing.heldInTurn) return;
  // The callers of these entries are answered only in the next turn.
  if (replicas.turns.toApply.size > 0) pacing.heldInTurn = replicas.turns.count + 1;
  if (pacing.heldInTurn >= replicas.turns.count) scheduleTurn(replicas);
  else if (!isWriting(replicas)) sendNoticesHeldFor(replicas, 0);
}

function isWriting({ writer, pacing: { lastWriter } }: Replicas): boolean {
  return writer.busySinceMs !== undefined || (lastWriter?.proposals.entries ?? 0) > 0;
}

/** Called at every tick. */
export function sendOverdueNotices(replicas: Replicas): void {
  replicas.pacing.recentAppendCount >>= 1;
  if (replicas.pacing.holdingPartitions.length === 0) return;
  sendNoticesHeldFor(replicas, heldTicksMax);
  scheduleTurn(replicas);
}

function sendNoticesHeldFor(replicas: Replicas, ticks: number): void {
  replicas.pacing.holdingPartitions = replicas.pacing.holdingPartitions.filter((partition) => {
    const pace = partition.pace as Pace;
    if (replicas.node.tickCount - pace.heldAtTick >= ticks) sendNotices(replicas, partition);
    pace.isListed = pace.heldNotices.length > 0;
    return pace.isListed;
  });
}
