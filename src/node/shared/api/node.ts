// The public types of a node: its methods, status and events. `../../node.ts` implements them.

import type { MemberRole, MemberStep, PartitionMembers } from '../../../cluster/member-plan.ts';
import type { WantedMembers, WantedRole } from '../../../cluster/wanted-members.ts';
import type { MigrationRequest } from '../../../ports/builds.ts';
import type { MembershipChange, MembershipResult } from '../../../ports/calls.ts';
import type { CertificateState } from '../../../ports/certificates.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { CommittedEntry, MachineFactory } from '../../../ports/state-machine.ts';
import type { Endpoint, NodeId } from '../../../ports/transport.ts';
import type { PartitionId, Wal, WalStats } from '../../../ports/wal.ts';
import type { ConfState, LogIndex, ReplicaId, Role, Term } from '../../../raft/types.ts';
import type { TypedMachine } from '../../../services/machine.ts';
import type { Life } from '../life.ts';
import type { BackupStatus } from './backup.ts';
import type { BalanceMethods } from './balance.ts';
import type {
  CommitResult,
  ReadOptions,
  ReadResult,
  ReplicateOptions,
  TicketOptions,
  TicketResult,
  WaitOptions,
  WriteOptions,
} from './calls.ts';
import type { ComparisonMethods } from './comparison.ts';
import type { DiagnosisMethods } from './diagnosis.ts';
import type { EventMethods } from './events.ts';
import type { FeedMethods, KeyMove } from './feed.ts';
import type { NodeHttp } from './http.ts';
import type { LogHold, LogStatus } from './log.ts';
import type { PartitionMethods, RetentionLimits } from './map.ts';
import type { MemoryStatus } from './memory.ts';
import type { MetricMethods } from './metrics.ts';
import type { QueryOptions, Route, RoutedAnswer } from './routing.ts';
import type { ServiceMethods } from './service.ts';
import type { TicketMethods } from './tickets.ts';
import type { TimeMethods } from './time.ts';
import type { TypedPartition, TypedRoute } from './typed.ts';
import type { UpgradeMethods } from './upgrade.ts';
import type { MigrationProgress } from './versions.ts';

/** What `readmit` has committed for a member that had lost its disk. */
export interface ReadmissionResult {
  readonly nodeId: NodeId;
  /** The member's new replica id, which is the same in every group. */
  readonly replicaId: ReplicaId;
}

/** A node's role in a partition. A `learner` gets the log but no vote; `none` has no replica. */
export type { MemberRole, MemberStep, PartitionMembers, WantedMembers, WantedRole };

/** A node of the cluster. */
export interface ClusterMember {
  readonly nodeId: NodeId;
  /** The member's address; undefined until discovery has found it. */
  readonly endpoint: Endpoint | undefined;
  /** A `joining` member still gets its replicas. The removal of a `leaving` one has begun. */
  readonly phase: 'joining' | 'member' | 'leaving';
}

/** Limits `setMembers` to some partitions, or to a plan. */
export interface SetMembersOptions extends WaitOptions {
  /** Milliseconds for the whole call, 1 … 2^31 - 1. Default: 600_000. */
  readonly timeoutMs?: number;
  /**
   * The partitions to change, which get exactly these roles. Default: all, up to 8 at a time, and
   * they keep their placements. Partition 0 comes last, or first if there are placements.
   */
  readonly partitions?: readonly PartitionId[];
  /** Changes nothing, and returns the steps that would be made. */
  readonly plan?: boolean;
}

/** What `setMembers` has done; with `plan`, what it would do. */
export interface SetMembersResult {
  /** The steps that were made, or with `plan` would be made. Empty if nothing was to be done. */
  readonly steps: readonly MemberStep[];
  /** The members as the partitions' leaders know them after the steps; with `plan`, before. */
  readonly partitions: readonly PartitionMembers[];
  /** The nodes that have left the cluster, or with `plan` would leave it. */
  readonly removed: readonly NodeId[];
}

