// The public type of a node's options.

import type { KeyRouting } from '../../../cluster/hash-ranges.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { BackupOptions } from '../../../ports/backup-store.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { Discovery } from '../../../ports/discovery.ts';
import type { MemoryGauge } from '../../../ports/memory-gauge.ts';
import type { Observer } from '../../../ports/observer.ts';
import type { MachineFactory } from '../../../ports/state-machine.ts';
import type { Endpoint, NodeId, Transport } from '../../../ports/transport.ts';
import type { Wal } from '../../../ports/wal.ts';

import type { NodeListeners } from './node.ts';

/** Adapters and settings of a node. Ranges and defaults are written here by `npm run generate`. */
export interface NodeOptions {
  /** Identifies the node: unique in the cluster, and the same after every restart. */
  readonly nodeId: NodeId;
  /** The address to listen on. Port 0 takes a free port. */
  readonly listen: Endpoint;
  /**
   * The address at which peers reach this node, if it differs from both the member list and
   * `listen`. Peers get it with every connection, and discovery announces it. Default: the address
   * in the member list, otherwise `listen`.
   */
  readonly advertise?: Endpoint;
  /**
   * [All first members](docs/operate/discovery.md), including this node; the same on every node.
   * They form the cluster as soon as all have connected. Ids are enough if `discovery` finds the
   * endpoints. Default: the stored members, or the nodes of `staticDiscovery({ … })`.
   */
  readonly members?: Readonly<Record<NodeId, Endpoint>> | readonly NodeId[];
  /**
   * Instead of `members`: a node with an empty store [joins](docs/operate/members.md) the
   * cluster that it finds at these endpoints or by `discovery`; one member is enough. `true` means
   * discovery alone. Later starts use the endpoints only to find members that have moved.
   */
  readonly join?: readonly Endpoint[] | true;
  /** The role that a joining node takes in every partition. Default: `'voter'`. */
  readonly joinAs?: MemberRole;
  /**
   * Instead of `members`: if `join` and `discovery` lead to no cluster, this many empty nodes [form
   * one](docs/internals/cluster.md#forming-without-a-list), and further nodes join. The same on all
   * of them; 0 means never. Range: 0 to 1,024. Default: 0.
   */
  readonly bootstrapExpect?: number;
  /**
   * Milliseconds that `openNode` waits to join or form a cluster. Range: 1 to 2,147,483,647.
   * Default: 600,000.
   */
  readonly joinTimeoutMs?: number;
  /**
   * The number of application partitions that the cluster begins with; the same on every node, also
   * after splits. A node that joins or restarts need not be told. With `bootstrapExpect` it counts
   * only for a new cluster. Each of the `machines` that can be split begins with this number too.
   * Range: 1 to 65,535. Default: 1.
   */
  readonly partitions?: number;
  /**
   * Which part of a key decides its partition: all of it, or the text before its last `/`. The same
   * on every first member; a cluster keeps it for ever. Default: that of the cluster, or `'key'`.
   */
  readonly keyRouting?: KeyRouting;
  /**
   * [Voters of each partition](docs/operate/partitions.md#place-and-balance); 0 means all nodes.
   * The option counts until the cluster has a factor, which `setBalance` changes. Range: 0 to
   * 1,024. Default: 0.
   */
  readonly replicationFactor?: number;
  /**
   * Whether the cluster spreads its replicas and leaders. The option counts until the cluster has a
   * setting, which `setBalance` changes. Default: only with a `replicationFactor`.
   */
  readonly balance?: boolean;
  /** The zone of this node. The replicas of a partition are placed in different zones. */
  readonly zone?: string;
  /**
   * A name for the computer of this node. Nodes on one host never get replicas of the same
   * partition. It switches the balancer on.
   */
  readonly host?: string;
  /** What the placement of a partition may ask of this node. */
  readonly labels?: readonly string[];
  /** The log store; a new one for each `openNode`. */
  readonly wal: Wal;
  /** The network; a new one for each `openNode`. */
  readonly transport: Transport;
  /**
   * Finds the addresses of the nodes; a new one for each `openNode`. Default: none, if `members`
   * or `join` has addresses.
   */
  readonly discovery?: Discovery;
  /** Creates the state machine of a partition (1 … n). Without it, only the log is replicated. */
  readonly stateMachine?: MachineFactory;
  /**
   * [State machines by name](docs/operate/partitions.md#several-machines), such as
   * `{ shows, recipes }`: up to 64 typed machines, or functions like `stateMachine`. Each gets
   * partitions and keys of its own. The cluster stores its state under the name.
   */
  readonly machines?: Readonly<Record<string, MachineFactory>>;
  /**
   * A name of `machines` gets its partitions with the first call to its machine, and not when the
   * node starts. Until then the cluster stays as it is, and keeps its way back. Default: `false`.
   */
  readonly machinesOnDemand?: boolean;
  /**
   * Runs log, network and elections in a [thread of their own](docs/build/worker-thread.md), so
   * that the node keeps leading while the application computes. Default: `false`.
   */
  readonly worker?: boolean;
  /** Time and timers. Default: `systemClock`. */
  readonly clock?: Clock;
  /**
   * Seed of this node's random numbers (election timeouts). Range: a safe integer. Default: random.
   */
  readonly seed?: number;
  /** Receives structured [log events](docs/reference/api.md#logger). */
  readonly logger?: Observer;
  /**
   * [Event](docs/reference/api.md#events) listeners that are active before anything is restored.
   */
  readonly listeners?: NodeListeners;
  /**
   * The directory for the [crash reports](docs/reference/api.md#crash-reports) of replicas that
   * stop on a broken rule. It is created when needed, and keeps the 16 newest reports. A node
   * also notes there in which entry it [hangs](docs/operate/troubleshooting.md#skip-an-entry).
   */
  readonly evidenceDirectory?: string;
  /**
   * The directory for [states in SQLite](docs/build/large-state.md), which belong to this node's
   * log. It is created when needed. With a log in memory it may be left out, and the databases are
   * temporary. Default with `data`: the folder `state` in that directory.
   */
  readonly stateDirectory?: string;

