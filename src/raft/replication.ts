// The leader's side of log replication (§5.3, §5.4.2): it appends proposals to its log, follows
// what each peer has stored, and advances the commit index. Flow control follows dissertation
// 10.2.1; `send.ts` makes the messages.

import { assert, must } from '../base/assert.ts';
import { type ConfChange, decodeConfChange } from './conf-change.ts';
import { sendTimeoutNow } from './leader-transfer.ts';
import { appendToLog, commitTo, conflictHint, noteStoreReady, termAt } from './log.ts';
import { ConfChangeError, changedConfState } from './membership.ts';
import {
  abandonSnapshot,
  becomeProbe,
  becomeReplicate,
  canBumpCommit,
  freeAcknowledged,
  isGathering,
  type Progress,
  tryAdvanceMatch,
  tryRetreat,
} from './progress.ts';
import { quorumIndex } from './quorum.ts';
import { handleReadAck, startPostponedReads } from './read-index.ts';
import { send, sendAppends, sendMissingEntries, trySendAppend } from './send.ts';
import type { RaftState } from './state.ts';
import type { DropReason } from './trace.ts';
import {
  type AppendEntriesResponse,
  type Entry,
  EntryKind,
  type HeartbeatResponse,
  LogEntry,
  type LogIndex,
  type ProposedEntry,
  payloadBytesOf,
  payloadOf,
  proposedEntry,
  type ReplicaId,
  Role,
} from './types.ts';

/** `dropped`: the log is unchanged, and the proposal will never take effect. */
export type ProposeOutcome = 'appended' | 'dropped';

/** Appends all of `proposals` to the leader's log, or none. */
export function proposeEntries(
  state: RaftState,
  proposals: readonly ProposedEntry[],
): ProposeOutcome {
  assert(proposals.length > 0, 'a proposal has at least one entry');
  const reason = dropReason(state);
  if (reason !== undefined) {
    state.config.trace?.({ type: 'proposalDropped', reason });
    return 'dropped';
  }
  const firstIndex = state.log.lastIndex + 1;
  const { pendingConfChangeIndex } = state;
  const checked = hasConfChange(proposals)
    ? proposals.map((proposal, position) =>
        proposal.kind === EntryKind.confChange
          ? checkedConfChange(state, proposal, firstIndex + position)
          : proposal,
      )
    : proposals;
  if (!tryAppend(state, checked)) {
    state.pendingConfChangeIndex = pendingConfChangeIndex;
    state.config.trace?.({ type: 'proposalDropped', reason: 'uncommittedFull' });
    return 'dropped';
  }
  sendAppends(state);
  return 'appended';
}

function hasConfChange(proposals: readonly ProposedEntry[]): boolean {
  for (const { kind } of proposals) if (kind === EntryKind.confChange) return true;
  return false;
}

function dropReason(state: RaftState): DropReason | undefined {
  if (state.role !== Role.leader) return 'notLeader';
  if (!state.progress.has(state.id)) return 'notMember';
  return state.transferee === undefined ? undefined : 'transferring';
}

/**
 * Allows one configuration change at a time, and only a valid one (dissertation 4.1, 4.3). A
 * refused change is replaced by an empty entry, so that the other proposals keep their indexes.
 */
function checkedConfChange(
  state: RaftState,
  proposal: ProposedEntry,
  index: LogIndex,
): ProposedEntry {
  const change = decodeConfChange(payloadOf({ ...proposal, index, term: state.currentTerm }));
  const refusal = confChangeRefusal(state, change);
  if (refusal !== undefined && state.config.confChangeValidation) {
    state.config.trace?.({ type: 'confChangeRefused', reason: refusal });
    return proposedEntry(EntryKind.normal);
  }
  state.pendingConfChangeIndex = index;
  return proposal;
}

/** Why `change` cannot be proposed now, or undefined when it can. */
export function confChangeRefusal(state: RaftState, change: ConfChange): string | undefined {
  const { pendingConfChangeIndex, log, confState } = state;
  if (pendingConfChangeIndex > log.appliedIndex) {
    return `a change at index ${pendingConfChangeIndex} may not be applied yet`;
  }
  try {
    // An invalid change must not be committed: it would stop every replica that applies it. The
    // configuration cannot change before then, because only one change is under way at a time.
    changedConfState(confState, change);
    return undefined;
  } catch (error) {
    if (error instanceof ConfChangeError) return error.message;
    throw error;
  }
}

