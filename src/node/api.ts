// The public types of a node: its options, methods, status and events. `node.ts` implements them, and `index.ts`
// exports them.

import type { KeyRouting } from '../cluster/hash-ranges.ts';
import type { MemberRole, MemberStep, PartitionMembers } from '../cluster/member-plan.ts';
import type { WantedMembers, WantedRole } from '../cluster/wanted-members.ts';
import type { MembershipChange, MembershipResult } from '../ports/calls.ts';
import type { Clock } from '../ports/clock.ts';
import type { Discovery } from '../ports/discovery.ts';
import type { Observer } from '../ports/observer.ts';
import type { CommittedEntry, StateMachine } from '../ports/state-machine.ts';
import type { Endpoint, NodeId, Transport } from '../ports/transport.ts';
import type { PartitionId, Wal, WalStats } from '../ports/wal.ts';
import type { ConfState, LogIndex, ReplicaId, Role, Term } from '../raft/types.ts';
import type { BalanceMethods } from './balance/api.ts';
import type {
  CommitResult,
  ProposalInput,
  ReadOptions,
  ReadResult,
  ReplicateOptions,
  WaitOptions,
} from './call-types.ts';
import type { PartitionMethods } from './map/api.ts';
import type { Route, RoutedAnswer } from './routing/api.ts';

export type { CommitResult, ProposalInput, ReadOptions, ReadResult, ReplicateOptions, WaitOptions };

/** The result of a readmission. */
export interface ReadmissionResult {
  readonly nodeId: NodeId;
  /** The member's new replica id, which is the same in every group. */
  readonly replicaId: ReplicaId;
}

/** What a node is in a partition. `learner`: it receives the log but does not vote. `none`: it has no replica. */
export type { MemberRole, MemberStep, PartitionMembers, WantedMembers, WantedRole };

/** A node of the cluster. */
export interface ClusterMember {
  readonly nodeId: NodeId;
  /** The member's address; undefined until discovery has found it. */
  readonly endpoint: Endpoint | undefined;
  /** `joining`: it is admitted, and still gets its replicas. `leaving`: its removal has begun. */
  readonly phase: 'joining' | 'member' | 'leaving';
}

export interface SetMembersOptions extends WaitOptions {
  /** Milliseconds for the whole call, 1 … 2^31 - 1. Default: 600_000. */
  readonly timeoutMs?: number;
  /** The partitions to change. Default: all, the system partition 0 included. */
  readonly partitions?: readonly PartitionId[];
  /** Only returns the steps. */
  readonly plan?: boolean;
}

export interface SetMembersResult {
  /** The steps that were made; with `plan`, those that would be made. Empty: nothing was to be done. */
  readonly steps: readonly MemberStep[];
  /** The members of the partitions, as their leaders know them after these steps; with `plan`, before them. */
  readonly partitions: readonly PartitionMembers[];
  /** The nodes that have left the cluster; with `plan`, those that would. */
  readonly removed: readonly NodeId[];
}

/** The reason why a replica's log is not shorter. */
export type LogKeeper =
  /** A hold on this node; the one with the lowest index. */
  | { readonly reason: 'hold'; readonly owner: string; readonly fromIndex: LogIndex }
  /**
   * There is no state machine, and this member still lacks entries. Only the leader knows its id.
   */
  | { readonly reason: 'slowestReplica'; readonly nodeId: NodeId | undefined }
  /**
   * `noSnapshot`: the state machine has no `snapshot()`, so a restart needs the whole log. `noCheckpoint`: there has
   * been no checkpoint yet. `snapshotTransfer`: a replica that is receiving a snapshot will need the entries after
   * it. `trailingEntries`: the option of this name keeps them. `nextCheckpoint`: the next checkpoint will compact the
   * log.
   */
  | {
      readonly reason:
        | 'noSnapshot'
        | 'noCheckpoint'
        | 'snapshotTransfer'
        | 'trailingEntries'
        | 'nextCheckpoint';
    };

/** The length of a replica's log, and the reason for it. */
export interface LogStatus {
  /** Number of stored entries, that is, those above `compactedIndex`. */
  readonly entries: number;
  /** Index of the last checkpoint or installed snapshot on this node; 0 if there is none. */
  readonly checkpointIndex: LogIndex;
  /** Applied since then. When these exceed the options, the leader makes the next checkpoint. */
  readonly entriesSinceCheckpoint: number;
  readonly bytesSinceCheckpoint: number;
  readonly holds: readonly { readonly owner: string; readonly fromIndex: LogIndex }[];
  readonly keptBy: LogKeeper;
}

