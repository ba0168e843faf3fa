// What a replica knows about its partition's leader, and what a leader keeps in order to detect
// that it has stalled. A leader that has waited an election timeout for its disk, or for a commit,
// asks its voters for their `Condition`. It steps down if a quorum of them is doing better
// (`leadership/stalls.ts`).

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, ReplicaId, Term } from '../../../raft/types.ts';
import { Waits } from '../../shared/index.ts';

export interface Leadership {
  /** Callers that wait for the given leader, or for any (undefined). */
  readonly waits: Waits<NodeId, NodeId | undefined>;
  /** The leader in the last `leaderChanged` event. */
  reportedLeader: NodeId | undefined;
  /** When this replica last became the leader. */
  electedAtMs: number;
  /** The peer that last answered as the leader. A node without a replica knows no more. */
  discoveredLeader: NodeId | undefined;
  /** The search for the leader that is under way, on a node without a replica. */
  search: LeaderSearch | undefined;
  /** Undefined unless this replica leads, and has entries that are not committed. */
  commitWait: CommitWait | undefined;
  /** The successors of the failed transfers in a row. */
  triedSuccessors: readonly ReplicaId[] | undefined;
  /** The last term whose leadership was transferred to this replica, if it has priority 0. */
  transferredTerm: Term;
  /** How often this replica has offered a `LastResort` to others. @owner replica/lag */
  returnCount: number;
  /** When it may do so again. @owner replica/lag */
  returnTick: number;
}

export function newLeadership(): Leadership {
  return {
    waits: new Waits(),
    reportedLeader: undefined,
    electedAtMs: -Infinity,
    discoveredLeader: undefined,
    search: undefined,
    commitWait: undefined,
    triedSuccessors: undefined,
    transferredTerm: 0,
    returnCount: 0,
    returnTick: 0,
  };
}

export interface LeaderSearch {
  readonly survey: LeaderSurvey;
  /** The functions that end the waits of callers. */
  readonly waiters: Set<() => void>;
}

/** One question to all peers: which partitions do they hold and lead? */
export interface LeaderSurvey {
  /** The peers that have answered, each with the partitions that it holds and does not lead. */
  readonly held: Map<NodeId, ReadonlySet<PartitionId>>;
  readonly ended: Promise<unknown>;
}

export interface LeaderSurveys {
  /** The survey that has begun last, until a peer answers. */
  newest: LeaderSurvey | undefined;
  /** The answers that peers owe. */
  readonly pending: Map<NodeId, Promise<ReadonlySet<PartitionId> | undefined>>;
}

/** A leader's wait for the commit of its next entry. */
export interface CommitWait {
  readonly term: Term;
  /** Grows whenever a voter comes closer to that entry (`leadership/stalls.ts`). */
  readonly position: number;
  readonly sinceTick: number;
}

/** What a node tells a leader whose commits have stalled. */
export interface Condition {
  /** The node's present election timeout, which reflects its own stalls. */
  readonly timeoutMs: number;
  readonly isDiskFull: boolean;
  /** Entries of the leader that asks are on their way to this node. */
  readonly isReceiving: boolean;
  /** The last time that the node's own entries did not reach its peers, if that was recent. */
  readonly unreached: Unreached | undefined;
}

/** The peers that answered a leader, but did not get its entries. */
export interface Unreached {
  readonly peers: readonly NodeId[];
  readonly agoMs: number;
}

/** The last answer of a peer. */
export interface KnownCondition extends Condition {
  readonly askedAtTick: number;
  /** How long the answer took. */
  readonly roundTripTicks: number;
  /** Since when the peer has continuously reported that it receives no entries. */
  readonly idleSinceTick: number | undefined;
}

/** What the node knows about the stalls of the partitions that it leads. */
export interface Stall<Partition> {
  /** Empty while nothing stalls. */
  readonly conditions: Map<NodeId, KnownCondition>;
  /** The peers that this node's entries have last failed to reach. */
  unreachedPeers: { readonly peers: readonly NodeId[]; readonly atMs: number } | undefined;
  /** How often each partition's leadership was offered since the disk became full. */
  readonly transferCounts: Map<Partition, number>;
}

/** The votes that a replica of priority 0 has refused since it last heard a leader. */
export interface RefusedVotes {
  /** The candidates whose logs were shorter. */
  readonly candidates: Set<ReplicaId>;
  /** The leader that has handed over to one of them, and so is no help. */
  resigned: ReplicaId | undefined;
}

/** A leadership that priority 0 has got for lack of a better leader. @owner replica/lag */
export interface LastResort {
  readonly term: Term;
  /** By then, the election of that term is over. */
  readonly dueTick: number;
  /** What a voter must have applied when it is asked next. */
  index: LogIndex;
  offerCount: number;
  /** It has won its own campaign, and looks for a better leader as soon as it has committed. */
  isUrgent: boolean;
}

/** What the log has said about leaders in this election timeout. @owner replica/mass-events */
export interface LeaderLog {
  /** Whether a change was logged as `info`. */
  hasLine: boolean;
  /** Changes that were logged as `debug`. */
  omittedCount: number;
  /** The partitions whose last change was one of those, and their leaders. */
  readonly untold: Map<PartitionId, NodeId | undefined>;
}