/**
 * Gives the proposals their index and term and appends them.
 * @returns false when the uncommitted tail is full
 */
export function tryAppend(state: RaftState, proposals: readonly ProposedEntry[]): boolean {
  const { log, currentTerm: term } = state;
  const entries = new Array<Entry>(proposals.length);
  for (let i = 0; i < proposals.length; i++) {
    const { kind, bytes, start, end } = proposals[i] as ProposedEntry;
    entries[i] = new LogEntry(log.lastIndex + 1 + i, term, kind, bytes, start, end);
  }
  const bytes = payloadBytesOf(entries);
  if (!hasRoomFor(state, bytes)) return false;
  state.uncommittedBytes += bytes;
  appendToLog(log, entries);
  // The leader acknowledges its own entries once they are durable, like every other member.
  send(state, {
    type: 'appendEntriesResponse',
    from: state.id,
    to: state.id,
    term,
    index: log.lastIndex,
    rejected: false,
    hintIndex: 0,
    hintTerm: 0,
  });
  return true;
}

/**
 * Whether the uncommitted tail has room for `bytes` more of payload. One proposal of any size fits
 * an empty tail, and an empty entry (a new leader's first, or the one that leaves a joint
 * configuration) always fits. Otherwise the limit could block the group for ever.
 */
export function hasRoomFor({ uncommittedBytes, config }: RaftState, bytes: number): boolean {
  if (uncommittedBytes === 0 || bytes === 0) return true;
  return uncommittedBytes + bytes <= config.uncommittedBytesMax;
}

/** Entries with `bytes` of payload were applied: they no longer count as uncommitted. */
export function reduceUncommitted(state: RaftState, bytes: number): void {
  state.uncommittedBytes = Math.max(0, state.uncommittedBytes - bytes);
}

export function handleAppendEntriesResponse(
  state: RaftState,
  message: AppendEntriesResponse,
): void {
  assert(state.role === Role.leader, 'only a leader counts acknowledgements');
  const progress = must(state.progress.get(message.from), 'only members are heard');
  progress.isRecentlyActive = true;
  if (!message.rejected && message.index > state.log.lastIndex) {
    // No peer can have stored more than the leader sent. One that claims to is faulty and must not
    // count.
    state.config.trace?.({ type: 'ignored', message, reason: 'impossibleAck' });
    return;
  }
  if (message.rejected) handleRejection(state, progress, message);
  else handleAcknowledgement(state, progress, message);
}

/**
 * The follower's log does not match at the probed index: probe lower, past all entries that cannot
 * match (§5.3).
 */
function handleRejection(
  state: RaftState,
  progress: Progress,
  message: AppendEntriesResponse,
): void {
  const { hintIndex, hintTerm } = message;
  if (progress.state === 'snapshot') {
    // The snapshot was refused, so another is sent once the peer responds again. Any other refusal
    // is older than the snapshot.
    if (message.index === progress.snapshotIndex) abandonSnapshot(progress);
    return;
  }
  // The follower has skipped its entries that cannot match our terms. Skip ours that cannot match
  // its term.
  const nextHint =
    hintTerm > 0 ? conflictHint(state.log, { index: hintIndex, term: hintTerm }).index : hintIndex;
  if (!tryRetreat(progress, { refusedIndex: message.index, hintIndex: nextHint })) return;
  if (progress.state === 'replicate') becomeProbe(progress);
  trySendAppend(state, message.from, progress, true);
}

function handleAcknowledgement(
  state: RaftState,
  progress: Progress,
  message: AppendEntriesResponse,
): void {
  const hasMatchAdvanced = tryAdvanceMatch(progress, message.index);
  // An acknowledgement that only repeats `matchIndex` also ends probing: the replica was
  // unreachable and is back.
  const endsProbe = progress.matchIndex === message.index && progress.state === 'probe';
  if (!hasMatchAdvanced && !endsProbe) return;
  switch (progress.state) {
    case 'probe':
      becomeReplicate(progress);
      break;
    case 'snapshot':
      // Whether by this snapshot or otherwise, the replica has reached our log's start: resume
      // appends.
      if (progress.matchIndex >= state.log.compactedIndex) becomeReplicate(progress);
      break;
    case 'replicate':
      freeAcknowledged(progress);
      break;
  }
  const maySend = message.from !== state.id && !isGathering(progress, state.log.lastIndex);
  // An acknowledgement at or below the commit index cannot commit anything new.
  if (progress.matchIndex > state.log.commitIndex && tryAdvanceCommitIndex(state)) {
    if (state.reads.postponed.length > 0) startPostponedReads(state);
    sendAppends(state);
  } else if (maySend && canBumpCommit(progress, state.log.commitIndex)) {
    trySendAppend(state, message.from, progress, true);
  }
  // The window has room again: fill it. Each append carries at least one entry, so the loop ends.
  while (maySend && trySendAppend(state, message.from, progress, false)) {}
  if (message.from === state.transferee && progress.matchIndex === state.log.lastIndex) {
    sendTimeoutNow(state, message.from);
  }
}

