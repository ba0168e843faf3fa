// What a node keeps in order to notice that a command has had different outcomes on different
// replicas. Each replica hashes the outcome of every command, notes whether a caller got it (it was
// "told"), and regularly fetches the hashes of its peers. If one differs, the replica has a doubt:
// it suspects that it has diverged from those peers, its dissenters. It then asks for a comparison
// of the whole states, and may be fenced, which means that it answers no caller. Only doubts are
// stored on disk.
//
// Commands are identified by the index that the application sees. After a restore, that can differ
// from the "stored index", which is the one in the Raft log (`gaps.ts`).

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Verdict } from '../../shared/index.ts';

/**
 * The outcomes of consecutive indexes. Each is two numbers of 32 bits: a mark, which has its
 * status, flags and the hash of its effects (`markBits`), and the hash of its result.
 * @owner replica/divergence
 */
export interface Chunk {
  readonly fromIndex: LogIndex;
  count: number;
  readonly view: DataView;
  /** The history of outcomes (`Outcomes.history`) that has this chunk. */
  readonly history: Chunk[];
}

/** How the outcome of a replica differs from that of a peer, from the mildest to the worst. */
export const differences = [
  // No caller is known to have got either outcome.
  'untold',
  // An SQL statement could not be prepared here, and the peer no longer knows its own outcome.
  'unconfirmed',
  // Only the result differs from the caller's, which may be harmless.
  'result',
  // The command had other events, timers or rows, or another refusal.
  'effects',
  // The caller got a refusal, and this replica did not refuse.
  'surplus',
  // The command has succeeded on the peer, and not here.
  'lacking',
  // An SQL statement could not be prepared here, unlike on the peer.
  'misfit',
] as const;
export type Difference = (typeof differences)[number];

/**
 * The worst difference that a replica has found in itself, until its state is found equal to that
 * of its dissenters, or is replaced.
 * @owner replica/divergence
 */
export interface SuspectedDivergence {
  readonly difference: Difference;
  /** The index of the command whose outcome differs. */
  readonly index: LogIndex;
  /** Only a comparison of states at this stored index or later says anything about the doubt. */
  readonly sinceIndex: LogIndex;
  /** The stored index that was applied when the last difference was found. */
  lastIndex: LogIndex;
  readonly sinceMs: number;
  /** The peers whose outcomes count against this replica. */
  readonly dissenters: Set<NodeId>;
  /** Whether a caller got the outcome of a dissenter. */
  isTold: boolean;
  /** The outcome of the command on each replica that has reported it, this replica included. */
  readonly outcomes: Map<NodeId, string>;
  /** The replicas by their digests, once this one and a dissenter were compared. */
  groups: Verdict['groups'] | undefined;
  /** A comparison of states has ended, with or without `groups`. */
  isChecked: boolean;
  /** A further comparison of states should be requested, because it may show something new. */
  isStale: boolean;
  /** The comparisons requested for this doubt; each doubles the pause before the next. */
  askCount: number;
  /** The replica answers no caller and appends nothing. */
  isFenced: boolean;
  /**
   * The doubt is stored on disk although the replica is not fenced, because it may be fenced later.
   */
  isKept: boolean;
  /** The replica was fenced before a restart, and has forgotten the comparison that showed why. */
  readonly isResumed: boolean;
  /** The event `replica-in-doubt` has been logged. */
  isLogged: boolean;
  /**
   * By peer, the ticks for which this replica, as a fenced leader, has withheld its snapshot. They
   * add up over transfers and terms, until the peer has the snapshot or a successor leads.
   * @owner replica/snapshots
   */
  readonly withheldTicks: Map<NodeId, number>;
}

/** A partition that has got state from a replica, by a split or merge. */
export interface Heir {
  readonly partitionId: PartitionId;
  /** The version of the range that this made. */
  readonly version: number;
  /** The replica's last command before it. */
  readonly lastIndex: LogIndex;
}

/** @owner replica/divergence */
export interface Outcomes {
  /** At most one for each partition of the node. */
  heirs: readonly Heir[];
  /** The latest outcomes, ascending. */
  readonly history: Chunk[];
  /** The last command that has an outcome, and the last success that a caller got from here. */
  lastIndex: LogIndex;
  toldIndex: LogIndex;
  /** The last command with a statement that could not be prepared. */
  unpreparedIndex: LogIndex;
  /** By peer, the index through which its outcomes were compared with these. */
  readonly comparedIndexes: Map<NodeId, LogIndex>;
  /** By peer, the index through which it has fetched these outcomes. */
  readonly fetchedIndexes: Map<NodeId, LogIndex>;
  /**
   * By peer, the severity of the evidence that it has diverged (`weightOf`); absent if there is
   * none. It decides between replicas that doubt each other.
   */
  readonly weights: Map<NodeId, number>;
  /** The peers that lack a success which a caller got from here. */
  readonly contradicted: Set<NodeId>;
  /**
   * Equal states at this stored index or later remove a peer from `contradicted`. Unknown after a
   * restart.
   */
  contradictedIndex: LogIndex | undefined;
  suspectedDivergence: SuspectedDivergence | undefined;
  /** A comparison of states has been requested, and has not ended. */
  isComparisonPending: boolean;
  /** No comparison of states is asked for before this time on the monotonic clock. */
  askAtMs: number;
  /** The worst difference after which the states were found equal. */
  harmless: Difference | undefined;
  /** No two replicas have the same state, so none can serve as the reference for another. */
  isErratic: boolean;
}

/** @owner replica/divergence */
export interface OutcomeExchange<Partition> {
  /** The partitions about which the peer has yet to be asked. */
  readonly duePartitions: Set<Partition>;
  /** The call that is under way. It never rejects. */
  pendingCall: Promise<void> | undefined;
}

/** @owner replica/divergence */
export interface NodeOutcomes<Partition> {
  /** The chunks of every replica's `history`, oldest first, and their bytes. */
  readonly chunks: Chunk[];
  byteCount: number;
  /** The partitions that have new outcomes since the last exchange. */
  readonly changedPartitions: Set<Partition>;
  readonly exchanges: Map<NodeId, OutcomeExchange<Partition>>;
  exchangeAtMs: number;
  /** The partitions that have a `suspectedDivergence`. */
  readonly suspectedPartitions: Set<Partition>;
  /** The stored doubts are out of date. */
  isUnstored: boolean;
}

export function newNodeOutcomes<Partition>(): NodeOutcomes<Partition> {
  return {
    chunks: [],
    byteCount: 0,
    changedPartitions: new Set(),
    exchanges: new Map(),
    exchangeAtMs: Number.NEGATIVE_INFINITY,
    suspectedPartitions: new Set(),
    isUnstored: false,
  };
}

export function newOutcomes(): Outcomes {
  return {
    heirs: [],
    history: [],
    lastIndex: 0,
    toldIndex: 0,
    unpreparedIndex: 0,
    comparedIndexes: new Map(),
    fetchedIndexes: new Map(),
    weights: new Map(),
    contradicted: new Set(),
    contradictedIndex: undefined,
    suspectedDivergence: undefined,
    isComparisonPending: false,
    askAtMs: Number.NEGATIVE_INFINITY,
    harmless: undefined,
    isErratic: false,
  };
}
