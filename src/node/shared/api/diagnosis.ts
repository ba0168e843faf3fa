// What a node says about the health of its cluster. All of it is plain JSON: the HTTP API passes it on, with null for undefined.

import type { Endpoint, NodeId } from '../../../ports/transport.ts';
import type { DiskSpace, PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Role, Term } from '../../../raft/types.ts';
import type { FindingCause } from './causes.ts';
import type { Verdict } from './comparison.ts';
import type { MemoryStatus, StateSize } from './memory.ts';
import type { MetersJson } from './metrics.ts';

/** The methods of a node that tell what is wrong. They need no quorum, work on a refused or failed node, and wake no partition. */
export interface DiagnosisMethods {
  /**
   * Asks all members for their reports, and names what is wrong, with evidence and a next step.
   *
   * @throws UNKNOWN_PARTITION, INVALID_ARGUMENT, NODE_CLOSED
   */
  explain(options?: ExplainOptions): Promise<Explanation>;
  /**
   * The findings of `explain`, with the reports of all members and a row for each partition.
   *
   * @throws NODE_CLOSED
   */
  overview(): Promise<ClusterOverview>;
  /** The facts of this node, and what follows from them alone. It asks peers for their time in the background, for the next call. */
  report(): NodeReport & { readonly findings: readonly Finding[] };
}

/** At most one of the two. Without either, the whole cluster is explained. */
export interface ExplainOptions {
  readonly partitionId?: PartitionId | undefined;
  /** Stands for the partition that owns it. */
  readonly key?: string | Uint8Array | undefined;
}

/** One thing that is wrong, however many partitions it affects. The texts are for people, and may change. */
export interface Finding {
  readonly cause: FindingCause;
  /** `critical`: a node or a partition does not work. `warning`: it works badly, or will stop. `info`: nothing has to be done. */
  readonly severity: 'critical' | 'warning' | 'info';
  /** The node at fault, if the evidence points to one. */
  readonly nodeId?: NodeId;
  /** The first 100 of the affected partitions, and the number of all. */
  readonly partitionIds?: readonly PartitionId[];
  readonly partitionCount?: number;
  readonly summary: string;
  readonly evidence: readonly string[];
  /** Commands stand between backticks. */
  readonly nextStep: string;
}

export interface Explanation {
  /** The node that was asked. */
  readonly nodeId: NodeId;
  /** The nodes whose reports were used. */
  readonly reportedBy: readonly NodeId[];
  /** Outages, delays, then precautions. Causes come before their consequences. */
  readonly findings: readonly Finding[];
  /** How many partitions are known to have a leader. Present if a running node was asked about all. */
  readonly leaders?: { readonly knownCount: number; readonly partitionCount: number };
  /** Present if a partition or key was asked about. */
  readonly partition?: PartitionExplanation;
}

export interface PartitionExplanation {
  readonly partitionId: PartitionId;
  /** Sentences, also for a healthy partition: who leads, what writes wait for, and what keeps the log. */
  readonly answers: { readonly leader: string; readonly writes: string; readonly log: string };
  readonly replicas: readonly ReplicaReport[];
}

export interface ClusterOverview {
  /** The node that was asked. */
  readonly nodeId: NodeId;
  /** Undefined while a server starts. */
  readonly clusterId: string | undefined;
  readonly findings: readonly Finding[];
  /** All members, also those that gave no report. */
  readonly nodes: readonly NodeOverview[];
  readonly partitions: readonly PartitionOverview[];
}

export interface NodeOverview {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint | undefined;
  readonly zone: string | undefined;
  readonly phase: 'joining' | 'member' | 'leaving';
  readonly report: NodeReport | undefined;
  /** Why there is no report. */
  readonly absence: 'not-connected' | 'earlier-release' | 'no-answer' | undefined;
  /** For how long the asked node has had no contact with it; 0 while it has. */
  readonly silentMs: number;
}

/** A partition as its leader reports it, or else its most advanced replica. Without any report it has no voters. */
export interface PartitionOverview
  extends Pick<
    ReplicaReport,
    'partitionId' | 'leader' | 'term' | 'voters' | 'learners' | 'commitIndex' | 'isAsleep'
  > {
  /**
   * The most committed entries that a replica lacks, and its node. The number is NaN without a report of the leader,
   * and while that node has confirmed nothing to it.
   */
  readonly lagEntries: number;
  readonly laggingNode: NodeId | undefined;
  readonly logEntries: number;
  readonly bytesSinceCheckpoint: number;
  /** About the bytes of a snapshot, on the replica where it is largest; undefined if none knows. */
  readonly stateBytes?: number | undefined;
  /** A `reason` of `LogKeeper`. */
  readonly keptBy: string | undefined;
}

