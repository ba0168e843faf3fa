// How a follower handles the leader's messages (§5.3, §7): it checks that the logs match, appends
// entries, learns the commit index and installs snapshots. Every such message restarts the election
// timer, even if the append is rejected.

import { setLeader } from './election.ts';
import {
  appendToLog,
  commitTo,
  conflictHint,
  findConflict,
  matches,
  type RaftLog,
  restoreLog,
} from './log.ts';
import { send } from './send.ts';
import { adoptMembers, type RaftState } from './state.ts';
import {
  type AppendEntries,
  EntryKind,
  emptyConfState,
  type Heartbeat,
  type InstallSnapshot,
  type LogIndex,
  type ReplicaId,
  type Snapshot,
} from './types.ts';

/** A message of the current leader arrived. */
export function noteLeader(state: RaftState, leader: ReplicaId): void {
  state.electionElapsed = 0;
  if (state.leader !== leader) setLeader(state, leader);
}

export function handleAppendEntries(state: RaftState, message: AppendEntries): void {
  const { log } = state;
  const { from, prevLogIndex, prevLogTerm, entries } = message;
  if (prevLogIndex < log.commitIndex) {
    // The message is old: committed entries match every leader's log.
    acknowledge(state, from, log.commitIndex);
    return;
  }
  if (!matches(log, { index: prevLogIndex, term: prevLogTerm })) {
    reject(state, message);
    return;
  }
  const conflict = findConflict(log, entries);
  // Matching entries stay: a delayed message must not remove entries that arrived after it was
  // sent.
  if (conflict !== undefined) {
    const knownCount = conflict - prevLogIndex - 1;
    appendToLog(log, knownCount === 0 ? entries : entries.slice(knownCount));
  }
  const matchIndex = prevLogIndex + entries.length;
  // After the last entry of this message, our log may still differ from the leader's.
  commitTo(log, Math.min(message.leaderCommit, matchIndex));
  if (log.confChangeIndex > prevLogIndex && state.config.confChangeValidation)
    commitEarlierChanges(log);
  acknowledge(state, from, matchIndex);
}

/**
 * A leader appends a membership change only when the one before is committed, and so are all
 * entries of earlier terms. The change therefore proves both, even if it has come with a lower
 * commit index. This raises that index, except for a change of the same term that is no longer in
 * memory.
 */
function commitEarlierChanges(log: RaftLog): void {
  const uncommitted = log.tail.slice(Math.max(0, log.commitIndex + 1 - log.tailFirstIndex));
  const [last, earlier] = uncommitted.filter(({ kind }) => kind === EntryKind.confChange).reverse();
  const run = log.termRuns.find(({ term }) => term === last?.term);
  if (run !== undefined) commitTo(log, Math.max(run.firstIndex - 1, earlier?.index ?? 0));
}

export function handleHeartbeat(state: RaftState, message: Heartbeat): void {
  commitTo(state.log, message.leaderCommit);
  send(state, {
    type: 'heartbeatResponse',
    from: state.id,
    to: message.from,
    term: state.currentTerm,
    readRound: message.readRound,
  });
}

export function handleInstallSnapshot(state: RaftState, message: InstallSnapshot): void {
  const installed = tryRestore(state, message.snapshot);
  acknowledge(state, message.from, installed ? state.log.lastIndex : state.log.commitIndex);
}

/** Acknowledges that the log matches the leader's up to `index`, once that is durable. */
export function acknowledge(state: RaftState, to: ReplicaId, index: LogIndex): void {
  send(state, {
    type: 'appendEntriesResponse',
    from: state.id,
    to,
    term: state.currentTerm,
    index,
    rejected: false,
    hintIndex: 0,
    hintTerm: 0,
  });
}

function reject(state: RaftState, message: AppendEntries): void {
  const { prevLogIndex, prevLogTerm } = message;
  const hint = conflictHint(state.log, {
    index: Math.min(prevLogIndex, state.log.lastIndex),
    term: prevLogTerm,
  });
  send(state, {
    type: 'appendEntriesResponse',
    from: state.id,
    to: message.from,
    term: state.currentTerm,
    index: prevLogIndex,
    rejected: true,
    hintIndex: hint.index,
    hintTerm: hint.term,
  });
}

/**
 * Restores the snapshot unless the log already has its entries. Its members need not include this
 * replica: the change that added the replica may follow in the log.
 *
 * @returns whether the log begins after the snapshot now
 */
export function tryRestore(state: RaftState, snapshot: Snapshot): boolean {
  const { index, term, confState } = snapshot;
  if (index <= state.log.commitIndex) return ignore(state, index, 'older than the commit index');
  if (matches(state.log, { index, term })) {
    // The log has all entries that the snapshot covers, and they are committed.
    commitTo(state.log, index);
    return ignore(state, index, 'the log has its entries');
  }
  restoreLog(state.log, snapshot);
  // Dropping all members first resets their progress, which refers to entries that are gone.
  adoptMembers(state, emptyConfState);
  adoptMembers(state, confState);
  state.confIndex = index;
  state.config.trace?.({ type: 'snapshotRestored', index });
  return true;
}

function ignore(state: RaftState, index: LogIndex, reason: string): false {
  state.config.trace?.({ type: 'snapshotIgnored', index, reason });
  return false;
}
