// Collects the pending output in a `Ready`. Both storage modes use the same answers to storage
// work: in asynchronous mode the node passes them to `step`, in synchronous mode `advance` does.

import { assert } from '../base/assert.ts';
import {
  committedEntries,
  entryBytesOf,
  hasCommittedEntries,
  hasUnstableEntries,
  lastTerm,
  noteApplying,
  noteHanded,
  unstoredEntries,
} from './log.ts';
import type { Ready, StorageAppend } from './ready.ts';
import { hardStateOf, type RaftState } from './state.ts';
import type {
  Entry,
  HardState,
  Message,
  Snapshot,
  StorageAppended,
  StorageApplied,
} from './types.ts';

/** Whether the node has work to do. */
export function hasReady(state: RaftState): boolean {
  const { log } = state;
  return (
    state.messages.length > 0 ||
    state.messagesAfterAppend.length > 0 ||
    log.handedIndex < log.lastIndex ||
    state.readStates.length > 0 ||
    hasCommittedEntries(log, !state.config.asyncStorageWrites) ||
    hasHardStateChanged(state) ||
    hasSoftStateChanged(state) ||
    snapshotToHand(state) !== undefined
  );
}

/** Takes all pending work. Each part of it is returned only once. */
export function newReady(state: RaftState): Ready {
  const { log, config } = state;
  assert(state.stepsOnAdvance.length === 0, 'advance is called after every Ready');
  const entries = unstoredEntries(log);
  const snapshot = snapshotToHand(state);
  const hardState = hasHardStateChanged(state) ? hardStateOf(state) : undefined;
  const committed = committedEntries(log, !config.asyncStorageWrites);
  const mustSync = entries.length > 0 || isPromiseChanged(state);
  const mustKeepCommit = mustKeepCommitIndex(state);
  const stored = storageAppended(state, snapshot);
  const applied = committed.length > 0 ? storageApplied(committed) : undefined;
  const messages = detachedList(state.messages);
  const { messagesAfterAppend: afterAppend } = state;
  const ready: Ready = {
    softState: hasSoftStateChanged(state) ? { leader: state.leader, role: state.role } : undefined,
    hardState,
    entries,
    snapshot,
    committedEntries: committed,
    messages: config.asyncStorageWrites
      ? messages
      : [...messages, ...afterAppend.filter((message) => message.to !== state.id)],
    readStates: detachedList(state.readStates),
    mustSync,
    mustKeepCommit,
    storageAppend: config.asyncStorageWrites
      ? storageAppend({
          hardState,
          entries,
          snapshot,
          mustSync,
          mustKeepCommit,
          afterAppend,
          stored,
        })
      : undefined,
    storageApply:
      config.asyncStorageWrites && applied !== undefined
        ? { entries: committed, response: applied }
        : undefined,
  };
  if (!config.asyncStorageWrites) {
    const localMessages: Message[] = afterAppend.filter((message) => message.to === state.id);
    if (stored !== undefined) localMessages.push(stored);
    if (applied !== undefined) localMessages.push(applied);
    state.stepsOnAdvance = localMessages;
  }
  markHandedOver(state, ready, applied);
  return ready;
}

const nothing: readonly never[] = [];

/** The core keeps writing to a list that is empty, so the `Ready` must not share it. */
function detachedList<T>(list: readonly T[]): readonly T[] {
  return list.length === 0 ? nothing : list;
}

function markHandedOver(state: RaftState, ready: Ready, applied: StorageApplied | undefined): void {
  if (ready.softState !== undefined) state.prevSoftState = ready.softState;
  if (ready.hardState !== undefined) state.prevHardState = ready.hardState;
  if (state.messages.length > 0) state.messages = [];
  if (state.messagesAfterAppend.length > 0) state.messagesAfterAppend = [];
  if (state.readStates.length > 0) state.readStates = [];
  noteHanded(state.log);
  if (applied !== undefined) noteApplying(state.log, applied, !state.config.asyncStorageWrites);
}

function storageAppend(parts: {
  readonly hardState: HardState | undefined;
  readonly entries: readonly Entry[];
  readonly snapshot: Snapshot | undefined;
  readonly mustSync: boolean;
  readonly mustKeepCommit: boolean;
  readonly afterAppend: Message[];
  readonly stored: StorageAppended | undefined;
}): StorageAppend | undefined {
  const { hardState, entries, snapshot, afterAppend, stored } = parts;
  const isNeeded =
    hardState !== undefined ||
    entries.length > 0 ||
    snapshot !== undefined ||
    afterAppend.length > 0;
  if (!isNeeded) return undefined;
  return {
    hardState,
    entries,
    snapshot,
    mustSync: parts.mustSync || snapshot !== undefined,
    mustKeepCommit: parts.mustKeepCommit,
    responses: responsesOf(afterAppend, stored),
  };
}

/** `afterAppend` belongs to this `Ready` now, so it may be extended in place. */
function responsesOf(
  afterAppend: Message[],
  stored: StorageAppended | undefined,
): readonly Message[] {
  if (stored === undefined) return detachedList(afterAppend);
  if (afterAppend.length === 0) return [stored];
  afterAppend.push(stored);
  return afterAppend;
}

/**
 * Prepares the store's acknowledgement that all current entries are durable. It carries the current
 * term to avoid an ABA problem: before it arrives, other leaders may replace entries, and an entry
 * with the same index and term may be in the log again without being durable.
 */
function storageAppended(
  state: RaftState,
  snapshot: Snapshot | undefined,
): StorageAppended | undefined {
  const { log } = state;
  const isUnstable = hasUnstableEntries(log);
  if (!isUnstable && snapshot === undefined) return undefined;
  return {
    type: 'storageAppended',
    term: state.currentTerm,
    last: isUnstable ? { index: log.lastIndex, term: lastTerm(log) } : undefined,
    snapshotIndex: snapshot?.index,
  };
}

function storageApplied(entries: readonly Entry[]): StorageApplied {
  const last = entries[entries.length - 1] as Entry;
  return { type: 'storageApplied', index: last.index, bytes: entryBytesOf(entries) };
}

function snapshotToHand(state: RaftState): Snapshot | undefined {
  return state.log.isPendingSnapshotHanded ? undefined : state.log.pendingSnapshot;
}

function hasSoftStateChanged(state: RaftState): boolean {
  const { prevSoftState } = state;
  return prevSoftState.leader !== state.leader || prevSoftState.role !== state.role;
}

function hasHardStateChanged(state: RaftState): boolean {
  return isPromiseChanged(state) || state.prevHardState.commitIndex !== state.log.commitIndex;
}

/**
 * Whether the commit index must be persisted, because it may have passed a configuration change
 * since the last `Ready`.
 */
function mustKeepCommitIndex({ log, prevHardState }: RaftState): boolean {
  const { commitIndex } = prevHardState;
  return commitIndex < log.commitIndex && commitIndex < log.confChangeIndex;
}

/** Term and vote are promises to other replicas; the commit index is not. */
function isPromiseChanged(state: RaftState): boolean {
  const { prevHardState } = state;
  return prevHardState.term !== state.currentTerm || prevHardState.votedFor !== state.votedFor;
}