/** Protects the log of one replica from compaction until it is released or the process ends. */
export interface LogHold extends Disposable {
  readonly partitionId: PartitionId;
  readonly owner: string;
  /** The first protected entry. */
  readonly fromIndex: LogIndex;
  /**
   * Moves the hold to another entry, usually a later one when the owner has processed those before it.
   *
   * @throws INVALID_ARGUMENT the entry is already compacted, or the hold was released; the hold does not change
   */
  moveTo(fromIndex: LogIndex): void;
  /** Idempotent. Compacts at once what the last checkpoint allows. */
  release(): void;
}

export interface PartitionStatus {
  readonly partitionId: PartitionId;
  /** Without a replica, this node does not know the partition's present leader, members or position. */
  readonly hasReplica: boolean;
  readonly role: Role;
  readonly term: Term;
  readonly leader: NodeId | undefined;
  readonly commitIndex: LogIndex;
  readonly lastApplied: LogIndex;
  readonly lastIndex: LogIndex;
  /** Log entries up to this index, inclusive, are compacted. */
  readonly compactedIndex: LogIndex;
  readonly confState: ConfState;
  readonly log: LogStatus;
  readonly queuedProposals: number;
  /** The error that stopped the replica; undefined while it runs. */
  readonly stopped: string | undefined;
}

/** Limits a status to some partitions, in `partitions` and in the lists of `roster`. */
export interface StatusOptions {
  /** The lowest id (default 0). */
  readonly fromPartition?: PartitionId;
  /** The most partitions, 0 or more (default: all). */
  readonly limit?: number;
}

export interface NodeStatus {
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly incarnation: number;
  /**
   * `forming`: not all first members have accepted the genesis record yet. `refused`: the data directory is empty,
   * but the cluster knows this node with another one; the node waits to be readmitted. `removed`: it has left the cluster
   * and stopped.
   */
  readonly state: 'forming' | 'refused' | 'removed' | 'running' | 'closing' | 'closed' | 'failed';
  /** Why the node is refused or has failed, and what to do. */
  readonly failure: string | undefined;
  readonly endpoint: Endpoint;
  /** Grows with every committed change of the roster. */
  readonly rosterVersion: number;
  readonly roster: readonly (ClusterMember & {
    readonly reachable: boolean;
    /** The member's replica id in every group; each readmission changes it. */
    readonly replicaId: ReplicaId;
    /**
     * The member presented a data directory that the cluster does not know, and its messages are ignored.
     */
    readonly refused: boolean;
    /** Partitions of this node in which the member is a voter. */
    readonly voterOf: readonly PartitionId[];
    readonly learnerOf: readonly PartitionId[];
    /** Partitions in which the member's readmission is not complete yet. */
    readonly readmittingIn: readonly PartitionId[];
  })[];
  readonly partitions: readonly PartitionStatus[];
  /** Of all pages, with partition 0. */
  readonly partitionCount: number;
  /** `fromPartition` of the next page; undefined on the last one. */
  readonly nextPartition: PartitionId | undefined;
  /** Grows with every committed change of the partition map. */
  readonly mapVersion: number;
  readonly wal: WalStats;
  /**
   * The disk of the log store is full; until there is room, this node rejects everything that it would have to store.
   */
  readonly diskFull: boolean;
  /** Longest delay of the node's internal timer since it was opened, in milliseconds. */
  readonly timerLatenessMsMax: number;
}

