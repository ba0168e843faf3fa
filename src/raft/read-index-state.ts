// The reads that a leader has yet to confirm, and its lease: data only. `read-index.ts` says how
// they are confirmed (dissertation 6.4).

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
  /** Empty in a round that only extends the lease. */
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
  /** Lease mode: `sentAtTick` of the latest confirmed round. */
  leaseFromTick: number | undefined;
  /** Rounds up to this one do not extend the lease: the clock stood still after they were sent. */
  leaseFloorRound: number;
  /** Lease mode: leadership was offered to another replica in this term, which ends the lease. */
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
    leaseFromTick: undefined,
    leaseFloorRound: 0,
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
  reads.leaseFromTick = undefined;
  reads.isLeaseForfeited = false;
}

/** Ends the lease. Only a round that begins after this call can renew it. */
export function endLease(reads: ReadIndexState): void {
  reads.leaseFromTick = undefined;
  reads.leaseFloorRound = reads.lastRound;
}
