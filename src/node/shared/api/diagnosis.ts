// What a node says about the health of its cluster. All types are plain JSON: the HTTP API passes
// them on, with null for undefined.

import type { Endpoint, NodeId } from '../../../ports/transport.ts';
import type { DiskSpace, PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Role, Term } from '../../../raft/types.ts';
import type { BackupStatus } from './backup.ts';
import type { FindingCause } from './causes.ts';
import type { Verdict } from './comparison.ts';
import type { RetentionLimits } from './map.ts';
import type { MemoryStatus, StateSize } from './memory.ts';
import type { MetersJson } from './metrics.ts';
import type { MachineVersions } from './versions.ts';

/**
 * Methods that tell what is wrong. They need no quorum, work on a refused or failed node, and wake
 * no partition.
 */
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
  /**
   * The facts of this node, and the findings that follow from these facts alone. In the background,
   * the call asks peers for their time, which the next report uses.
   */
  report(): NodeReport & { readonly findings: readonly Finding[] };
}

/**
 * Name a partition by its id, or by `key` and `machine`. Without any, the whole cluster is
 * explained.
 */
export interface ExplainOptions {
  readonly partitionId?: PartitionId | undefined;
  /** Explains the partition that owns this key. */
  readonly key?: string | Uint8Array | undefined;
  /** A name of the option `machines`. If the machine has one partition, no key is needed. */
  readonly machine?: string | undefined;
}

/** One problem, however many partitions it affects. The messages are for people, and may change. */
export interface Finding {
  readonly cause: FindingCause;
  /**
   * - `critical`: a node or a partition does not work.
   * - `warning`: it works badly, or will stop working.
   * - `info`: nothing has to be done.
   */
  readonly severity: 'critical' | 'warning' | 'info';
  /** The node at fault, if the evidence points to one. */
  readonly nodeId?: NodeId;
  /** The first 100 affected partitions; `partitionCount` counts them all. */
  readonly partitionIds?: readonly PartitionId[];
  readonly partitionCount?: number;
  /** Present if a service has reported the finding of itself: its name in the option `machines`. */
  readonly service?: string;
  readonly summary: string;
  readonly evidence: readonly string[];
  /** What to do. Commands are enclosed in backticks. */
  readonly nextStep: string;
}

/** The result of `explain`: what is wrong with a cluster or a partition, and what to do. */
export interface Explanation {
  /** The node that was asked. */
  readonly nodeId: NodeId;
  /** The nodes whose reports were used. */
  readonly reportedBy: readonly NodeId[];
  /** Outages, delays, then precautions. Causes come before their consequences. */
  readonly findings: readonly Finding[];
  /** How many partitions are known to have a leader, if a running node was asked about all. */
  readonly leaders?: { readonly knownCount: number; readonly partitionCount: number };
  /** Present if a partition or key was asked about. */
  readonly partition?: PartitionExplanation;
}

/** What `explain` says about the one partition that it was asked about. */
export interface PartitionExplanation {
  readonly partitionId: PartitionId;
  /** Its name in the option `machines`; absent if it has none. */
  readonly machine?: string;
  /** Who leads, what writes wait for, and what keeps the log, also for a healthy partition. */
  readonly answers: { readonly leader: string; readonly writes: string; readonly log: string };
  readonly replicas: readonly ReplicaReport[];
}

/** The result of `overview`: the nodes, partitions and services of a cluster, and its problems. */
export interface ClusterOverview {
  /** The node that was asked. */
  readonly nodeId: NodeId;
  /** Undefined while a server starts. */
  readonly clusterId: string | undefined;
  readonly findings: readonly Finding[];
  /** All members, also those that gave no report. */
  readonly nodes: readonly NodeOverview[];
  readonly partitions: readonly PartitionOverview[];
  /** Absent if there are none. Their calls are in the `meters` of each node's report. */
  readonly services?: readonly ServiceOverview[];
  /** Present if the asked node has the option `backup`. */
  readonly backup?: BackupStatus;
}

/** A service in all its partitions, each as its most advanced replica reports it. */
export interface ServiceOverview {
  /** Its name in the option `machines`, or `stateMachine`. */
  readonly machine: string;
  /** Several during a version upgrade, and none before the first command. */
  readonly versions: readonly number[];
  /** Present if the service is frozen: the builds that run, and those that the nodes have. */
  readonly builds?: readonly {
    readonly build: string;
    readonly isRunning: boolean;
    /** The nodes that were deployed with it. */
    readonly nodeIds: readonly NodeId[];
  }[];
  /** Of a migration that is under way, as in the status of an upgrade. */
  readonly progress?: NonNullable<MachineVersions['progress']>;
  readonly partitionCount: number;
  /** The partitions that have had commands, but are missing from the figures below. */
  readonly unreportedCount: number;
  readonly stateBytes: number;
  readonly timers: {
    readonly count: number;
    /** Until the first one is due; negative if it is late. */
    readonly dueInMs: number | undefined;
    /** The timers whose commands have thrown since the start of the reporting nodes. */
    readonly failedCount: number;
  };
  readonly consumers: readonly {
    readonly name: string;
    /** The age of the oldest event that it has not read. */
    readonly delayMs: number;
    /** The largest unread share of any partition's journal (its retained events). */
    readonly fullness: number;
    readonly failedCount: number;
    readonly trouble: 'stuck' | 'blocking' | 'overtaken' | undefined;
  }[];
}