/** The events and their data. Listeners are called after the fact and never block the core. */
export interface NodeEvents {
  restoreStarted: { readonly partitionId: PartitionId };
  entryRestored: { readonly entry: CommittedEntry };
  restoreFinished: { readonly partitionId: PartitionId; readonly lastApplied: LogIndex };
  entryReplicated: { readonly entry: CommittedEntry };
  replicationError: { readonly partitionId: PartitionId; readonly error: Error };
  leaderChanged: {
    readonly partitionId: PartitionId;
    readonly leader: NodeId | undefined;
    readonly term: Term;
  };
  membershipChanged: { readonly partitionId: PartitionId; readonly confState: ConfState };
  /** A node has joined, moved, changed its phase or left. A node that was behind may skip versions. */
  rosterChanged: { readonly version: number; readonly members: readonly ClusterMember[] };
  /** This node has a newer partition map. A node that was behind may skip versions. */
  partitionsChanged: { readonly version: number };
  /**
   * This node has given up its data of a partition. `isFinal`: the partition no longer exists, and its state machine is not
   * called again. Otherwise it has moved to other nodes, and comes back only by `restore`.
   */
  replicaReleased: { readonly partitionId: PartitionId; readonly isFinal: boolean };
  /** This node was removed from the cluster and has stopped. Close it. */
  removed: { readonly version: number };
}

/** One listener per event. */
export type NodeListeners = {
  readonly [Name in keyof NodeEvents]?: (event: NodeEvents[Name]) => void;
};

export interface KommanderNode extends AsyncDisposable, PartitionMethods, BalanceMethods {
  readonly nodeId: NodeId;

  /**
   * Replicates `data` in a partition and waits until it is committed and applied on this node. If no leader is known,
   * the write waits for one until the time-out.
   *
   * @param partitionId 0 … partition count; 0 is the system partition
   * @throws NOT_LEADER, NO_LEADER, QUEUE_FULL, DISK_FULL, PROPOSAL_DROPPED, PROPOSAL_LOST, PARTITION_MOVED nothing was written; retry
   * @throws PROPOSAL_TIMEOUT, OUTCOME_UNKNOWN, ABORTED the write may still commit: retry only idempotent writes
   * @throws INVALID_ARGUMENT, ENTRY_TOO_LARGE, RESERVED_TYPE, UNKNOWN_PARTITION nothing was written; correct the call
   * @throws NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, WAL_FAILED, NODE_WIPED, NODE_REPLACED this node does not take
   * part
   * @see paper §5.3, §8; dissertation 6.3
   */
  replicate(
    partitionId: PartitionId,
    type: string,
    data: Uint8Array,
    options?: ReplicateOptions,
  ): Promise<CommitResult>;
  /** Replicates several entries as one proposal, with consecutive indexes and a common result. */
  replicate(
    partitionId: PartitionId,
    entries: readonly ProposalInput[],
    options?: ReplicateOptions,
  ): Promise<CommitResult>;

  /**
   * Makes a checkpoint: replicas whose state machine has `snapshot()` store their state at the checkpoint's entry and
   * compact the log below it, and a restart begins there. The library makes checkpoints automatically: see the
   * options `checkpointBytes` and `checkpointEntries`.
   *
   * @returns the checkpoint's position
   * @throws as `replicate`
   */
  checkpoint(partitionId: PartitionId, options?: ReplicateOptions): Promise<CommitResult>;

  /**
   * Keeps the entries from `fromIndex` on in this node's log: compaction stops below the lowest hold of the
   * partition. Holds exist only in this node's memory, so a restart removes them, and they do not affect other nodes.
   * If this replica falls so far behind that it gets a snapshot, its log starts after that snapshot, regardless of
   * holds.
   *
   * @param owner 1 to 128 characters; identifies the hold in `status()`
   * @throws INVALID_ARGUMENT (the entry is already compacted), TOO_MANY_HOLDS (64 in a partition), UNKNOWN_PARTITION
   * @throws NODE_CLOSED, WAL_FAILED, NODE_WIPED
   */
  retain(partitionId: PartitionId, fromIndex: LogIndex, owner: string): LogHold;