/** One partition as this node sees it. A follower's view may be behind the leader's. */
export interface PartitionStatus {
  readonly partitionId: PartitionId;
  /** Its name in the option `machines`; absent if it has none. */
  readonly machine?: string;
  /** The name and the limits of a named log; absent for other partitions. */
  readonly name?: string;
  readonly keep?: RetentionLimits;
  /** The version of its service in this replica; absent without a service or a replica. */
  readonly machineVersion?: number;
  /** Without a replica, this node does not know the present leader, members or position. */
  readonly hasReplica: boolean;
  readonly role: Role;
  readonly term: Term;
  readonly leader: NodeId | undefined;
  readonly commitIndex: LogIndex;
  readonly lastApplied: LogIndex;
  readonly lastIndex: LogIndex;
  /** Log entries up to this index, inclusive, are compacted. */
  readonly compactedIndex: LogIndex;
  /**
   * The members as replica ids: the position among the first members, sorted by node id, from 1,
   * plus 1,024 for each readmission. Empty without a replica, and while the node is refused.
   */
  readonly confState: ConfState;
  readonly log: LogStatus;
  /** The approximate size of a snapshot of this replica; undefined while it is not known. */
  readonly stateBytes?: number | undefined;
  /**
   * The age of the oldest [idempotency key](docs/build/writes.md#retries) that this replica
   * remembers, without the library's own; absent if it has none.
   */
  readonly oldestKeyAgeMs?: number;
  readonly queuedProposals: number;
  /** The replica has not applied what a peer had applied an election timeout ago. */
  readonly lagging: boolean;
  /** The error that stopped the replica; undefined while it runs. */
  readonly stopped: string | undefined;
}

/** Limits a status to some partitions, in `partitions` and in the lists of `roster`. */
export interface StatusOptions {
  /** The lowest partition id to include. Default: 0. */
  readonly fromPartition?: PartitionId;
  /** The maximum number of partitions, 0 or more. Default: all. */
  readonly limit?: number;
}

/**
 * The result of `status`: what a node knows of itself and its partitions without asking another.
 */
export interface NodeStatus {
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly incarnation: number;
  /**
   * `forming`: not all first members have accepted the bootstrap record yet. `refused`: the data
   * directory is empty, but the cluster knows this node with another one; the node waits to be
   * readmitted. `removed`: it has left the cluster and stopped.
   */
  readonly state: 'forming' | 'refused' | 'removed' | 'running' | 'closing' | 'closed' | 'failed';
  /** Why the node is refused or has failed, and what to do. */
  readonly failure: string | undefined;
  readonly endpoint: Endpoint;
  /** Grows with every committed change of the membership. */
  readonly rosterVersion: number;
  readonly roster: readonly (ClusterMember & {
    readonly reachable: boolean;
    /** The member's replica id in every group; each readmission changes it. */
    readonly replicaId: ReplicaId;
    /** A hash that identifies the member's data directory; undefined until it is known. */
    readonly directoryId?: number | undefined;
    /** The member's data directory is unknown to the cluster, so its messages are ignored. */
    readonly refused: boolean;
    /** Where the member votes. The three lists cover only partitions that this node holds. */
    readonly voterOf: readonly PartitionId[];
    readonly learnerOf: readonly PartitionId[];
    /** Partitions in which the member's readmission is not complete yet. */
    readonly readmittingIn: readonly PartitionId[];
  })[];
  readonly partitions: readonly PartitionStatus[];
  /** The number of partitions on all pages, including partition 0. */
  readonly partitionCount: number;
  /** `fromPartition` of the next page; undefined on the last one. */
  readonly nextPartition: PartitionId | undefined;
  /** Grows with every committed change of the partition map. */
  readonly mapVersion: number;
  readonly wal: WalStats;
  /** The log store's disk is full. Until there is space, this node rejects what it must store. */
  readonly diskFull: boolean;
  /**
   * This node cannot store, or one of its replicas is stuck or has lagged for long, while a peer
   * has no such trouble. Send clients elsewhere.
   */
  readonly lagging: boolean;
  readonly memory: MemoryStatus;
  /** The longest delay of the node's timer since the node was opened, in milliseconds. */
  readonly timerLatenessMsMax: number;
  /** Present with the option `backup`. */
  readonly backup?: BackupStatus;
  /** Present on a copy that was restored with `readOnly`. */
  readonly readOnly?: true;
}