/** A member of the cluster with its own report, or with the reason why it gave none. */
export interface NodeOverview {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint | undefined;
  readonly zone: string | undefined;
  readonly phase: 'joining' | 'member' | 'leaving';
  readonly report: NodeReport | undefined;
  /** Why there is no report. */
  readonly absence: 'not-connected' | 'earlier-release' | 'no-answer' | undefined;
  /** How long the asked node has had no contact with this member; 0 while there is contact. */
  readonly silentMs: number;
}

/**
 * A partition as its leader reports it, or else as its most advanced replica does. It has no voters
 * if no replica has reported.
 */
export interface PartitionOverview
  extends Pick<
    ReplicaReport,
    'partitionId' | 'leader' | 'term' | 'voters' | 'learners' | 'commitIndex' | 'isAsleep'
  > {
  /** Its name in the option `machines`; absent if it has none. */
  readonly machine?: string;
  /** The name and the limits of a named log; absent for other partitions. */
  readonly name?: string;
  readonly keep?: RetentionLimits;
  /** For a named log: where its largest replica begins, and its size. Absent if none answers. */
  readonly firstIndex?: LogIndex;
  readonly logBytes?: number;
  /** During a membership change, the former voters. A majority of them is needed too. */
  readonly votersOutgoing?: readonly NodeId[];
  /** The indexes in `findings` of those that affect it, also beyond their first 100 partitions. */
  readonly findingIndexes?: readonly number[] | undefined;
  /** The version of its service; absent if it runs none. */
  readonly machineVersion?: number | undefined;
  /** How many committed entries the slowest replica lacks at most, and that replica's node. */
  readonly lagEntries: number;
  /**
   * Present if the leader has not reported, or knows nothing of that replica. `lagEntries` may then
   * be far too high.
   */
  readonly isLagUnknown?: true;
  readonly laggingNode: NodeId | undefined;
  readonly logEntries: number;
  readonly bytesSinceCheckpoint: number;
  /** The approximate size of the largest replica's snapshot; undefined if no replica knows. */
  readonly stateBytes?: number | undefined;
  /** Why the log is not shorter: a `reason` of `LogKeeper`. */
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
  /** The last jump of the node's wall clock, if it was recent. */
  readonly clockJump:
    | { readonly byMs: number; readonly isForward: boolean; readonly agoMs: number }
    | undefined;
  /** The option `zone` of the node. */
  readonly zone?: string | undefined;
}

/** The last unexpected error that a service's code has thrown in one replica, if it was recent. */
export interface BugReport {
  readonly partitionId: PartitionId;
  /** The bugs of this replica since the node's start. */
  readonly count: number;
  readonly index: LogIndex;
  readonly message: string;
  readonly agoMs: number;
}

/** What a node reports of itself. The fields of `StateReport` come by a call of their own. */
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
    /** How long writes have been refused for lack of space. */
    readonly fullMs: number | undefined;
    /** The median time of the recent syncs; undefined if there were too few. */
    readonly syncMs: number | undefined;
    /** How long the present write to the disk has been running. */
    readonly busyMs: number;
  };
  /** The last time that the event loop stood still for an election timeout, if it was recent. */
  readonly blocked:
    | { readonly forMs: number; readonly agoMs: number; readonly isByDisk: boolean }
    | undefined;
  /** The certificate that the node presents to its peers, or its CA if that expires sooner. */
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
  /** How long the peer has been disconnected or silent; 0 while there is contact. */
  readonly silentMs: number;
  /** Why the last attempt to connect failed. */
  readonly failure: string | undefined;
  /** Set if the peer has connected with a data directory that the cluster does not know. */
  readonly directory: 'empty' | 'other' | undefined;
  /** How far the peer's clock is ahead, and the margin of error. Only the asked node measures. */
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

/** What a node reports of one replica. Its durations are measured once per election timeout. */
export interface ReplicaReport {
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  readonly role: Role;
  readonly term: Term;
  readonly leader: NodeId | undefined;
  readonly voters: readonly NodeId[];
  /** During a membership change, the former voters. A majority of them is needed too. */
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  readonly lastIndex: LogIndex;
  readonly commitIndex: LogIndex;
  readonly lastApplied: LogIndex;
  readonly isAsleep: boolean;
  /** Entries whose callers wait on this node. */
  readonly queuedProposals: number;
  readonly leaderlessMs: number;
  /** How long entries wait to be committed (only on a leader), and to be applied. */
  readonly commitDelayMs: number;
  readonly applyDelayMs: number;
  /** On a leader: the replicas that have not stored its whole log. */
  readonly behind: readonly {
    readonly nodeId: NodeId;
    /** As far as this leader knows; 0 if it knows nothing, whatever the replica has stored. */
    readonly matchIndex: LogIndex;
    /** How long committed entries take to reach the replica. */
    readonly delayMs: number;
    readonly needsSnapshot: boolean;
  }[];
  readonly log: {
    readonly entries: number;
    readonly bytesSinceCheckpoint: number;
    /** The log is far longer than the options for checkpoints should allow. */
    readonly isLong: boolean;
    /** A `reason` of `LogKeeper`, and the slowest node or the owner of the `LogHold`. */
    readonly keptBy: string;
    readonly keeper: string | undefined;
  };
  readonly stopped: { readonly code: string; readonly message: string } | undefined;
}