  /**
   * Whether this node believes that it leads the partition. Synchronous and cheap, but not a proof: use `read` for
   * that.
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
   * Resolves when the local state machine may be read with the requested consistency.
   *
   * @throws READ_TIMEOUT, NO_LEADER, NOT_LEADER, QUEUE_FULL, ABORTED, UNKNOWN_PARTITION, NODE_CLOSED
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
   * Changes which nodes of the cluster have replicas of a partition: voters, learners (they receive the log but do
   * not vote), or none. Several changes form one step (joint consensus): until it is complete, every decision needs a
   * majority of the old and of the new voters. Any node with a replica accepts the call and forwards it to the leader
   * like a write. Resolves when only the new voters decide and this node has applied the change.
   *
   * @throws INVALID_ARGUMENT, UNKNOWN_NODE nothing was changed; correct the call
   * @throws NOT_LEADER, NO_LEADER, NO_REPLICA, MEMBERSHIP_REFUSED, DISK_FULL, QUEUE_FULL, PROPOSAL_DROPPED,
   * PROPOSAL_LOST nothing was changed; retry
   * @throws PROPOSAL_TIMEOUT, OUTCOME_UNKNOWN, ABORTED the change may still happen: see `status()`
   * @see dissertation 4.1 to 4.3
   */
  changeMembership(
    partitionId: PartitionId,
    changes: readonly MembershipChange[],
    options?: ReplicateOptions,
  ): Promise<MembershipResult>;
  /**
   * Gives the partitions the members that are wanted, for example `{ a: 'voter', b: 'learner', c: 'none' }`. A node that
   * is not named keeps its role in each partition; `removed` takes a node out of the cluster for good. A list names all nodes
   * that stay, and the others are removed.
   *
   * A new voter is a learner until it has caught up; in the step that
   * gives it its vote, the voter that it replaces is removed. A call for all partitions keeps their placements. Any node of the
   * cluster takes the call, with or without replicas. After an interruption, the same call continues where the partitions
   * are then; a change that somebody else has begun is waited for.
   *
   * @throws INVALID_ARGUMENT, UNKNOWN_NODE, UNKNOWN_PARTITION nothing was changed; correct the call
   * @throws MEMBERSHIP_REFUSED nothing was changed: a partition would have no voter, a majority of its new voters is not
   * reachable, or a node runs an earlier version
   * @throws NO_LEADER nothing was changed; retry
   * @throws MEMBERSHIP_TIMEOUT, ABORTED, NODE_CLOSED what was done stays; call again to continue
   * @see dissertation 4.2.1, 4.3
   */
  setMembers(wanted: WantedMembers, options?: SetMembersOptions): Promise<SetMembersResult>;
  /**
   * Takes this node out of the cluster for good, then closes it. Its data stays, but no node starts with it again. For a
   * restart, use `close`. `timeoutMs` is 600_000 by default.
   *
   * @throws as `setMembers`; the node then stays open
   */
  leave(options?: WaitOptions): Promise<void>;
  /**
   * Readmits a member that has lost its disk. With its new data directory, it becomes a new replica: in every
   * partition, it replaces the former one as a learner, catches up, and becomes a voter if the former one was a
   * voter. Call this on any other node while the member runs with its empty directory. Resolves when the readmission
   * is committed; the partitions' leaders then complete it, and `status().roster` shows their progress. Idempotent.
   *
   * @throws UNKNOWN_NODE, READMISSION_REFUSED nothing was changed
   * @throws as `replicate`
   */
  readmit(nodeId: NodeId, options?: WaitOptions): Promise<ReadmissionResult>;
  /**
   * Makes this node's replica, if it is a follower, forget its leader before the election timeout, so that it can
   * vote for another one at once. The leader stays in office, and the replica follows it again after its next
   * message. Meant for operators and tests that know that a leader is being shut down or is cut off.
   *
   * @throws UNKNOWN_PARTITION, NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, WAL_FAILED, NODE_WIPED
   */
  forgetLeader(partitionId: PartitionId): void;

  /**
   * Copies all partitions of the running cluster, as a stream for `saveBackup`. Each partition is copied at one
   * committed entry, and the copy includes every entry that any node acknowledged before the first piece was
   * requested. For a state machine with `snapshot()`, the stream contains the state, which also becomes the latest
   * snapshot, as at a checkpoint; otherwise it contains the log. Only one backup can run at a time; ending the
   * iteration ends it.
   *
   * @throws QUEUE_FULL another backup is running
   * @throws NO_LEADER, READ_TIMEOUT, NO_REPLICA, PEER_UNAVAILABLE, PARTITION_BUSY a partition cannot be copied now;
   * errors are thrown by the iteration
   * @throws DISK_FULL, WAL_FAILED, WAL_CORRUPT, NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, ABORTED
   */
  backup(options?: { readonly signal?: AbortSignal }): AsyncIterable<Uint8Array>;