/**
 * Moves `commitIndex` to the highest index that a quorum stores, if that entry is of this term.
 *
 * Counting replicas commits only entries of the current term; older ones commit along with them
 * (§5.4.2: an old entry on a majority can still be overwritten).
 */
export function tryAdvanceCommitIndex(state: RaftState): boolean {
  const { log, progress } = state;
  const index = quorumIndex(state.confState, (id) => progress.get(id)?.matchIndex ?? 0);
  if (index <= log.commitIndex) return false;
  if (termAt(log, index) !== state.currentTerm) return false;
  commitTo(log, index);
  state.config.trace?.({ type: 'committed', commitIndex: index });
  return true;
}

export function handleHeartbeatResponse(state: RaftState, message: HeartbeatResponse): void {
  const progress = must(state.progress.get(message.from), 'only members are heard');
  progress.isRecentlyActive = true;
  progress.isPaused = false;
  // The peer is reachable, so lost entries can be sent again. An empty append is enough to end a
  // probe.
  if (progress.matchIndex < state.log.lastIndex || progress.state === 'probe') {
    trySendAppend(state, message.from, progress, true);
  }
  if (message.readRound !== undefined) handleReadAck(state, message.from, message.readRound);
}

/** The connection to `peer` was lost. Messages in flight may be lost too, so probe again. */
export function handleUnreachable(state: RaftState, peer: ReplicaId): void {
  const progress = state.progress.get(peer);
  if (progress === undefined || state.role !== Role.leader) return;
  if (progress.state === 'replicate') becomeProbe(progress);
  else if (progress.state === 'snapshot') abandonSnapshot(progress);
}

/** Sending a snapshot to `peer` ended. Even after a success, probing awaits its response. */
export function handleSnapshotReport(state: RaftState, peer: ReplicaId, succeeded: boolean): void {
  const progress = state.progress.get(peer);
  if (progress === undefined || state.role !== Role.leader) return;
  if (progress.state !== 'snapshot') return;
  if (succeeded) {
    becomeProbe(progress);
    progress.isPaused = true;
  } else {
    abandonSnapshot(progress);
  }
}

/** Part of a snapshot was sent: its timeout restarts, so a large snapshot does not expire. */
export function handleSnapshotProgress(state: RaftState, peer: ReplicaId): void {
  const progress = state.progress.get(peer);
  if (progress === undefined || state.role !== Role.leader) return;
  if (progress.state === 'snapshot') progress.snapshotTicks = 0;
}

/** Gives up snapshots without progress for `snapshotTicks`, whose report or response was lost. */
export function expireSnapshots(state: RaftState): void {
  for (const progress of state.progress.values()) {
    if (progress.state !== 'snapshot') continue;
    progress.snapshotTicks += 1;
    if (progress.snapshotTicks >= state.config.snapshotTicks) abandonSnapshot(progress);
  }
}

/** The store has loaded the awaited entries: applying and sending continue with them. */
export function handleStorageReady(state: RaftState): void {
  noteStoreReady(state.log);
  if (state.role === Role.leader) sendMissingEntries(state);
}

/** Leaves an automatic joint configuration as soon as it is applied (dissertation 4.3). */
export function tryAutoLeave(state: RaftState): void {
  if (state.role !== Role.leader || !state.confState.autoLeave) return;
  if (state.log.appliedIndex < state.pendingConfChangeIndex) return;
  // Dropped while leadership is being transferred: the next heartbeat, or the next leader, proposes
  // it again.
  proposeEntries(state, [proposedEntry(EntryKind.confChange)]);
}

/** The leader's progress of itself: what its own log has durably stored. */
export function ownProgress(state: RaftState): Progress {
  return must(state.progress.get(state.id), 'a leader is a member');
}
