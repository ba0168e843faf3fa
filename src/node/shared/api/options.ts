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
import type { PartitionId, Wal } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';

import type { NodeListeners } from './node.ts';

/**
 * The adapters and settings of a node. Their meanings, ranges and defaults are in
 * [the table of options](docs/reference/options.md).
 */
export interface NodeOptions {
  /** Unique in the cluster, and the same after every restart. */
  readonly nodeId: NodeId;
  /** The address to listen on. Port 0 takes a free port. */
  readonly listen: Endpoint;
  /**
   * The address that peers and discovery are told, if it differs from the member list and `listen`.
   * Default: the address in the member list, otherwise `listen`.
   */
  readonly advertise?: Endpoint;
  /**
   * [All first members](docs/operate/discovery.md), including this node; the same on every node.
   * The cluster forms when all have connected. With `discovery`, ids are enough. Default: the
   * stored members, or the nodes of `staticDiscovery({ … })`.
   */
  readonly members?: Readonly<Record<NodeId, Endpoint>> | readonly NodeId[];
  /**
   * Instead of `members`: an empty node [joins](docs/operate/members.md) the cluster at these
   * endpoints, or with `true` by `discovery` alone. Later starts use the endpoints only to find
   * members that have moved.
   */
  readonly join?: readonly Endpoint[] | true;
  /** A joining node's role in every partition. Default: `'voter'`. */
  readonly joinAs?: MemberRole;
  /**
   * Instead of `members`: if no cluster is found, this many empty nodes [form
   * one](docs/internals/cluster.md#forming-without-a-list). The same on all; 0 means never. Range:
   * 0 to 1,024. Default: 0.
   */
  readonly bootstrapExpect?: number;
  /**
   * Milliseconds that `openNode` waits to join or form a cluster. Range: 1 to 2,147,483,647.
   * Default: 600,000.
   */
  readonly joinTimeoutMs?: number;
  /**
   * The cluster [keeps this many voters](docs/operate/members.md#replace-machines-automatically):
   * further nodes stand by, take the votes of those that are gone, and are removed if they stay
   * away. The same on every node. Range: 1 to 1,024. Default: members change only on request.
   */
  readonly voters?: number;
  /**
   * With `voters`: milliseconds of absence after which a member without a vote is removed. 0 means
   * never, for machines that return with their disks. Any other value is at least 10 election
   * timeouts. The same on every node. Range: 0 to 2,147,483,647. Default: 300 election timeouts.
   */
  readonly removeAfterMs?: number;
  /**
   * How many partitions a new cluster begins with, for `stateMachine` and each of the `machines`
   * that can be split. The same on every node, also after splits; one that joins or restarts may
   * omit it. Range: 1 to 65,535. Default: 1.
   */
  readonly partitions?: number;
  /**
   * Whether the whole key decides its partition, or the text before its last `/`. The same on every
   * first member, and fixed permanently. Default: that of the cluster, or `'key'`.
   */
  readonly keyRouting?: KeyRouting;
  /**
   * [Voters of each partition](docs/operate/partitions.md#place-and-balance); 0 means all nodes.
   * Once the cluster has a factor, only `setBalance` changes it. Range: 0 to 1,024. Default: 0.
   */
  readonly replicationFactor?: number;
  /**
   * Whether the cluster spreads replicas and leaders. Once it has a setting, only `setBalance`
   * changes it. Default: only with a `replicationFactor`.
   */
  readonly balance?: boolean;
  /** The replicas of a partition are placed in different zones. */
  readonly zone?: string;
  /**
   * Names this node's host, and switches the balancer on. Nodes on one host never share a
   * partition.
   */
  readonly host?: string;
  /**
   * The labels of this node. The placement of a partition may require its nodes to have certain
   * labels.
   */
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
  /** Low level: creates the state machine of a partition by its id. Prefer `machines`. */
  readonly stateMachine?: MachineFactory;
  /**
   * [Services or other machines by name](docs/operate/partitions.md#several-machines), such as `{
   * shows, recipes }`. Each gets its own partitions, and its state is stored under the name.
   */
  readonly machines?: Readonly<Record<string, MachineFactory>>;
  /**
   * Each of the `machines` gets its partitions only at its first call. Default: `false`.
   */
  readonly machinesOnDemand?: boolean;
  /**
   * Runs log, network and elections in [their own thread](docs/build/worker-thread.md), so that the
   * node keeps leading while the application computes. Default: `false`.
   */
  readonly worker?: boolean;
  /** Time and timers. Default: `systemClock`. */
  readonly clock?: Clock;
  /** Seed of the random election timeouts. Range: a safe integer. Default: random. */
  readonly seed?: number;
  /**
   * Receives structured [log events](docs/reference/api.md#logger). Default: warnings and errors go
   * to standard error.
   */
  readonly logger?: Observer;
  /** [Event](docs/reference/api.md#events) listeners that are active from the start. */
  readonly listeners?: NodeListeners;
  /**
   * For a program without a state machine that [saves its own
   * state](docs/low-level/saved-state.md): returns the index of the last entry in the state that is
   * safely on disk, or 0. The node delivers the entries after it at the start, and compacts none of
   * them. Called when a partition opens, and at checkpoints. Needs `entryRestored` and
   * `entryReplicated` in `listeners`.
   */
  readonly savedIndex?: (partitionId: PartitionId) => LogIndex | Promise<LogIndex>;
  /**
   * The directory for the 16 newest [crash reports](docs/reference/api.md#crash-reports), for
   * the file that names the entry in which a node
   * [hangs](docs/operate/troubleshooting.md#skip-an-entry), and for the hashes with which a
   * [replay is compared](docs/reference/edits.md#a-start-that-would-replay).
   */
  readonly evidenceDirectory?: string;
  /**
   * Lets a [replay](docs/reference/edits.md#a-start-that-would-replay) give new outcomes to the
   * commands up to this time, such as `'2030-01-31T12:00:00Z'`. The refused start names a value.
   */
  readonly acceptOutcomesUntil?: string;
  /**
   * Declares that this node's commands do the same as those of one other deployment, although
   * [their fingerprints differ](docs/reference/edits.md#a-build-that-looks-edited). The refused
   * start names the value.
   */
  readonly acceptCode?: string;
  /**
   * The directory for the [states in SQLite](docs/build/large-state.md) and the stores of
   * [machines on disk](docs/low-level/machines-on-disk.md), which belong to this node's log. If the
   * log is in memory and this option is missing, they go to a temporary directory.
   */
  readonly stateDirectory?: string;