  /** Writes and reads by key, on any node, whatever is split, merged or moved meanwhile. @throws INVALID_ARGUMENT */
  route(key: string | Uint8Array): Route;
  /** As `query` of a route, for a partition by its id. @throws UNKNOWN_PARTITION */
  query(
    partitionId: PartitionId,
    request: Uint8Array,
    options?: Omit<ReadOptions, 'key'>,
  ): Promise<RoutedAnswer>;
  /** The partition whose range contains `key`, by the newest map that this node knows. */
  partitionOf(key: string | Uint8Array): PartitionId;
  /** Ids of all partitions of the cluster in ascending order, beginning with 0. */
  partitionIds(): readonly PartitionId[];

  /** @throws INVALID_ARGUMENT */
  status(page?: StatusOptions): NodeStatus;
  on<Name extends keyof NodeEvents>(name: Name, listener: (event: NodeEvents[Name]) => void): void;
  off<Name extends keyof NodeEvents>(name: Name, listener: (event: NodeEvents[Name]) => void): void;

  /**
   * Transfers the node's leaderships, finishes accepted writes within a time limit, and releases all resources.
   * Idempotent.
   */
  close(): Promise<void>;
}

/** Adapters and settings of a node. `options.ts` checks them and fills in the defaults. */
export interface NodeOptions {
  /** 1 to 64 characters of `A-Z a-z 0-9 . _ -`; unique in the cluster and the same after every restart. */
  readonly nodeId: NodeId;
  /** `host:port` to listen on. Port 0 selects a free port. */
  readonly listen: Endpoint;
  /**
   * The address at which peers reach this node, if it differs from both the member list and `listen`. The node sends
   * it to its peers with every connection, and discovery announces it.
   */
  readonly advertise?: Endpoint;
  /**
   * All first members, including this node; the same list on every node. They form the cluster once, as soon as all
   * of them have connected. Either `{ id: endpoint }`, or a list of ids whose endpoints `discovery` finds.
   * Default: the nodes of `staticDiscovery({ id: endpoint })`. Other discoveries have no default, so the first start
   * needs the list. A node that has started before reads its members from the store.
   */
  readonly members?: Readonly<Record<NodeId, Endpoint>> | readonly NodeId[];
  /**
   * Instead of `members`: a node with an empty store joins the running cluster that it finds at these endpoints or by
   * `discovery`; one member is enough. `true`: by `discovery` alone. Later starts use them only to find members that have moved.
   */
  readonly join?: readonly Endpoint[] | true;
  /** The role that a joining node takes in every partition (default `voter`, once it has caught up). */
  readonly joinAs?: MemberRole;
  /**
   * Instead of `members`, 0 … 1_024 (default 0: never): if `join` and `discovery` lead to no cluster, this many nodes with empty
   * stores form one. The same on all of them; further nodes join.
   */
  readonly bootstrapExpect?: number;
  /** Milliseconds that `openNode` waits to join or form a cluster (default 600_000). */
  readonly joinTimeoutMs?: number;
  /**
   * Number of application partitions that the cluster begins with, 1 … 65535 (default 1); the same on every first member. Partition 0 always
   * exists in addition. A node that joins, or has started before, need not be told. With `bootstrapExpect`,
   * it counts only for a new cluster.
   */
  readonly partitions?: number;
  /**
   * Which part of a key decides its partition: all of it (`key`, the default), or the text before its last `/` (`prefix`).
   * The same on every first member; a cluster keeps it for ever.
   */
  readonly keyRouting?: KeyRouting;
  /**
   * Voters of each partition, 0 … 1_024 (default 0: all nodes). It counts until the cluster has one; `setBalance` changes
   * that.
   */
  readonly replicationFactor?: number;
  /**
   * Whether the cluster spreads its replicas and leaders by itself (default: only with a `replicationFactor`). It counts until
   * the cluster has a setting; `setBalance` changes that.
   */
  readonly balance?: boolean;
  /** The zone of this node, written like a node id. Replicas of a partition are placed in different zones. */
  readonly zone?: string;
  /** Up to 16 labels of this node, written like node ids, which the placement of a partition may ask for. */
  readonly labels?: readonly string[];
  readonly wal: Wal;
  readonly transport: Transport;
  /** May be omitted when `join` lists endpoints, or with `bootstrapExpect`. */
  readonly discovery?: Discovery;
  /** Creates the state machine of a partition (1 … n). Default: only the log is replicated. */
  readonly stateMachine?: (partitionId: PartitionId) => StateMachine;
  /** Default: the system's clock. */
  readonly clock?: Clock;
  /** Seed of this node's random numbers (default: drawn from the system). */
  readonly seed?: number;
  /** Receives structured log events. Default: they are dropped. */
  readonly logger?: Observer;
  /** Listeners that are registered before the node opens, so they also get the restored entries. */
  readonly listeners?: NodeListeners;
  /**
   * Directory for crash reports. A replica that fails an internal check writes its last inputs there, without the
   * application's data, for a bug report. The directory is created when needed, and the 16 newest files are kept.
   * Default: no files.
   */
  readonly evidenceDirectory?: string;

