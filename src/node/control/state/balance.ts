// What a node keeps for balancing. None of it is stored: a new leader of partition 0 begins with
// what the nodes report. Times without a unit are in election timeouts, on the monotonic clock.
//
// That leader runs the balancer. In each round it asks all nodes for counters that only grow. A
// sample is the period between two readings, whose difference gives a partition's write rate, or a
// node's delays.

import type { MoveKind } from '../../../cluster/balance-layout.ts';
import type { Health, Rates } from '../../../cluster/load.ts';
import type { ScheduledMove } from '../../../cluster/move-schedule.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId, Term } from '../../../raft/types.ts';
import type { BalanceStep } from '../../shared/index.ts';

/**
 * Sums since the start of a node, from which the mean delays of its event loop (how late its ticks
 * were) and of its disk (how long its syncs took) follow.
 */
export interface Meters {
  readonly startId: string;
  readonly tickCount: number;
  readonly latenessMs: number;
  readonly syncCount: number;
  readonly syncMs: number;
}

/** What a leader says about its partition. */
export interface LeaderReport {
  readonly partitionId: PartitionId;
  readonly term: Term;
  readonly voters: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
  readonly isJoint: boolean;
  /** Cumulative counters. Two values are comparable only within one term. */
  readonly writes: number;
  readonly bytes: number;
}

export interface WatchedPartition {
  leader: NodeId;
  report: LeaderReport;
  /** The report with which the present sample began, and when. */
  sampleStart: LeaderReport;
  sampledAt: number;
  rates: Rates | undefined;
  /** Roughly the partition's load in multiples of the mean; 0 if it is quiet. */
  loadLevel: number;
  /** The nodes that the partition has left because of load, and must avoid until `until`. */
  recentlyLeft: readonly {
    readonly kind: MoveKind;
    readonly nodeId: NodeId;
    readonly until: number;
  }[];
  /** The moves that have failed in a row. The partition is left alone until `retryAt`. */
  failure:
    | { readonly count: number; readonly retryAt: number; readonly reason: string }
    | undefined;
}

export interface WatchedNode {
  /** When the node last answered, or was first missed. */
  lastSeenAt: number;
  /** The meters with which the present sample began. */
  meters: Meters | undefined;
  health: Health;
  /** As `health`, but only by what the disk adds to the delays of the event loop. */
  diskHealth: Health;
  /** Until when it is passed over, after it has failed to take a replica. */
  passedOverUntil?: number;
}

export interface QueuedMove extends ScheduledMove {
  /** The result of `planFingerprint` when the move was planned. */
  readonly plannedFingerprint: string;
  state: ScheduledMove['state'];
}

/** What the leader of partition 0 has learned in its term. */
export interface Watch {
  readonly term: Term;
  readonly nodes: Map<NodeId, WatchedNode>;
  readonly partitions: Map<PartitionId, WatchedPartition>;
  /** When the nodes' present sample began. */
  sampledAt: number;
  recentSteps: readonly BalanceStep[];
  /** The moves that wait or run, in the order of their planning. */
  readonly queue: Set<QueuedMove>;
  /** The nodes and the map for which the waiting moves were planned, and until when they count. */
  basis: { readonly fingerprint: string; readonly until: number } | undefined;
}

export interface BalanceWork {
  /** The sum of the lateness of all ticks. */
  latenessMs: number;
  /**
   * Until when this node counts as slow, as the leader of partition 0 has told it. The node reports
   * this time to the next leader.
   */
  slowUntil: number;
  isRunning: boolean;
  /** When the next round is due. */
  dueAt: number;
  /** Why the last round failed, as it was logged. */
  problem: string | undefined;
  watch: Watch | undefined;
}

export function newBalanceWork(): BalanceWork {
  return {
    latenessMs: 0,
    slowUntil: -Infinity,
    isRunning: false,
    dueAt: 0,
    problem: undefined,
    watch: undefined,
  };
}
