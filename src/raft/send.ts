// The messages that a replica sends. All of them go through `send`, which holds back those that
// depend on unstored state. A leader's appends, snapshots and heartbeats are made here (§5.2, §5.3,
// §7).

import { assert } from '../base/assert.ts';
import { isFull } from './inflights.ts';
import { entriesBetween, termAt } from './log.ts';
import {
  becomeSnapshot,
  isGathering,
  isHeldBack,
  noteAppendSent,
  noteCommitSent,
  type Progress,
} from './progress.ts';
import type { RaftState } from './state.ts';
import { type PeerMessage, payloadBytesOf, type ReplicaId } from './types.ts';

export function send(state: RaftState, message: PeerMessage): void {
  assert(message.term > 0 || message.type === 'appendEntriesResponse', 'messages carry a term');
  state.config.trace?.({ type: 'sent', message });
  if (message.type === 'appendEntriesResponse' || message.type === 'requestVoteResponse') {
    state.messagesAfterAppend.push(message);
    return;
  }
  assert(message.to !== state.id, 'a replica sends itself only votes and acknowledgements');
  state.messages.push(message);
}

/** Sends every peer the entries that it lacks, and the commit index. */
export function sendAppends(state: RaftState): void {
  for (const [id, progress] of state.progress) {
    if (id !== state.id && !isGathering(progress, state.log.lastIndex))
      trySendAppend(state, id, progress, true);
  }
}

/** Sends the peers that lack entries an append; the others get nothing. */
export function sendMissingEntries(state: RaftState): void {
  for (const [id, progress] of state.progress) {
    if (id !== state.id) trySendAppend(state, id, progress, false);
  }
}

/**
 * Sends one append, or a snapshot when the entries are compacted.
 *
 * @param sendIfEmpty whether to send an append without entries, which still carries the commit
 *   index
 * @returns whether something was sent
 */
export function trySendAppend(
  state: RaftState,
  to: ReplicaId,
  progress: Progress,
  sendIfEmpty: boolean,
): boolean {
  if (isHeldBack(progress)) return false;
  const { log, config } = state;
  if (!sendIfEmpty && progress.nextIndex > log.lastIndex) return false;
  const prevLogIndex = progress.nextIndex - 1;
  const prevLogTerm = termAt(log, prevLogIndex);
  if (prevLogTerm === undefined) return trySendSnapshot(state, to, progress);
  // Only empty appends pass a full window: their response shows whether all messages in flight were
  // lost.
  const isWindowFull = progress.state === 'replicate' && isFull(progress.inflights);
  const endIndex = isWindowFull ? progress.nextIndex : log.lastIndex + 1;
  const entries = entriesBetween(log, progress.nextIndex, endIndex, config.appendBytesMax);
  if (entries === undefined) return false;
  if (entries.length === 0 && !sendIfEmpty) return false;
  send(state, {
    type: 'appendEntries',
    from: state.id,
    to,
    term: state.currentTerm,
    prevLogIndex,
    prevLogTerm,
    entries,
    leaderCommit: log.commitIndex,
  });
  noteAppendSent(progress, entries.length, payloadBytesOf(entries));
  noteCommitSent(progress, log.commitIndex);
  return true;
}

export function trySendSnapshot(state: RaftState, to: ReplicaId, progress: Progress): boolean {
  if (!progress.isRecentlyActive) return false;
  const snapshot = state.log.storage.snapshot();
  if (snapshot === undefined) return false;
  becomeSnapshot(progress, snapshot.index);
  send(state, { type: 'installSnapshot', from: state.id, to, term: state.currentTerm, snapshot });
  return true;
}

/**
 * Sends every peer a heartbeat. It has no `prevLogIndex` to check, so it commits only entries that
 * are known to match. The latest read round travels with it; a response confirms the earlier ones
 * too.
 */
export function sendHeartbeats(state: RaftState): void {
  const { id: from, currentTerm: term, log, reads } = state;
  const readRound = reads.rounds.at(-1)?.round;
  for (const [to, progress] of state.progress) {
    if (to === from) continue;
    // A peer in state `probe` may have restarted with an older copy of its log.
    const confirmedIndex = progress.state === 'probe' ? 0 : progress.matchIndex;
    const leaderCommit = Math.min(confirmedIndex, log.commitIndex);
    send(state, { type: 'heartbeat', from, to, term, leaderCommit, readRound });
    noteCommitSent(progress, leaderCommit);
  }
}