  /** Milliseconds between two ticks, 5 … 10_000 (default 50). */
  readonly tickMs?: number;
  /** Ticks between heartbeats, 1 … 1_000 (default 1). */
  readonly heartbeatTicks?: number;
  /** Ticks without a leader before an election, at least 3 × `heartbeatTicks` (default 20). */
  readonly electionTicks?: number;
  /**
   * How soon this node campaigns, 0 … 3 (default 3). Each step below 3 adds a delay of one `electionTicks`. With 0,
   * the node never campaigns by itself and leads only after a transfer.
   */
  readonly electionPriority?: number;
  /** Bytes of one entry's data, 1 … 16 MiB (default 1 MiB + 4 KiB). */
  readonly entryBytesMax?: number;
  /** Entry bytes in one append message, 1 KiB … 16 MiB (default 1 MiB). */
  readonly appendBytesMax?: number;
  /** Unacknowledged append messages to one follower, 1 … 10_000 (default 64). */
  readonly inflightMessagesMax?: number;
  /** Unacknowledged entry bytes to one follower, at least `appendBytesMax` (default 16 MiB). */
  readonly inflightBytesMax?: number;
  /**
   * Bytes of the current term's entries that the leader has appended but not applied yet (default 64 MiB).
   */
  readonly uncommittedBytesMax?: number;
  /**
   * Entries of waiting proposals in one partition (default 65_536). The same limit applies to waiting reads, and to
   * calls that wait for a leader.
   */
  readonly queuedEntriesMax?: number;
  /** Data bytes of waiting proposals in one partition (default 64 MiB). */
  readonly queuedBytesMax?: number;
  /** Milliseconds until an uncommitted write fails with PROPOSAL_TIMEOUT (default 5_000). */
  readonly proposalTimeoutMs?: number;
  /** Entries kept below a checkpoint for slow followers (default 4_096). */
  readonly trailingEntries?: number;
  /**
   * Bytes of log kept below a checkpoint for slow followers, 0 … 1 TiB; the stricter of the two limits applies.
   * Default: the value of `checkpointBytes` (64 MiB if that is 0), or no limit if `trailingEntries` is set.
   */
  readonly trailingBytes?: number;
  /** Snapshots that this node sends at a time, 1 … 1_000 (default 4). Others are queued. */
  readonly snapshotSendsMax?: number;
  /**
   * Total rate at which this node sends snapshots, in bytes per second, 64 KiB … 1 TiB (default 64 MiB).
   */
  readonly snapshotBytesPerSecond?: number;
  /**
   * Which node reads and sends the snapshots for the partitions that this node leads. `leader` (default): this node.
   * `followers`: another member that has the same snapshot, to relieve the leader; this node if there is none.
   */
  readonly snapshotsFrom?: 'leader' | 'followers';
  /**
   * The leader of a partition makes a checkpoint when this many bytes of log, and at least as many as its last
   * snapshot has, were applied since the last one: 0 … 1 TiB (default 64 MiB); 0 disables this trigger.
   */
  readonly checkpointBytes?: number;
  /**
   * The same as a number of entries, 0 … 1_000_000_000 (default 250_000); 0 disables this trigger.
   */
  readonly checkpointEntries?: number;
  /**
   * How far a checkpoint compacts a partition without a state machine. `slowest` (default): only entries that every
   * member has stored. `checkpoint`: as with a state machine; a member that is further behind loses the entries in
   * between.
   */
  readonly logOnlyCompaction?: 'slowest' | 'checkpoint';
}