/** The events and their data. Listeners are called after the fact and never block the core. */
export interface NodeEvents {
  restoreStarted: { readonly partitionId: PartitionId };
  /**
   * A starting node delivers a stored entry again. A listener turns off the default checkpoints of
   * [logs without a machine](docs/low-level/machines-of-bytes.md#logs-without-a-machine).
   */
  entryRestored: { readonly entry: CommittedEntry };
  restoreFinished: { readonly partitionId: PartitionId; readonly lastApplied: LogIndex };
  entryReplicated: { readonly entry: CommittedEntry };
  /** A snapshot was restored. `index` is the last entry, split or merge that changed its state. */
  snapshotRestored: { readonly partitionId: PartitionId; readonly index: LogIndex };
  replicationError: { readonly partitionId: PartitionId; readonly error: Error };
  leaderChanged: {
    readonly partitionId: PartitionId;
    readonly leader: NodeId | undefined;
    readonly term: Term;
  };
  membershipChanged: { readonly partitionId: PartitionId; readonly confState: ConfState };
  /**
   * A node has joined, moved, changed its phase or left. A node that was behind may skip versions.
   */
  rosterChanged: { readonly version: number; readonly members: readonly ClusterMember[] };
  /** This node has a newer partition map. A node that was behind may skip versions. */
  partitionsChanged: { readonly version: number };
  /** A replica here is about to give keys away, or has merged them in. Restarts may repeat it. */
  keysMoved: KeyMove;
  /**
   * This node has deleted its data of a partition. With `isFinal`, the partition no longer exists,
   * and its state machine is not called again. Otherwise the partition has moved to other nodes,
   * and its state comes back only through `restore`.
   */
  replicaReleased: { readonly partitionId: PartitionId; readonly isFinal: boolean };
  /** This node was removed from the cluster and has stopped. Close it. */
  removed: { readonly version: number };
}

/** One listener per event. */
export type NodeListeners = {
  readonly [Name in keyof NodeEvents]?: (event: NodeEvents[Name]) => void;
};

/**
 * A running node. Most programs need only `service`, `subscribe` and `close`; `status`, `explain`
 * and `setMembers` operate the cluster. The methods that take a partition's id are the low level.
 */