  /** Milliseconds between two ticks. Range: 5 to 10,000. Default: 50. */
  readonly tickMs?: number;
  /** Ticks between heartbeats. Range: 1 to 1,000. Default: 1. */
  readonly heartbeatTicks?: number;
  /**
   * Ticks without a leader before an election; a random addition makes the wait up to twice as
   * long. Range: 3 to 10,000, and at least 3 × `heartbeatTicks`. Default: 20.
   */
  readonly electionTicks?: number;
  /**
   * How soon this node campaigns. Each step below 3 waits one `electionTicks` longer; with 0 the
   * node leads only after a transfer. Range: 0 to 3. Default: 3.
   */
  readonly electionPriority?: number;
  /**
   * Bytes of one entry's data. The transport must support it: gRPC takes up to its `frameBytesMax`
   * minus 64 KiB. Range: 1 to 16 MiB. Default: 1,028 KiB.
   */
  readonly entryBytesMax?: number;
  /**
   * Bytes of entries in one append message, and in one `replicate` of several entries. The
   * transport must support it. Range: 1 KiB to 16 MiB. Default: 1 MiB.
   */
  readonly appendBytesMax?: number;
  /** Unacknowledged append messages to one follower. Range: 1 to 10,000. Default: 64. */
  readonly inflightMessagesMax?: number;
  /**
   * Unacknowledged bytes of entries to one follower. Range: 1 KiB to 1 GiB, and at least
   * `appendBytesMax`. Default: 16 MiB.
   */
  readonly inflightBytesMax?: number;
  /**
   * Bytes of entries in the leader's log that are not applied. Range: 1 KiB to 4 GiB, and at least
   * `appendBytesMax`. Default: 64 MiB.
   */
  readonly uncommittedBytesMax?: number;
  /**
   * Entries of unfinished writes in one partition. The same number of reads may wait, and of calls
   * that wait for a leader. Beyond that: `QUEUE_FULL`. Range: 1 to 10,000,000. Default: 65,536.
   */
  readonly queuedEntriesMax?: number;
  /**
   * Bytes of unfinished writes in one partition. Range: 1 KiB to 4 GiB, and at least
   * `entryBytesMax`. Default: 64 MiB.
   */
  readonly queuedBytesMax?: number;
  /**
   * Milliseconds that a call without `timeoutMs` waits. Range: 1 to 2,147,483,647. Default: 5,000.
   */
  readonly proposalTimeoutMs?: number;
  /**
   * Milliseconds for which a leader remembers an [idempotency key](docs/build/writes.md#retries) or
   * the decision of a ticket. Range: 100 to 2,147,483,647. Default: 300,000.
   */
  readonly sessionMs?: number;
  /**
   * Idempotency keys in a partition above which its leader refuses new ones. `retry: true` has
   * [room of its own](docs/internals/sessions-and-feeds.md#room). Each takes about 550 bytes of
   * heap on every replica. Range: 1 to 1,000,000. Default: 1,000,000.
   */
  readonly sessionsMax?: number;
  /**
   * Refuses the features that would end the [way back](docs/operate/upgrade.md#keep-the-way-back)
   * to this generation of releases. Range: 1 to 7. Default: 7.
   */
  readonly holdGeneration?: number;
  /**
   * Keeps machines from [switching](docs/build/versions.md#keep-the-way-back) beyond a version,
   * such as `{ shows: 1 }`. A key is a name in `machines`, or `stateMachine` for that option's
   * machine.
   */
  readonly holdVersions?: Readonly<Record<string, number>>;
  /**
   * Entries kept below a checkpoint, for followers that are slightly behind. Range: 0 to
   * 1,000,000,000. Default: 4,096.
   */
  readonly trailingEntries?: number;
  /**
   * Bytes of log kept below a checkpoint; the stricter of this and `trailingEntries` counts. Range:
   * 0 to 1 TiB. Default: `checkpointBytes`, or 64 MiB if that is 0; no limit if `trailingEntries`
   * is set.
   */
  readonly trailingBytes?: number;
  /** Snapshots that this node sends at a time; others wait. Range: 1 to 1,000. Default: 4. */
  readonly snapshotSendsMax?: number;
  /**
   * Bytes of snapshots that this node sends per second, in total. Range: 64 KiB to 1 TiB. Default:
   * 64 MiB.
   */
  readonly snapshotBytesPerSecond?: number;
  /**
   * Which node sends the snapshots of the partitions that this node leads: this one, or another
   * member that has the same bytes. Default: `'leader'`.
   */
  readonly snapshotsFrom?: 'leader' | 'followers';
  /**
   * Bytes of log since the last checkpoint after which the leader [creates
   * one](docs/low-level/machines-of-bytes.md#how-long-the-log-gets), if its last snapshot is not
   * larger; 0 means no limit in bytes. Range: 0 to 1 TiB. Default: 64 MiB.
   */
  readonly checkpointBytes?: number;
  /**
   * As `checkpointBytes`, in entries; 0 means no limit in entries. Range: 0 to 1,000,000,000.
   * Default: 250,000.
   */
  readonly checkpointEntries?: number;
  /**
   * How far a checkpoint compacts a partition without a state machine: as far as every member has
   * stored the log, or like any other partition, so that a member which is further behind loses
   * entries. Default: `'slowest'`.
   */
  readonly logOnlyCompaction?: 'slowest' | 'checkpoint';
  /**
   * Whether writes that may add data are refused when this node's
   * [memory](docs/operate/disks-and-memory.md#memory) is nearly full, and a state that does not fit
   * is not restored. Unless `true` is given, a steady level that the writes have not caused is
   * tolerated. Default: `true`.
   */
  readonly memoryGuard?: boolean;
  /**
   * Resident memory that this process may use, if that is less than its container or machine has;
   * 0: no such limit. Range: 0 to 1 TiB. Default: 0.
   */
  readonly memoryBytesMax?: number;
  /**
   * Writes that add data are refused while the states on this node have this many bytes; 0: no
   * quota. Range: 0 to 1 TiB. Default: 0.
   */
  readonly quotaBytes?: number;
  /**
   * A [continuous backup](docs/operate/backup-and-recovery.md#back-up-continuously), such as
   * `{ to: '/mnt/backups/shop', keep: '7d' }`. Give it to every node. Default: none.
   */
  readonly backup?: BackupOptions | undefined;
  /**
   * For tests: a `MemoryGauge`, whose `read` gets the `MemoryNeeds` and returns a `MemoryReading`.
   * Default: that of the process; none with a `clock`.
   */
  readonly memoryGauge?: MemoryGauge;
  /**
   * Whether this node [compares replicas](docs/operate/troubleshooting.md#replicas-differ) without
   * being asked. Default: `true`.
   */
  readonly compareReplicas?: boolean;
  /**
   * Whether a [replica in doubt](docs/operate/troubleshooting.md#a-replica-is-in-doubt) on this
   * node takes the state of a majority that has what callers were given. Default: `true`.
   */
  readonly rebuildReplicas?: boolean;
}