/** The facts about the states that a node holds. Each list has at most 100 partitions. */
export interface StateReport {
  readonly memory: MemoryStatus;
  /** Largest first. */
  readonly largestStates: readonly StateSize[];
  /** The partitions whose last comparison found different states. */
  readonly differences: readonly Verdict[];
  /** The replicas whose state machine failed to give its last digest. */
  readonly digestFailures: readonly {
    readonly partitionId: PartitionId;
    readonly message: string;
  }[];
  readonly bugs: readonly BugReport[];
  /** The last jump of the node's wall clock, if that was recently. */
  readonly clockJump:
    | { readonly byMs: number; readonly isForward: boolean; readonly agoMs: number }
    | undefined;
}

/** The last bug of a typed machine's `apply` in one replica, if that was recently. */
export interface BugReport {
  readonly partitionId: PartitionId;
  /** Since the node's start. */
  readonly count: number;
  readonly index: LogIndex;
  readonly message: string;
  readonly agoMs: number;
}

/** The facts of one node. Those of `StateReport` are missing if it runs an earlier release. */
export interface NodeReport extends Partial<StateReport> {
  readonly nodeId: NodeId;
  readonly release: string;
  readonly state: 'forming' | 'refused' | 'running' | 'closing' | 'closed' | 'failed';
  /** The reason for `refused` and `failed`. */
  readonly failure: { readonly code: string; readonly message: string } | undefined;
  readonly wallMs: number;
  readonly uptimeMs: number;
  readonly electionMs: number;
  readonly replicaCount: number;
  readonly leaderCount: number;
  readonly meters: MetersJson;
  readonly disk: {
    /** Undefined if the log store does not tell. */
    readonly space: DiskSpace | undefined;
    /** For how long writes have been refused for lack of space. */
    readonly fullMs: number | undefined;
    /** The median time of the recent syncs; undefined if there were too few. */
    readonly syncMs: number | undefined;
    /** The age of the running write. */
    readonly busyMs: number;
  };
  /** The last time that the event loop stood still for an election timeout, if that was recently. */
  readonly blocked:
    | { readonly forMs: number; readonly agoMs: number; readonly isByDisk: boolean }
    | undefined;
  /** The one that it shows to its peers. */
  readonly certificate: { readonly file: string; readonly endsAtMs: number } | undefined;
  readonly connections: readonly ConnectionReport[];
  /** The members that were removed recently. */
  readonly removals: readonly { readonly nodeId: NodeId; readonly agoMs: number }[];
  readonly rangeChanges: readonly RangeChangeReport[];
}

/** A node's contact with one peer. */
export interface ConnectionReport {
  readonly peer: NodeId;
  readonly endpoint: Endpoint | undefined;
  readonly isConnected: boolean;
  /** For how long the peer has been disconnected or silent; 0 while there is contact. */
  readonly silentMs: number;
  /** Why the last attempt to connect failed. */
  readonly failure: string | undefined;
  /** Set if the peer has shown another data directory than the cluster knows. */
  readonly directory: 'empty' | 'other' | undefined;
  /** How far the peer's clock is ahead, and by how much that may be wrong. Only the node that is asked compares clocks. */
  readonly clock: { readonly aheadMs: number; readonly errorMs: number } | undefined;
}

/** A split or merge that has begun. */
export interface RangeChangeReport {
  readonly kind: 'split' | 'merge';
  readonly sourceId: PartitionId;
  readonly targetId: PartitionId;
  readonly phase: string;
  readonly phaseMs: number;
  /** Why this node has failed repeatedly to finish the phase. */
  readonly problem: string | undefined;
}

/** The facts of one replica. Its durations are measured once per election timeout. */
export interface ReplicaReport {
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  readonly role: Role;
  readonly term: Term;
  readonly leader: NodeId | undefined;
  readonly voters: readonly NodeId[];
  /** While the members change, a majority of these is needed too. */
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  readonly lastIndex: LogIndex;
  readonly commitIndex: LogIndex;
  readonly lastApplied: LogIndex;
  readonly isAsleep: boolean;
  /** Entries whose callers wait on this node. */
  readonly queuedProposals: number;
  readonly leaderlessMs: number;
  /** How long entries wait to be committed, on a leader, and to be applied. */
  readonly commitDelayMs: number;
  readonly applyDelayMs: number;
  /** On a leader: the replicas that have not stored its whole log. */
  readonly behind: readonly {
    readonly nodeId: NodeId;
    /** 0 if it has confirmed nothing to this leader, whatever it has stored. */
    readonly matchIndex: LogIndex;
    /** How long committed entries take to get there. */
    readonly delayMs: number;
    readonly needsSnapshot: boolean;
  }[];
  readonly log: {
    readonly entries: number;
    readonly bytesSinceCheckpoint: number;
    /** Far longer than the options for checkpoints let it become. */
    readonly isLong: boolean;
    /** A `reason` of `LogKeeper`, and the owner of the hold or the slowest node. */
    readonly keptBy: string;
    readonly keeper: string | undefined;
  };
  readonly stopped: { readonly code: string; readonly message: string } | undefined;
}
