// The state that a node keeps for the snapshots of all its partitions: transfers, writes in
// progress and the checkpoint schedule.
// @owner replica/snapshots

import type { Timer } from '../../../ports/clock.ts';
import type { SnapshotReader } from '../../../ports/snapshot-store.ts';
import type { NodeId, SnapshotIdentity } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { InstallSnapshot, LogIndex } from '../../../raft/types.ts';
import type { NamedSnapshot } from '../../shared/index.ts';
import type { Partition } from './partition.ts';
import type { SnapshotReceive } from './snapshots.ts';

/** A snapshot whose pieces (chunks) go from this node to a peer. */
export interface Transfer {
  readonly partition: Partition;
  readonly peer: NodeId;
  /** Undefined for a partition without a state machine, whose snapshot has no pieces. */
  readonly stored: NamedSnapshot | undefined;
  readonly identity: SnapshotIdentity;
  /** Opened for the first piece. */
  reader: SnapshotReader | undefined;
  /** Pieces are being read and sent. */
  isPumping: boolean;
  isEnded: boolean;
  /** Resumes sending when the rate limit allows it. */
  timer: Timer | undefined;
}

/** A snapshot that this node sends as the leader. */
export interface SnapshotSend extends Transfer {
  readonly message: InstallSnapshot;
  /** The member that sends the pieces; undefined when this node does. */
  source: NodeId | undefined;
  /** Whether the receiver has reported its position. */
  isAnswered: boolean;
  /** Invariant: receivedBytes <= sentBytes */
  sentBytes: number;
  receivedBytes: number;
  /** What the receiver has stored lately (`snapshots/window.ts`). */
  recentBytes: number;
  /** Ticks since the last announcement, or since the receiver last made progress. */
  silentTicks: number;
}

/** A snapshot whose pieces this node sends on behalf of another leader. */
export interface SnapshotServe extends Transfer {
  /** The sender of the latest request: the leader, or the peer itself. */
  leader: NodeId;
  /** Offsets of the requested pieces, in order. */
  readonly offsets: number[];
  /** Ticks since the last request or piece. */
  silentTicks: number;
}

/** Token bucket that limits the rate at which snapshots are sent. */
export interface SendAllowance {
  bytes: number;
  /** Time of the last refill, on the monotonic clock. */
  atMs: number;
}

/** Which partitions need a checkpoint, and which ones have one in progress. */
export interface CheckpointSchedule {
  /**
   * Partitions that are due for a checkpoint, in the order in which they became due. Only their
   * leaders propose it.
   */
  readonly duePartitions: Set<Partition>;
  /** Partitions whose checkpoint this node has proposed or is taking. */
  readonly inProgress: Set<Partition>;
  /** The checkpoints that are to free a full disk, with the size limit of each snapshot. */
  readonly plannedWhileFull: Map<Partition, number>;
  /** Partitions whose last checkpoint has left entries for a follower. */
  readonly catchingUp: Set<Partition>;
  /** Partitions of which a peer receives a snapshot. */
  readonly withReceivers: Set<Partition>;
  /** Partitions that keep entries because they are cheaper than a snapshot. */
  readonly retainingEntries: Set<Partition>;
  /** The last entry that each log without a state machine has skipped (`missed-entries.ts`). */
  readonly missedIndexes: Map<PartitionId, LogIndex>;
  /** The first entry that the program's saved state may lack (`untaken-entries.ts`). */
  readonly untakenIndexes: Map<PartitionId, LogIndex>;
}

export interface NodeSnapshots {
  /** By partition and peer, in sending order. */
  readonly sends: Map<string, SnapshotSend>;
  /** Pieces sent on behalf of other leaders, by partition and peer. */
  readonly serves: Map<string, SnapshotServe>;
  readonly allowance: SendAllowance;
  /** Buffers to reuse for the next pieces. */
  readonly idleBuffers: Uint8Array[];
  readonly receives: Map<SnapshotReceive, Partition>;
  /** Snapshots that this node is writing, and the resolvers of those that wait for a slot. */
  readonly writes: { count: number; readonly waiting: (() => void)[] };
  /** Snapshots in progress; closing the node waits for them. */
  readonly pendingWork: Set<Promise<void>>;
}

/** The key of a partition's transfer to `peer`, in `sends` and `serves`. */
export function transferKeyOf(partition: Partition, peer: NodeId): string {
  return `${partition.id} ${peer}`;
}

export function newNodeSnapshots(nowMs: number): NodeSnapshots {
  return {
    sends: new Map(),
    serves: new Map(),
    allowance: { bytes: 0, atMs: nowMs },
    idleBuffers: [],
    receives: new Map(),
    writes: { count: 0, waiting: [] },
    pendingWork: new Set(),
  };
}

export function newCheckpointSchedule(): CheckpointSchedule {
  return {
    duePartitions: new Set(),
    inProgress: new Set(),
    plannedWhileFull: new Map(),
    catchingUp: new Set(),
    withReceivers: new Set(),
    retainingEntries: new Set(),
    missedIndexes: new Map(),
    untakenIndexes: new Map(),
  };
}
