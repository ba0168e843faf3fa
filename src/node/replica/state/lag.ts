// What a partition and a node keep in order to tell whether their replicas lag (`lag/surveys.ts`).
// Once per election timeout, the node looks for replicas that are behind. If there are any, a
// survey asks the peers for their applied indexes. An election timeout later comes the verdict: a
// replica lags if it has still not reached the highest of those indexes.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';

export interface Lag {
  /**
   * The highest commit index that a leader has named, also in messages that this node could not
   * take.
   */
  leaderCommitIndex: LogIndex;
  /** What was known to be committed when the last survey began. */
  expectedIndex: LogIndex;
  /** `lastApplied` at that time. A lagging replica that is still there at the verdict is stuck. */
  surveyedIndex: LogIndex;
  /**
   * The last entry whose effect a caller of this node has got from a peer. Local reads wait for
   * this entry.
   */
  shownIndex: LogIndex;
  /**
   * What a peer had applied an election timeout before the last verdict; undefined unless the
   * replica lags.
   */
  missedIndex: LogIndex | undefined;
  /**
   * The committed entries that other replicas were last known to have: from their appends while
   * they led, or from their answers while this replica led. A new leader hears nothing from one
   * that is down.
   */
  peerIndexes: Map<ReplicaId, LogIndex> | undefined;
  /** The replica lags, and has applied nothing between the last survey and its verdict. */
  isStuck: boolean;
  /** Its machine was much slower than a peer's in the last comparison, and in the last two. */
  wasSlower: boolean;
  isSlow: boolean;
  /** The comparisons in a row in which its disk was saturated, and a quorum's were much faster. */
  slowDiskCount: number;
  /** A follower has asked this leader for its speed since the last comparison. */
  wasCompared: boolean;
  /** The verdicts in a row that have found the replica lagging. */
  verdictCount: number;
  /** How many of the latest such verdicts in a row came while the replica was the leader. */
  ledCount: number;
  /** When this node last offered the partition to a voter with a quicker event loop. */
  offeredAtMs: number;
  /** When it last found that its loop is busy because it leads the partition. */
  inheritedAtMs: number;
}

export function newLag(): Lag {
  return {
    leaderCommitIndex: 0,
    expectedIndex: 0,
    surveyedIndex: 0,
    shownIndex: 0,
    missedIndex: undefined,
    peerIndexes: undefined,
    isStuck: false,
    wasSlower: false,
    isSlow: false,
    slowDiskCount: 0,
    wasCompared: false,
    verdictCount: 0,
    ledCount: 0,
    offeredAtMs: -Infinity,
    inheritedAtMs: -Infinity,
  };
}

/** Whether the replica has not applied what a peer had applied an election timeout before. */
export function isLagging({ lag }: { readonly lag: Lag }): boolean {
  return lag.missedIndex !== undefined;
}

/** How late the ticks of this node are (`lag/busy-loop.ts`). */
export interface LoopLag {
  /** The recent average, and its fading maximum. */
  delayMs: number;
  peakMs: number;
  /** Since when the average has been high; undefined while it is not. */
  busySinceMs: number | undefined;
  /** The earliest time of the next comparison; infinite while peers are being asked. */
  dueMs: number;
  /** When the node last gave way because of its loop. */
  gaveWayAtMs: number | undefined;
}

/** A follower that has not applied the logs of partitions led here (`lag/unready-peers.ts`). */
export interface UnreadyPeer {
  /** What it must apply in each of them. */
  readonly neededIndexes: Map<PartitionId, LogIndex>;
  /** The last time that it was found unready. */
  notedTick: number;
  isAsked: boolean;
}

export interface NodeLag {
  readonly loop: LoopLag;
  /** The leader tasks that run on this node, for the partitions that have any. */
  readonly leaderTaskCounts: Map<PartitionId, number>;
  readonly unreadyPeers: Map<ReplicaId, UnreadyPeer>;
  /** What replicas had yet to apply when their leaders changed, since the last tick. */
  readonly backlogs: Map<PartitionId, LogIndex>;
  /** The tick of the next survey; infinite while peers are being asked. */
  dueTick: number;
  /** Gives the verdicts of the last survey, once its answers have come. */
  applySurvey: (() => void) | undefined;
  /** A replica lags, and is stuck or has lagged for long. */
  hasPersistentLag: boolean;
  /**
   * This node has lasting lag or cannot store, while a peer has neither problem. So it is never
   * true on all nodes of a cluster.
   */
  isOutdone: boolean;
  /**
   * The application's thread has not answered the node's. `worker-thread/thread/watchdog.ts` sets
   * this, and decides how long such a node may lead.
   */
  isApplicationSilent: boolean;
}

export function newNodeLag(): NodeLag {
  return {
    loop: {
      delayMs: 0,
      peakMs: 0,
      busySinceMs: undefined,
      dueMs: -Infinity,
      gaveWayAtMs: undefined,
    },
    leaderTaskCounts: new Map(),
    unreadyPeers: new Map(),
    backlogs: new Map(),
    dueTick: 0,
    applySurvey: undefined,
    hasPersistentLag: false,
    isOutdone: false,
    isApplicationSilent: false,
  };
}
