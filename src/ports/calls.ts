// Calls that other programs can make to a node over the network. The node answers the calls. A
// transport decides in which formats it offers the calls, which callers are authorized, and how
// many calls run at once. The arguments are untrusted.

import type { LogIndex, ReplicaId, Term } from '../raft/types.ts';
import { type Consistency, consistencies } from './call-options.ts';
import type { Timestamp } from './clock.ts';
import type { Endpoint, NodeId } from './node-id.ts';
import type { PartitionId } from './wal.ts';

/** A write of a client. */
export interface ProposeCall {
  readonly partitionId: PartitionId;
  readonly type: string;
  /** The bytes are taken as they are at the time of the call. */
  readonly data: Uint8Array;
  readonly signal?: AbortSignal;
}

/** What a client is told when its write is committed and applied. */
export interface ProposeAnswer {
  readonly index: LogIndex;
  readonly term: Term;
  readonly timestamp: Timestamp;
  /** What `apply` returned on this node, as JSON; undefined when it has no JSON form. */
  readonly resultJson: string | undefined;
}

export { type Consistency, consistencies };

/** A read of a client. */
export interface ReadCall {
  readonly partitionId: PartitionId;
  /** The argument of the state machine's `query`. */
  readonly query: Uint8Array;
  readonly consistency: Consistency;
  /** For `bounded` only. */
  readonly maxStalenessMs?: number | undefined;
  readonly signal?: AbortSignal;
}

/** What the state machine has answered to a client's query, and at which position of the log. */
export interface ReadAnswer {
  /** Entries up to here, inclusive, were applied when the state machine answered. */
  readonly index: LogIndex;
  readonly term: Term;
  readonly answer: Uint8Array;
}

/** A node of the cluster, as far as this node knows. */
export interface MemberFacts {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint | undefined;
  readonly reachable: boolean;
  readonly replicaId: ReplicaId;
  readonly voterOf: readonly PartitionId[];
  readonly learnerOf: readonly PartitionId[];
}

/**
 * The change of one node's membership in a partition. `addVoter` also promotes a learner;
 * `addLearner` also demotes a voter.
 */
export interface MembershipChange {
  readonly kind: 'addVoter' | 'addLearner' | 'remove';
  readonly nodeId: NodeId;
}

/** The members of a partition after a change. Node ids, ascending. */
export interface MembershipResult {
  /** Inclusive log position of the change. */
  readonly index: LogIndex;
  readonly term: Term;
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
}

/** A client's request to change the voters and learners of one partition. */
export interface ChangeMembershipCall {
  readonly partitionId: PartitionId;
  readonly changes: readonly MembershipChange[];
  readonly signal?: AbortSignal;
}

/** The calls. Every failure is a `KommanderError`, unless the node has a bug. */
export interface NodeCalls {
  /** Highest size of the data in one write. */
  readonly entryBytesMax: number;
  /** The JSON of `status()`. */
  statusJson(): string;
  /**
   * Whether the node takes part in its cluster. This is false while the node forms the cluster or
   * closes, or after a failure.
   */
  isReady(): boolean;
  /** @throws NOT_OFFERED, REQUEST_REFUSED nothing was written; and as `replicate` */
  propose(call: ProposeCall): Promise<ProposeAnswer>;
  /** @throws NOT_OFFERED, REQUEST_REFUSED; and as `read` */
  read(call: ReadCall): Promise<ReadAnswer>;
  members(): readonly MemberFacts[];
  /** @throws UNKNOWN_PARTITION, NO_LEADER */
  leaderOf(partitionId: PartitionId): NodeId;
  /** @throws as `changeMembership` */
  changeMembership(call: ChangeMembershipCall): Promise<MembershipResult>;
}
