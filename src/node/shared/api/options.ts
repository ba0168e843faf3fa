// The public type of a node's options.

import type { KeyRouting } from '../../../cluster/hash-ranges.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { Discovery } from '../../../ports/discovery.ts';
import type { MemoryGauge } from '../../../ports/memory-gauge.ts';
import type { Observer } from '../../../ports/observer.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { Endpoint, NodeId, Transport } from '../../../ports/transport.ts';
import type { PartitionId, Wal } from '../../../ports/wal.ts';

import type { NodeListeners } from './node.ts';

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
  /**
   * Runs log, network and elections in a thread of their own, so that the node keeps its leaderships while the application
   * computes (default false). State machines and callbacks stay in this thread. See docs/guides/worker-thread.md.
   */
  readonly worker?: boolean;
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
  /**
   * Milliseconds for which the partitions that this node leads remember an idempotency key or the decision of a ticket, 100 …
   * 2^31 - 1 (default 300_000).
   */
  readonly sessionMs?: number;
  /** Sessions that each of them remembers, 1 … 1_000_000 (default 100_000). Further keys are refused. */
  readonly sessionsMax?: number;
  /** Refuses the features that would end the way back to this generation of releases, 1 … 5 (default 5: none). */
  readonly holdGeneration?: number;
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
  /**
   * Whether writes that may add data are refused when this node's heap or memory is nearly full, and a state that does not fit is
   * not restored (default true). See docs/guides/memory.md.
   */
  readonly memoryGuard?: boolean;
  /** The resident memory that this process may use, if that is less than its container or machine has (default 0: no such limit). */
  readonly memoryBytesMax?: number;
  /** Writes that may add data are refused while the states of this node's replicas have this many bytes (default 0: no quota). */
  readonly quotaBytes?: number;
  /** For tests: measures the memory. Default: that of the process, or none if the option `clock` is set. */
  readonly memoryGauge?: MemoryGauge;
  /**
   * Whether this node compares replicas by itself: at checkpoints, and after writes to a small state (default true). `verify`
   * works in any case.
   */
  readonly compareReplicas?: boolean;
}
