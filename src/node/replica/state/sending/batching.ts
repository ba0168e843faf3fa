// The state for `sending/batching.ts`. A busy leader sends each append at once only to the quickest
// followers that make a quorum with it. For the other followers it holds the entries back, and
// flushes them as a batch from time to time, so that they sync once for many writes. The heartbeats
// that confirm a round of reads are held back in the same way.

import type { Timer } from '../../../../ports/clock.ts';
import type {
  AppendEntries,
  ConfState,
  Heartbeat,
  LogIndex,
  ReplicaId,
} from '../../../../raft/types.ts';

/** Kept for a partition that has been busy as a leader. */
export interface Batching {
  /** The configuration for which the next three fields were computed. */
  confState: ConfState | undefined;
  /**
   * The other voters, in the order in which they are asked to store entries (`byMatch`), or to
   * confirm a read round (`byRound`).
   */
  readonly byMatch: ReplicaId[];
  readonly byRound: ReplicaId[];
  /** How many of them a quorum needs. */
  neededCount: number;
  /** The followers whose own callers have lately waited for entries to arrive. */
  readonly callingFollowers: Map<ReplicaId, CallingFollower>;
  /** Nothing is held until this entry is applied, because all nodes may wait for it. */
  awaitedIndex: LogIndex;
  /** The time of the last append, and how many appends have followed each other closely. */
  appendedAtMs: number;
  closeCount: number;
  /** Whether appends are being held. Invariant: if not, `appends` is empty. */
  isActive: boolean;
  /**
   * The last index and the time of the last batch. Entries up to this index are due at all
   * followers, and are never held.
   */
  dueIndex: LogIndex;
  dueAtMs: number;
  /** How long that batch took to commit; undefined until it has. */
  dueTookMs: number | undefined;
  /** Appends since then. */
  appendCount: number;
  /** What was not sent yet, by follower. */
  readonly appends: Map<ReplicaId, HeldAppend>;
  readonly heartbeats: Map<ReplicaId, Heartbeat>;
  /** The end of the log and the latest read round at the last check. */
  checkedIndex: LogIndex;
  checkedRound: number;
}

/** A follower whose own callers wait for entries (`sending/calling-followers.ts`). */
export interface CallingFollower {
  calledAtTick: number;
  /** The batches since the last one that it has acknowledged in time. */
  lateCount: number;
  /** Whether its acknowledgement of the last batch is still to come. */
  isTimed: boolean;
}

export interface HeldAppend {
  readonly message: AppendEntries;
  /** The size of the message's payloads. */
  readonly bytes: number;
}

export function newBatching(): Batching {
  return {
    confState: undefined,
    byMatch: [],
    byRound: [],
    neededCount: 0,
    callingFollowers: new Map(),
    awaitedIndex: 0,
    appendedAtMs: Number.NEGATIVE_INFINITY,
    closeCount: 0,
    isActive: false,
    dueIndex: 0,
    dueAtMs: 0,
    dueTookMs: undefined,
    appendCount: 0,
    appends: new Map(),
    heartbeats: new Map(),
    checkedIndex: 0,
    checkedRound: 0,
  };
}

/**
 * The partitions that may be holding messages back. Invariant: there is a timer if there are any.
 */
export interface Batches<Holder> {
  readonly holdingPartitions: Set<Holder>;
  timer: Timer | undefined;
}