  /** Milliseconds between two ticks. Range: 5 to 10,000. Default: 50. */
  readonly tickMs?: number;
  /** Ticks between heartbeats. Range: 1 to 1,000. Default: 1. */
  readonly heartbeatTicks?: number;
  /**
   * Ticks without a leader before an election. Each wait is random, between this number and twice
   * as many, and grows while nodes stall or requests for votes are unanswered. Range: 3 to 10,000,
   * and at least 3 × `heartbeatTicks`. Default: 20.
   */
  readonly electionTicks?: number;
  /**
   * How soon this node campaigns. Each step below 3 waits one `electionTicks` longer. With 0 the
   * node leads only after `transferLeadership`, or until another voter is fit to lead. A leader
   * hands over to the highest priority. Range: 0 to 3.
   * Default: 3.
   */
  readonly electionPriority?: number;
  /**
   * Bytes of one entry's data. The transport's `frameBytesMax` must be 64 KiB more, on every node.
   * Range: 1 to 16 MiB. Default: 1,028 KiB.
   */
  readonly entryBytesMax?: number;
  /**
   * Bytes of entries in one append message. One `replicate` may have the larger of this and
   * `entryBytesMax`. The transport's `frameBytesMax` must be 64 KiB more, on every node. Range: 1
   * KiB to 16 MiB. Default: 1 MiB.
   */
  readonly appendBytesMax?: number;
  /** Unacknowledged append messages to one follower. Range: 1 to 10,000. Default: 256. */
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
   * Entries of unfinished writes in one partition. The same limit applies to waiting reads, and to
   * calls that wait for a leader. Further calls fail with `QUEUE_FULL`. Range: 1 to 10,000,000.
   * Default: 65,536.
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
   * the decision of a ticket. Unless you give it, your keys stay for a day while there is room.
   * Range: 100 to 2,147,483,647. Default: 300,000.
   */
  readonly sessionMs?: number;
  /**
   * Idempotency keys in a partition, each about 170 bytes of memory on every replica, besides its
   * result. `retry: true` has [room of its own](docs/internals/sessions-and-feeds.md#room). Range:
   * 1 to 1,000,000. Default: 1,000,000.
   */
  readonly sessionsMax?: number;
  /**
   * Refuses the features that would prevent a
   * [downgrade](docs/operate/upgrade.md#keep-a-downgrade-possible) to this generation of releases.
   * Range: 15 to 16. Default: 16.
   */
  readonly holdGeneration?: number;
  /**
   * Keeps machines from [switching](docs/build/versions.md#keep-a-rollback-possible) beyond a
   * version, such as `{ shows: 1 }`. A key is a name in `machines`, or `stateMachine`.
   */
  readonly holdVersions?: Readonly<Record<string, number>>;
  /**
   * Entries kept below a checkpoint, for followers that are slightly behind. Unless this option or
   * `trailingBytes` is set, more are kept while they are [cheaper than a
   * snapshot](docs/low-level/machines-of-bytes.md#how-long-the-log-gets). Range: 0 to
   * 1,000,000,000. Default: 4,096.
   */
  readonly trailingEntries?: number;
  /**
   * As `trailingEntries`, in bytes; the stricter one counts. Range: 0 to 1 TiB. Default:
   * `checkpointBytes`, or 64 MiB if that is 0; no limit if `trailingEntries` is set.
   */
  readonly trailingBytes?: number;
  /** Snapshots that this node sends at a time. Range: 1 to 1,000. Default: 4. */
  readonly snapshotSendsMax?: number;
  /** For all snapshots that this node sends. Range: 64 KiB to 1 TiB. Default: 64 MiB. */
  readonly snapshotBytesPerSecond?: number;
  /**
   * Whether this node, as a leader, sends snapshots itself or asks a member that has the same
   * snapshot to send it. Default: `'leader'`.
   */
  readonly snapshotsFrom?: 'leader' | 'followers';
  /**
   * Bytes of log since the last checkpoint after which the leader [creates
   * one](docs/low-level/machines-of-bytes.md#how-long-the-log-gets), provided that this part of the
   * log is at least as large as the last snapshot; 0 means no limit in bytes. Range: 0 to 1 TiB.
   * Default: 64 MiB.
   */
  readonly checkpointBytes?: number;
  /** As `checkpointBytes`, in entries. Range: 0 to 1,000,000,000. Default: 250,000. */
  readonly checkpointEntries?: number;
  /**
   * How a partition without a state machine is compacted. `slowest` keeps the entries that any
   * member still lacks. `checkpoint` compacts at each checkpoint, so a member that is far behind
   * misses entries. Default: `'slowest'`.
   */
  readonly logOnlyCompaction?: 'slowest' | 'checkpoint';
  /**
   * Refuses to add data, or to restore a state, when
   * [memory](docs/operate/disks-and-memory.md#memory) is nearly full. If the option is left out,
   * the guard tolerates a high but steady use of memory that writes have not caused; an explicit
   * `true` does not. Default: `true`.
   */
  readonly memoryGuard?: boolean;
  /**
   * Resident memory that this process may use, if less than its container or host has; 0: no
   * limit. Range: 0 to 1 TiB. Default: 0.
   */
  readonly memoryBytesMax?: number;
  /**
   * Bytes of state on this node at which writes that add data are refused; 0: no quota. Range: 0 to
   * 1 TiB. Default: 0.
   */
  readonly quotaBytes?: number;
  /**
   * A [continuous backup](docs/operate/backup-and-recovery.md#back-up-continuously), such as
   * `{ to: '/mnt/backups/shop', keep: '7d' }`. Give it to every node. Default: none.
   */
  readonly backup?: BackupOptions | undefined;
  /**
   * For tests: replaces the measurement of memory. Default: that of the process; none with a
   * `clock`.
   */
  readonly memoryGauge?: MemoryGauge;
  /**
   * Whether this node [compares replicas](docs/operate/troubleshooting.md#replicas-differ) without
   * being asked, and compares a replay with the first run. Default: `true`.
   */
  readonly compareReplicas?: boolean;
  /**
   * Whether a [diverged replica](docs/operate/troubleshooting.md#a-replica-is-in-doubt) on this
   * node is rebuilt automatically, from a majority of replicas whose results agree with what
   * callers were told. Default: `true`.
   */
  readonly rebuildReplicas?: boolean;
}
