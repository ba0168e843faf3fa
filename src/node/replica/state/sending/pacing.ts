// What a leader keeps in order to leave out redundant heartbeats and commit notices
// (`sending/pacing.ts`). A commit notice is an append without entries, which only tells a follower
// the commit index. While appends follow each other closely (a streak), the next one is likely to
// carry that index anyway, so the notice is held back.

import type { AppendEntries, LogIndex, Term } from '../../../../raft/types.ts';

/** The recent writes and heartbeats of a partition that has taken writes as a leader. */
export interface Pace {
  /** Appends that followed each other closely, and the tick of the last one. */
  streak: number;
  appendedAtTick: number;
  /** Another node waits until it can apply this entry. */
  awaitedIndex: LogIndex;
  /** Commit notices that were not sent yet, at most one per follower. */
  readonly heldNotices: AppendEntries[];
  heldAtTick: number;
  /** Whether the partition is in `holdingPartitions`. */
  isListed: boolean;
  /**
   * With many partitions awake, heartbeats are thinned out. The tick of the last one sent, the end
   * of the log at that heartbeat, and the end at the heartbeat before.
   */
  beatAtTick: number;
  beatIndex: LogIndex;
  previousBeatIndex: LogIndex;
  /** The append that is timed (`sending/distance.ts`), until it is synced and committed. */
  timedTerm: Term;
  timedAtMs: number;
  timedSyncIndex: LogIndex | undefined;
  timedCommitIndex: LogIndex | undefined;
  /** The shortest recent times from an append to its sync, and to its commit. */
  syncMsMin: number | undefined;
  commitMsMin: number | undefined;
  /** The average of the recent times to a commit. */
  commitMs: number;
}

export function newPace(): Pace {
  return {
    streak: 0,
    appendedAtTick: 0,
    awaitedIndex: 0,
    heldNotices: [],
    heldAtTick: 0,
    isListed: false,
    beatAtTick: 0,
    beatIndex: 0,
    previousBeatIndex: 0,
    timedTerm: 0,
    timedAtMs: 0,
    timedSyncIndex: undefined,
    timedCommitIndex: undefined,
    syncMsMin: undefined,
    commitMsMin: undefined,
    commitMs: 0,
  };
}

/** The commit notices that a node holds back, over all its partitions. */
export interface Pacing<Holder> {
  /** Includes every partition that holds a notice. */
  holdingPartitions: Holder[];
  /** The partition whose streak grew last. */
  lastWriter: Holder | undefined;
  /** The last turns in which a streak grew, and in which a notice was held. */
  appendedInTurn: number;
  heldInTurn: number;
  /** The appends of all partitions. Every tick halves the count. */
  recentAppendCount: number;
}

export function newPacing<Holder>(): Pacing<Holder> {
  return {
    holdingPartitions: [],
    lastWriter: undefined,
    appendedInTurn: 0,
    heldInTurn: 0,
    recentAppendCount: 0,
  };
}