export interface KommanderNode
  extends AsyncDisposable,
    FeedMethods,
    PartitionMethods,
    BalanceMethods,
    UpgradeMethods,
    DiagnosisMethods,
    ComparisonMethods,
    MetricMethods,
    ServiceMethods,
    EventMethods,
    TimeMethods,
    TicketMethods {
  readonly nodeId: NodeId;
  /**
   * The option `clock`, for code that must keep the node's time in tests. Absent: `systemClock`.
   */
  readonly clock?: Clock;
  /** The node's port, if it was opened with the option `http`. */
  readonly http?: NodeHttp;

  /**
   * Low level, like all forms of `replicate`: a service is called through `service`. Replicates
   * entries that take effect only when their ticket is committed.
   *
   * @throws TOO_MANY_TICKETS, and the errors of any other write
   */
  replicate(
    partitionId: PartitionId,
    type: string,
    data: Uint8Array | string,
    options: TicketOptions,
  ): Promise<TicketResult>;
  replicate(
    partitionId: PartitionId,
    entries: readonly { readonly type: string; readonly data: Uint8Array | string }[],
    options: TicketOptions,
  ): Promise<TicketResult>;
  /**
   * Replicates `data` in a partition, and waits until the entry is committed and applied on this
   * node. If this node's replica lags, a write with `retry` or `idempotencyKey` waits only for the
   * leader to apply it. If no leader is known, the write waits for one until the timeout.
   *
   * @param partitionId 1 … partition count. Partition 0 has the library's own records, and a
   *   checkpoint may remove what you write there
   * @param data up to `entryBytesMax` bytes. A string is stored as UTF-8, and arrives as bytes
   * @throws NOT_LEADER, NO_LEADER, QUEUE_FULL, DISK_FULL, MEMORY_FULL, PROPOSAL_DROPPED,
   *   PROPOSAL_LOST, PARTITION_MOVED nothing was written; retry
   * @throws PROPOSAL_TIMEOUT, OUTCOME_UNKNOWN, ABORTED the write may still commit: use `retry` or
   *   `idempotencyKey`
   * @throws SESSION_EXPIRED, IDEMPOTENCY_KEY_REUSED, TOO_MANY_SESSIONS, RESULT_UNAVAILABLE only
   *   with `retry` or `idempotencyKey`
   * @throws INVALID_ARGUMENT, ENTRY_TOO_LARGE, RESERVED_TYPE, UNKNOWN_PARTITION nothing was
   *   written; correct the call
   * @throws NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, WAL_FAILED, NODE_WIPED, NODE_REPLACED this
   * node does not take part in the partition
   * @see paper §5.3, §8; dissertation 6.3
   */
  replicate(
    partitionId: PartitionId,
    type: string,
    data: Uint8Array | string,
    options?: WriteOptions,
  ): Promise<CommitResult>;
  /**
   * Replicates several entries as one proposal, with consecutive indexes and a common result.
   *
   * The list is not atomic: a read can see only its first entries, and a change of leader can lose
   * the rest. To avoid both, pass `retry: true` or an `idempotencyKey`, or write one entry.
   */
  replicate(
    partitionId: PartitionId,
    entries: readonly { readonly type: string; readonly data: Uint8Array | string }[],
    options?: WriteOptions,
  ): Promise<CommitResult>;

  /**
   * Makes a checkpoint: replicas whose state machine has `snapshot()` store their state at the
   * checkpoint's entry and compact the log below it, and a restart begins there. Without a state
   * machine, a restart no longer delivers the entries below it, even if your program has not saved
   * them, unless the node has the option `savedIndex`. The library also makes checkpoints
   * automatically: see the options `checkpointBytes` and `checkpointEntries`. A state machine may
   * still be returning its state when the call resolves. A full queue refuses the call only if 16
   * checkpoints of the partition are already waiting.
   *
   * @returns the checkpoint's position
   * @throws as `replicate`
   */
  checkpoint(partitionId: PartitionId, options?: ReplicateOptions): Promise<CommitResult>;

  /**
   * Keeps the entries from `fromIndex` on in this node's log: compaction stops below the lowest
   * hold of the partition. Holds exist only in this node's memory, so a restart removes them, and
   * they do not affect other nodes. If this replica falls so far behind that it gets a snapshot,
   * its log starts after that snapshot, regardless of holds.
   *
   * @param owner 1 to 128 characters; identifies the hold in `status()`
   * @throws INVALID_ARGUMENT (the entry is already compacted), TOO_MANY_HOLDS (64 in a partition),
   *   UNKNOWN_PARTITION
   * @throws NO_REPLICA this node has no replica, or does not know yet where its log will begin
   * @throws NODE_CLOSED, WAL_FAILED, NODE_WIPED
   */
  retain(partitionId: PartitionId, fromIndex: LogIndex, owner: string): LogHold;

  /**
   * Whether this node believes that it leads. It is false on every node until the first election,
   * which `openNode` does not wait for: call `waitForLeader` first. Cheap, but no proof: use `read`
   * for that.
   */
  isLeader(partitionId: PartitionId): boolean;
  /** The partition's leader as far as this node knows. */
  leaderOf(partitionId: PartitionId): NodeId | undefined;
  /**
   * Resolves with the leader as soon as one is known.
   *
   * @throws ABORTED, NO_LEADER (the timeout passed), NODE_CLOSED
   */
  waitForLeader(partitionId: PartitionId, options?: WaitOptions): Promise<NodeId>;
  /**
   * Resolves when this node is ready, by the rule of `/readyz`: it has its replicas, they have
   * caught up, and no vote is about to move to it. It waits for `joinTimeoutMs` by default; with
   * `timeoutMs: 1` it serves as a readiness check.
   *
   * @throws NOT_READY the timeout has passed; `details.reason` says what the node waits for
   * @throws at once, the error that has stopped the node or one of its replicas
   * @throws ABORTED, NODE_CLOSED
   */
  waitForReady(options?: WaitOptions): Promise<void>;

  /**
   * Low level: resolves when the local state machine may be read with the requested consistency.
   *
   * @throws READ_TIMEOUT, NO_LEADER, NOT_LEADER, QUEUE_FULL, ABORTED, UNKNOWN_PARTITION,
   *   NODE_CLOSED
   */
  read(partitionId: PartitionId, options?: ReadOptions): Promise<ReadResult>;

  /**
   * Transfers the leadership to `to` and resolves when that node leads.
   *
   * @throws TRANSFER_REFUSED, TRANSFER_TIMEOUT, UNKNOWN_NODE, NO_LEADER, ABORTED, NODE_CLOSED
   * @see dissertation 3.10
   */
  transferLeadership(partitionId: PartitionId, to: NodeId, options?: WaitOptions): Promise<void>;

  /**
   * Changes the voters and learners of a partition in one step of joint consensus, and resolves
   * when only the new voters decide and this node has applied the change. It needs a replica here.
   * `setMembers` with the option `partitions` is simpler, and works on any node.
   *
   * @throws INVALID_ARGUMENT, UNKNOWN_NODE nothing was changed; correct the call
   * @throws NOT_LEADER, NO_LEADER, NO_REPLICA, MEMBERSHIP_REFUSED, DISK_FULL, QUEUE_FULL,
   *   PROPOSAL_DROPPED, PROPOSAL_LOST nothing was changed; retry
   * @throws PROPOSAL_TIMEOUT, OUTCOME_UNKNOWN, ABORTED the change may still happen: see `status()`
   * @see dissertation 4.1 to 4.3
   */
  changeMembership(
    partitionId: PartitionId,
    changes: readonly MembershipChange[],
    options?: ReplicateOptions,
  ): Promise<MembershipResult>;
  /**
   * Changes the members of the cluster. A node that is not named keeps its roles, and `removed`
   * takes one out permanently. A list instead names all nodes that stay: **the others are
   * removed**. Start new nodes with `join` first. After an interruption, repeat the call on any
   * node.
   *
   * @example
   * await node.setMembers({ c: 'removed', d: 'voter' });
   * @throws INVALID_ARGUMENT, UNKNOWN_NODE, UNKNOWN_PARTITION nothing was changed; correct the call
   * @throws MEMBERSHIP_REFUSED nothing was changed: a partition would have no voter, a majority of
   *   its new voters is not reachable, or a node's release is too old
   * @throws NO_LEADER nothing was changed; retry
   * @throws MEMBERSHIP_TIMEOUT, ABORTED, NODE_CLOSED what was done stays; call again to continue
   * @see dissertation 4.2.1, 4.3
   */
  setMembers(wanted: WantedMembers, options?: SetMembersOptions): Promise<SetMembersResult>;
  /**
   * Takes this node out of the cluster permanently, then closes it. The data directory stays, but
   * no node can start with it again. For a restart, use `close`. `timeoutMs` defaults to 600_000.
   *
   * @throws as `setMembers`; the node then stays open
   */
  leave(options?: WaitOptions): Promise<void>;
  /**
   * Readmits a member that has lost its disk. With its new data directory, the member becomes a new
   * replica: in every partition, it replaces its former replica as a learner, catches up, and
   * becomes a voter if it was one before. Call this on any other node while the member runs with
   * its empty directory. Resolves when the readmission is committed; the partitions' leaders then
   * complete it, and `status().roster` shows their progress. Idempotent.
   *
   * @throws UNKNOWN_NODE, READMISSION_REFUSED nothing was changed
   * @throws as `replicate`
   */
  readmit(nodeId: NodeId, options?: WaitOptions): Promise<ReadmissionResult>;
  /**
   * Makes this node's replica, if it is a follower, forget its leader before the election timeout,
   * so that it can vote for another one at once. The leader stays in office, and the replica
   * follows it again after its next message. Meant for operators and tests that know that a leader
   * is being shut down or is cut off.
   *
   * @throws UNKNOWN_PARTITION, NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, WAL_FAILED, NODE_WIPED
   */
  forgetLeader(partitionId: PartitionId): void;

  /**
   * Copies all partitions of the running cluster, as a stream for `saveBackup`. Each partition is
   * copied at one committed entry, and the copy includes every entry that any node acknowledged
   * before the first piece was requested. For a state machine with `snapshot()`, the stream
   * contains the state, which also becomes the latest snapshot, as at a checkpoint; otherwise it
   * contains the log. Only one backup can run at a time; ending the iteration ends it.
   *
   * @throws QUEUE_FULL another backup is running
   * @throws NO_LEADER, READ_TIMEOUT, NO_REPLICA, PEER_UNAVAILABLE, PARTITION_BUSY a partition
   *   cannot be copied now; errors are thrown by the iteration
   * @throws DISK_FULL, WAL_FAILED, WAL_CORRUPT, NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, ABORTED
   */
  backup(options?: { readonly signal?: AbortSignal }): AsyncIterable<Uint8Array>;

  /**
   * Low level: a handle with tickets and log entries for the one partition of a machine. Its calls
   * wait until the partition exists. To call commands and queries, use `service`.
   *
   * @throws INVALID_ARGUMENT this node was not given the machine, or it has several partitions
   */
  partition<State, Command, Result, Queries>(
    machine: TypedMachine<State, Command, Result, Queries>,
  ): TypedPartition<State, Command, Result, Queries>;
  /**
   * A typed handle for a partition, with the commands, results and state of its machine.
   *
   * @throws UNKNOWN_PARTITION, INVALID_ARGUMENT the option `stateMachine` has given the partition
   *   another machine
   */
  partition<State, Command, Result, Queries>(
    partitionId: PartitionId,
    machine: TypedMachine<State, Command, Result, Queries>,
  ): TypedPartition<State, Command, Result, Queries>;
  /** Like `partition`, for the machine's partition that owns `key`. @throws INVALID_ARGUMENT */
  route<State, Command, Result, Queries>(
    key: string | Uint8Array,
    machine: TypedMachine<State, Command, Result, Queries>,
  ): TypedRoute<State, Command, Result, Queries>;
  /**
   * Writes and reads by key on any node, across splits and moves. Without one of the `machines`,
   * the key is one of `stateMachine`.
   *
   * @throws INVALID_ARGUMENT
   */
  route(key: string | Uint8Array, machine: MachineFactory): Route;
  route(key: string | Uint8Array): Route;
  /** Low level: like `query` of a route, for a partition by its id. @throws UNKNOWN_PARTITION */
  query(
    partitionId: PartitionId,
    request: Uint8Array,
    options?: QueryOptions,
  ): Promise<RoutedAnswer>;
  /** The partition whose range contains `key`, by the newest map that this node knows. */
  partitionOf(key: string | Uint8Array, machine: MachineFactory): PartitionId;
  partitionOf(key: string | Uint8Array): PartitionId;
  /** Ids of all partitions of the cluster in ascending order, beginning with 0. */
  partitionIds(): readonly PartitionId[];

  /** The state of this node and its replicas, as plain values. @throws INVALID_ARGUMENT */
  status(page?: StatusOptions): NodeStatus;
  on<Name extends keyof NodeEvents>(name: Name, listener: (event: NodeEvents[Name]) => void): void;
  off<Name extends keyof NodeEvents>(name: Name, listener: (event: NodeEvents[Name]) => void): void;

  /**
   * Transfers the node's leaderships, finishes accepted writes within a time limit, and frees all
   * resources. It waits for a running `apply` for 2 s, or for 10 s if the raw machine has a store
   * of its own. Idempotent.
   */
  close(): Promise<void>;
}

