// The reads that a leader has yet to confirm: data only. `read-index.ts` says how they are
// confirmed (dissertation 6.4).

import { LazyMap } from '../base/lazy-collections.ts';
import type { LogIndex, ReplicaId } from './types.ts';

export interface ReadRequest {
  readonly from: ReplicaId;
  readonly context: number;
}

/** Reads that one round of heartbeats confirms. */
export interface ReadRound {
  readonly round: number;
  /** The commit index when the round began. */
  readonly index: LogIndex;
  /** `leaderTicks` when the round's first heartbeats were sent. */
  readonly sentAtTick: number;
  readonly requests: readonly ReadRequest[];
}

export interface ReadIndexState {
  /** Rounds that a quorum has not confirmed yet, oldest first. */
  rounds: ReadRound[];
  /** Never decreases, even across terms: a response of an earlier term must confirm nothing. */
  lastRound: number;
  /** The latest round that each member acknowledged in this term, and so all earlier ones. */
  readonly ackedRounds: LazyMap<ReplicaId, number>;
  /** Requests in `rounds`. */
  waitingCount: number;
  /** Requests that arrived before the leader had committed an entry of its term. */
  postponed: ReadRequest[];
  /** Ticks since this replica became leader. */
  leaderTicks: number;
  /** `sentAtTick` of the latest confirmed round. */
  confirmedTick: number | undefined;
  /** Leadership was offered to another replica in this term, so the node must take no lease. */
  isLeaseForfeited: boolean;
}

export function newReadIndexState(): ReadIndexState {
  return {
    rounds: [],
    lastRound: 0,
    ackedRounds: new LazyMap(),
    waitingCount: 0,
    postponed: [],
    leaderTicks: 0,
    confirmedTick: undefined,
    isLeaseForfeited: false,
  };
}

/** Drops all pending reads, which only the leader of their term could confirm. */
export function resetReads(reads: ReadIndexState): void {
  reads.rounds.length = 0;
  reads.ackedRounds.clear();
  reads.waitingCount = 0;
  reads.postponed.length = 0;
  reads.leaderTicks = 0;
  reads.confirmedTick = undefined;
  reads.isLeaseForfeited = false;
}
