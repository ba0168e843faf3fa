// What a leader knows about one replica's log, and how much it may send (§5.3; dissertation
// 10.2.1). Three states:
//
//   probe      the matching index is unknown: one append at a time, `nextIndex` moves with each response
//   replicate  the logs match up to `matchIndex`: appends are pipelined, `nextIndex` moves when they are sent
//   snapshot   the entries that it needs are compacted: no appends until the snapshot has arrived or failed

import { assert } from '../base/assert.ts';
import {
  addInflight,
  clearInflights,
  freeInflightsThrough,
  type Inflights,
  isFull,
  newInflights,
} from './inflights.ts';
import type { LogIndex } from './types.ts';

export type ProgressState = 'probe' | 'replicate' | 'snapshot';

export interface Progress {
  state: ProgressState;
  /** The last index that the replica is known to store. Invariant: matchIndex < nextIndex. */
  matchIndex: LogIndex;
  /** First entry of the next append. */
  nextIndex: LogIndex;
  /** Index of the snapshot being sent. Present only in state `snapshot`. */
  snapshotIndex: LogIndex | undefined;
  /** Ticks since the snapshot last made progress. */
  snapshotTicks: number;
  /**
   * The last commit index that was sent. The replica commits no further than its log is known to
   * match, so it may be behind this index.
   */
  sentCommitIndex: LogIndex;
  /** Whether the replica has responded since the last quorum check. */
  isRecentlyActive: boolean;
  /** No append is sent until the replica responds. */
  isPaused: boolean;
  isLearner: boolean;
  readonly inflights: Inflights;
}

export function newProgress(options: {
  readonly nextIndex: LogIndex;
  readonly isLearner: boolean;
  readonly isRecentlyActive: boolean;
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
}): Progress {
  return {
    state: 'probe',
    matchIndex: 0,
    nextIndex: options.nextIndex,
    snapshotIndex: undefined,
    snapshotTicks: 0,
    sentCommitIndex: 0,
    isRecentlyActive: options.isRecentlyActive,
    isPaused: false,
    isLearner: options.isLearner,
    inflights: newInflights({
      messagesMax: options.inflightMessagesMax,
      bytesMax: options.inflightBytesMax,
    }),
  };
}

/** Forgets what was learnt in an earlier term. */
export function resetProgress(progress: Progress, nextIndex: LogIndex): void {
  enter(progress, 'probe');
  progress.matchIndex = 0;
  progress.nextIndex = nextIndex;
  progress.sentCommitIndex = 0;
  progress.isRecentlyActive = false;
}

export function becomeProbe(progress: Progress): void {
  // After a snapshot, probe at its end first: the replica most likely has it.
  const afterSnapshot = (progress.snapshotIndex ?? 0) + 1;
  enter(progress, 'probe');
  progress.nextIndex = Math.max(progress.matchIndex + 1, afterSnapshot);
  progress.sentCommitIndex = Math.min(progress.sentCommitIndex, progress.nextIndex - 1);
}

export function becomeReplicate(progress: Progress): void {
  enter(progress, 'replicate');
  progress.nextIndex = progress.matchIndex + 1;
}

export function becomeSnapshot(progress: Progress, snapshotIndex: LogIndex): void {
  enter(progress, 'snapshot');
  progress.snapshotIndex = snapshotIndex;
  progress.nextIndex = snapshotIndex + 1;
  progress.sentCommitIndex = snapshotIndex;
}

/** The snapshot did not arrive: probe from `matchIndex` once the replica responds again. */
export function abandonSnapshot(progress: Progress): void {
  assert(progress.state === 'snapshot', 'only a snapshot that is being sent is abandoned');
  progress.snapshotIndex = undefined;
  becomeProbe(progress);
  progress.isPaused = true;
}

/** Whether appends must wait. */
export function isHeldBack(progress: Progress): boolean {
  return progress.state === 'snapshot' || progress.isPaused;
}

