// Leaves out the messages of a busy leader that say nothing new. A *commit notice*, an append without entries, is held back
// when the next append is likely to follow and to say the same. A node with many partitions awake sends fewer heartbeats. To
// Raft these messages are late or lost, so safety does not depend on anything here.

import type { AppendEntries, Heartbeat, PeerMessage } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import { newPace, type Pace } from '../state/pacing.ts';
import type { Partition } from '../state/partition.ts';
import { scheduleTurn, sendMessage } from '../turns.ts';

/** After so many appends, each within `streakGapTicks` of the one before, another one is expected. */
const streakMin = 4;
const streakGapTicks = 4;
/** The notice after a larger append costs little in comparison, and lets followers apply while the leader does. */
const streakEntriesMax = 256;
const heldTicksMax = 2;
/** With more partitions awake, each sends at most `sparseHeartbeats` per election timeout. */
const denseAwakeMax = 64;
const sparseHeartbeats = 5;

/** Notes that the leader has appended proposals. @param isAwaited another node waits for one of them */
export function noteAppended(
  host: Host,
  partition: Partition,
  entryCount: number,
  isAwaited: boolean,
): void {
  partition.pace ??= newPace();
  const { pace } = partition;
  const isClose = host.tickCount - pace.appendedAtTick <= streakGapTicks;
  pace.streak =
    isClose && entryCount <= streakEntriesMax ? Math.min(pace.streak + 1, streakMin) : 1;
  pace.appendedAtTick = host.tickCount;
  if (isAwaited) pace.awaitedIndex = partition.raft.log.lastIndex;
  else if (pace.streak === streakMin) {
    host.pacing.appendedInTurn = host.turnCount;
    host.pacing.lastWriter = partition;
  }
}

/** Sends a message of a core now, later, or not at all. */
export function sendPaced(host: Host, partition: Partition, message: PeerMessage): void {
  if (message.type === 'appendEntries') {
    if (tryHold(host, partition, message)) return;
  } else if (message.type === 'heartbeat') {
    if (isSpared(host, partition, message)) return;
  } else releaseNotices(host, partition);
  sendMessage(host, partition, message);
}

function tryHold(host: Host, partition: Partition, message: AppendEntries): boolean {
  const { pace, raft } = partition;
  if (pace === undefined) return false;
  if (pace.held.length === 0) pace.heldAtTick = host.tickCount;
  dropSuperseded(pace, message);
  if (message.entries.length > 0 || pace.streak < streakMin || host.state !== 'running')
    return false;
  if (raft.log.appliedIndex < pace.awaitedIndex || !isFollowing(partition, message)) return false;
  pace.held.push(message);
  if (!pace.isListed) host.pacing.holders.push(partition);
  pace.isListed = true;
  host.pacing.heldInTurn = host.turnCount;
  return true;
}

function dropSuperseded({ held }: Pace, { to }: AppendEntries): void {
  for (let at = 0; at < held.length; at++) {
    if (held[at]?.to !== to) continue;
    held[at] = held[held.length - 1] as AppendEntries;
    held.pop();
  }
}

/** The most ticks until a leader next asks a follower that it has not heard since its quorum check. */
export function heartbeatGapTicks(host: Host): number {
  return Math.max(1, sparsePeriod(host)) * host.settings.heartbeatTicks;
}

/** Of so many heartbeats, a partition with writes sends one at most. 0: it sends all. */
function sparsePeriod({ watched, settings }: Host): number {
  if (watched.size <= denseAwakeMax) return 0;
  return Math.floor(settings.electionTicks / sparseHeartbeats / settings.heartbeatTicks);
}

function isSpared(host: Host, partition: Partition, message: Heartbeat): boolean {
  const period = sparsePeriod(host);
  if (period === 0 || message.readRound !== undefined) return false;
  const { pace, raft } = partition;
  if (pace === undefined || !isFollowing(partition, message)) return false;
  // Partitions take turns, so that every tick has the same work.
  const beat = Math.floor(host.tickCount / host.settings.heartbeatTicks) + partition.id;
  if (beat % period !== 0) return true;
  if (pace.beatAtTick !== host.tickCount) {
    pace.beatAtTick = host.tickCount;
    pace.formerBeatIndex = pace.beatIndex;
    pace.beatIndex = raft.log.lastIndex;
  }
  // An append since the former beat, once acknowledged, has done this one's work. So a follower's longest silence is two periods.
  const progress = raft.progress.get(message.to);
  return progress?.isRecentlyActive === true && progress.matchIndex > pace.formerBeatIndex;
}

/** A follower that is probed needs every message. */
function isFollowing({ raft }: Partition, { to }: PeerMessage): boolean {
  return raft.progress.get(to)?.state === 'replicate';
}

/** Sends the notices of a partition, for example because a follower reads. */
export function releaseNotices(host: Host, partition: Partition): void {
  const held = partition.pace?.held;
  if (held === undefined || held.length === 0) return;
  for (const message of held.splice(0)) sendMessage(host, partition, message);
}

/** Called at the end of a turn. Callers get one turn to write again; if none does, the node is idle. */
export function releaseIfIdle(host: Host): void {
  const { pacing } = host;
  if (pacing.holders.length === 0 || pacing.appendedInTurn > pacing.heldInTurn) return;
  // The callers of these entries are answered only in the next turn.
  if (host.toApply.size > 0) pacing.heldInTurn = host.turnCount + 1;
  if (pacing.heldInTurn >= host.turnCount) scheduleTurn(host);
  else if (!isWriting(host)) releaseOlder(host, 0);
}

function isWriting({ writer, pacing: { lastWriter } }: Host): boolean {
  return writer.busySinceMs !== undefined || (lastWriter?.proposals.entries ?? 0) > 0;
}

/** Called at every tick. */
export function releaseOverdue(host: Host): void {
  if (host.pacing.holders.length === 0) return;
  releaseOlder(host, heldTicksMax);
  scheduleTurn(host);
}

function releaseOlder(host: Host, ticks: number): void {
  host.pacing.holders = host.pacing.holders.filter((partition) => {
    const pace = partition.pace as Pace;
    if (host.tickCount - pace.heldAtTick >= ticks) releaseNotices(host, partition);
    pace.isListed = pace.held.length > 0;
    return pace.isListed;
  });
}
