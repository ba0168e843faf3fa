// All the ways in which a node may change a Raft message between two cores. Each gives a message
// that the leader could have sent itself, so the receiver needs no rule for it. None lowers a
// commit index: whoever stores a membership change must know that the one before is committed.

import { assert, must } from '../base/assert.ts';
import type { RaftState } from './state.ts';
import { type AppendEntries, type InstallSnapshot, Role } from './types.ts';

/** An append with only its first entries. A follower commits no further than an append reaches. */
export function shortenedAppend(message: AppendEntries, entryCount: number): AppendEntries {
  return { ...message, entries: message.entries.slice(0, entryCount) };
}

/** An append without its first entries, to be sent after the `shortenedAppend` that has them. */
export function restOfAppend(message: AppendEntries, entryCount: number): AppendEntries {
  const { index, term } = must(message.entries[entryCount - 1], 'an entry precedes the rest');
  const entries = message.entries.slice(entryCount);
  return { ...message, prevLogIndex: index, prevLogTerm: term, entries };
}

/** Whether `next` begins where the other append ends, in the same term. */
export function follows(
  next: AppendEntries,
  { term, prevLogIndex, entries }: AppendEntries,
): boolean {
  return next.term === term && next.prevLogIndex === prevLogIndex + entries.length;
}

/** One append for two, of which the second `follows` the first. */
export function joinedAppend(first: AppendEntries, next: AppendEntries): AppendEntries {
  const { entries, leaderCommit } = next;
  assert(follows(next, first), 'only consecutive appends of one term are joined');
  assert(leaderCommit >= first.leaderCommit, 'joining appends lowers no commit index');
  return { ...first, entries: first.entries.concat(entries), leaderCommit };
}

/** The same snapshot with other `data`, which the core passes on without reading it. */
export function withSnapshotData(message: InstallSnapshot, data: Uint8Array): InstallSnapshot {
  return { ...message, snapshot: { ...message.snapshot, data } };
}

/**
 * A snapshot of a former leader, as if it came from the present one, which has the same committed
 * entries and awaits the answer. Any other is unchanged.
 *
 * @returns undefined while no leader is known
 */
export function fromPresentLeader(
  state: RaftState,
  message: InstallSnapshot,
): InstallSnapshot | undefined {
  if (message.term >= state.currentTerm) return message;
  if (state.role !== Role.follower || state.leader === undefined) return undefined;
  return { ...message, from: state.leader, term: state.currentTerm };
}