/** Up to so many unacknowledged appends, each new entry is sent at once. */
const eagerAppendsMax = 64;

/**
 * Whether the unsent entries are too few for an append of their own. With many appends in flight,
 * the next one must carry its share of their entries. Appends are then spread evenly over a long
 * round trip, instead of filling the window at its beginning, and grow with the queue of a narrow
 * link. The response to a heartbeat sends what is left.
 */
export function isGathering(progress: Progress, lastIndex: LogIndex): boolean {
  const { inflights, nextIndex, matchIndex } = progress;
  if (inflights.count < eagerAppendsMax || nextIndex > lastIndex) return false;
  return (lastIndex - nextIndex + 1) * eagerAppendsMax < nextIndex - 1 - matchIndex;
}

/** Notes an append of `entryCount` entries with `bytes` of payload that begins at `nextIndex`. */
export function noteAppendSent(progress: Progress, entryCount: number, bytes: number): void {
  assert(progress.state !== 'snapshot', 'no append is sent while a snapshot is being sent');
  if (progress.state === 'probe') {
    if (entryCount > 0) progress.isPaused = true;
    return;
  }
  if (entryCount > 0) {
    progress.nextIndex += entryCount;
    addInflight(progress.inflights, progress.nextIndex - 1, bytes);
  }
  // After an append that fills the window, or an empty one sent in spite of a full window, wait for
  // a response.
  progress.isPaused = isFull(progress.inflights);
}

/**
 * Handles an acknowledgement of all entries up to `index`.
 *
 * @returns whether `matchIndex` advanced
 */
export function tryAdvanceMatch(progress: Progress, index: LogIndex): boolean {
  if (index <= progress.matchIndex) return false;
  progress.matchIndex = index;
  progress.nextIndex = Math.max(progress.nextIndex, index + 1);
  progress.isPaused = false;
  return true;
}

export function freeAcknowledged(progress: Progress): void {
  freeInflightsThrough(progress.inflights, progress.matchIndex);
}

/**
 * Handles the rejection of an append whose `prevLogIndex` was `refusedIndex`.
 *
 * @param hintIndex the highest index at which the logs may match
 * @returns false when there is nothing new to send: the rejection is stale, or contradicts an
 * earlier acknowledgement
 */
export function tryRetreat(
  progress: Progress,
  refusal: { readonly refusedIndex: LogIndex; readonly hintIndex: LogIndex },
): boolean {
  const { refusedIndex, hintIndex } = refusal;
  if (progress.state === 'replicate') {
    if (refusedIndex <= progress.matchIndex) return false;
    progress.nextIndex = progress.matchIndex + 1;
  } else {
    // Only one probe is sent at a time, so only the response to that one counts.
    if (progress.nextIndex - 1 !== refusedIndex) return false;
    // The replica denies what it has acknowledged. There is no lower index to try, and asking again
    // at once would never end.
    if (refusedIndex === progress.matchIndex) return false;
    progress.nextIndex = Math.max(Math.min(refusedIndex, hintIndex + 1), progress.matchIndex + 1);
    progress.isPaused = false;
  }
  progress.sentCommitIndex = Math.min(progress.sentCommitIndex, progress.nextIndex - 1);
  return true;
}

/** Whether sending `commitIndex` now can advance the replica's commit index. */
export function canBumpCommit(progress: Progress, commitIndex: LogIndex): boolean {
  return (
    commitIndex > progress.sentCommitIndex && progress.sentCommitIndex < progress.nextIndex - 1
  );
}

export function noteCommitSent(progress: Progress, commitIndex: LogIndex): void {
  progress.sentCommitIndex = commitIndex;
}

function enter(progress: Progress, state: ProgressState): void {
  progress.state = state;
  progress.isPaused = false;
  progress.snapshotIndex = undefined;
  progress.snapshotTicks = 0;
  clearInflights(progress.inflights);
}