/** A node as the library makes it. The public type leaves out what editors should not offer. */
export interface OwnNode extends KommanderNode {
  /** For the HTTP port, which serves stored entries to repair another node. */
  readonly _readLog?: Wal['read'];
  /** For the HTTP port, whose certificates the node's findings and metrics cover. */
  readonly _noteHttpCertificates?: (state: CertificateState) => Promise<void>;
  /** For the HTTP port: why the node is not ready; empty if it is. */
  readonly _unreadyReasons?: () => Promise<readonly string[]>;
  /** For the recipes: a leader task begins or ends, which a busy event loop must not abort. */
  readonly _countLeaderTask?: (partitionId: PartitionId, change: 1 | -1) => Promise<void>;
  /** For the recipes: whether this node's replica answers its local queries of the partition. */
  readonly _readsHere?: (partitionId: PartitionId) => Promise<boolean>;
  /** For the workers of workflows, which must not wait for a worker thread as `status` does. */
  readonly _memoryStatus?: () => Promise<MemoryStatus>;
  /** For the HTTP port: the pending upgrade will cancel these timers. Returns its target build. */
  readonly _cancelTimers?: (
    timers: { readonly machine: string; readonly command: string },
    options?: WaitOptions,
  ) => Promise<string>;
  /** For the HTTP port: one round of `kommander migrate`. */
  readonly _migrateFirst?: (
    order: { readonly machine: string; readonly request: MigrationRequest },
    options?: WaitOptions,
  ) => Promise<MigrationProgress>;
  /** The time of day on which the members agree. */
  readonly _timeMs?: () => number;
  /** Lets subscriptions and other long-running work end when the node closes. */
  readonly _life?: Life;
  /**
   * For clean stops: whether a quorum of the partition, or else of every partition, has been out of
   * reach for two election timeouts. With `countsStops`, nodes that have shut down count at once.
   */
  readonly _lacksQuorum?: (partitionId?: PartitionId, countsStops?: boolean) => boolean;
}
