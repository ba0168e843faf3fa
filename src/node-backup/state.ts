// Declares what a node keeps for backups (docs/internals/backups.md).
//
// In a continuous backup, one node, the shipper, writes the logs as a series of records to the
// destination, a directory or bucket. Any node may have to take over, so each keeps on its disk
// some metadata about the backup (the "memory", `Remembered`): the cuts (recovery points) that are
// not in a record yet, and a `Mark`, which identifies the last record of a destination. A `Stamp`
// is the logical time that orders the changes of that metadata.
//
// @owner node-backup

import type * as code from '../backup/loaded.ts';
import type { KeptCut, Mark, Stamp, Summary } from '../backup/memory.ts';
import type { BackupSettings } from '../backup/options.ts';
import type { Shipper } from '../backup/shipper.ts';
import { partOf } from '../base/parts.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import type { Partition } from '../node/replica/index.ts';
import type { LogHold } from '../node/shared/index.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogPosition } from '../raft/log.ts';
import type { VoterSets } from '../raft/quorum.ts';
import type { LogIndex, ReplicaId, Term } from '../raft/types.ts';

/** Where the logs of a continuous backup end. */
export interface ShippedLogs {
  /** The number of the backup's newest record. */
  readonly sequence: number;
  /** The next unused partition id in that record's partition map. */
  readonly nextPartitionId: PartitionId;
  /** For each partition of that map, the index up to which the backup no longer needs the log. */
  readonly needless: readonly { readonly partitionId: PartitionId; readonly index: LogIndex }[];
}

/** What the shipper tells the other nodes. The fields are those of `BackupStatus`. */
export interface Progress {
  readonly shipper: NodeId;
  readonly ageMs: number | undefined;
  readonly newestCutMs: number | undefined;
  readonly failure: string | undefined;
  readonly isRefused: boolean;
  /** Undefined if the asking node already knows where the logs end, or the shipper does not yet. */
  readonly logs: ShippedLogs | undefined;
}

/** Keeps a partition's log from compaction until the continuous backup has shipped it. */
export interface BackupHold {
  logHold: LogHold | undefined;
  /** The stored index after which the log is held. */
  index: LogIndex;
  /** Ascending: applied indexes, with the bytes that were applied up to each since the start. */
  readonly marks: { readonly index: LogIndex; readonly bytes: number }[];
}

export interface StampedSummary extends Summary {
  /** The stamp of the summary's last change. */
  readonly stamp: Stamp;
}

const firstStamp: Stamp = { term: 0, count: 0 };

/** The summary of a cluster which has never had a backup. */
export const noSummary: StampedSummary = {
  stamp: firstStamp,
  marks: [],
  storedStamp: firstStamp,
  needs: undefined,
};

/** This node's copy of the backup metadata (the "memory"). Immutable: a change replaces it. */
export interface Remembered {
  readonly summary: StampedSummary;
  /** By ascending stamp. */
  readonly cuts: readonly KeptCut[];
  /** Invariant: the map of every cut is among them. */
  readonly maps: readonly PartitionMap[];
}

/**
 * What this node has seen in the directory or bucket that its own option `to` names. Times are on
 * the monotonic clock.
 */
export interface Watch {
  /** Aborted when the node closes. */
  readonly closeController: AbortController;
  /** When the destination is checked next; infinite while a check is under way. */
  dueMs: number;
  /**
   * When the destination last had the cluster's last record, unless it was seen to differ since.
   */
  agreedMs: number | undefined;
  /** The mark of that record, unless a later check has failed. */
  seenMark: Mark | undefined;
  /** Why the last check has failed. */
  failure: string | undefined;
  isRefused: boolean;
}

/** The option `keep` of one member. */
export interface MemberKeep {
  readonly nodeId: NodeId;
  /** Undefined if it is ambiguous; 0 if the member lacks the option `backup`. */
  readonly keepMs: number | undefined;
  readonly timestamp: Timestamp;
}

/** The last time that a partition's state may have changed outside its log. */
export interface Repair {
  readonly partitionId: PartitionId;
  readonly timestamp: Timestamp;
}

/** What a node knows of all members (`member-survey.ts`). It has one fact for each subject. */
export interface Survey {
  readonly keeps: readonly MemberKeep[];
  readonly repairs: readonly Repair[];
}

export interface LoadedBackup {
  readonly settings: BackupSettings;
  readonly code: typeof code;
}

/** This node's state of the continuous backup. */
export interface Continuous extends LoadedBackup {
  /** Defined while this node leads partition 0. */
  shipper: Shipper | undefined;
  /**
   * Invariant: its cuts are later than its `storedStamp`, up to which all cuts are in a record or
   * were given up.
   */
  localState: Remembered;
  /**
   * What this node's disk has of `localState`, or is about to have. It may lack cuts, or still have
   * cuts that are in the backup by now.
   */
  persistedState: Remembered;
  survey: Survey;
  /** Since when this node has lacked the period of each of these members. Monotonic. */
  unknownKeepsSinceMs: ReadonlyMap<NodeId, number>;
  /** The partitions whose replicas differed when this node last looked. */
  readonly divergedIds: Set<PartitionId>;
  readonly watch: Watch;
  /** The peers that have told the shipper that their destination does not have the backup. */
  readonly destinationMismatches: Map<
    NodeId,
    { readonly reason: string; readonly reportedMs: number }
  >;
  /** When this node has started. Like `currentMs`, it is on the monotonic clock. */
  readonly startMs: number;
  /** The last answer of the shipper, unless the last call has failed. */
  progress: Progress | undefined;
  logs: ShippedLogs | undefined;
  /**
   * When the backup last had everything, according to a shipper; -Infinity if no shipper has said
   * so.
   */
  currentMs: number;
  newestCutMs: number | undefined;
  failure: string | undefined;
  /** The shipper's last answer about lost recovery points, and when to ask again. */
  loss: string | undefined;
  askLossAtMs: number;
  askAtMs: number;
  readonly logHolds: Map<Partition, BackupHold>;
  heldBytes: number;
}

export interface Backups {
  /** Undefined without the option `backup`. */
  continuousBackup: Continuous | undefined;
  /** A node makes one backup at a time. */
  isRunning: boolean;
  /** The logs of this node's replicas that lack their machine. They cannot change. */
  readonly ownStoppedLogs: Map<PartitionId, Promise<LogReport>>;
  /** The partitions that were last found to have no quorum, because nodes lack their machine. */
  readonly stoppedEnds: Map<PartitionId, StoppedEnd>;
}

/** The durable log of one replica, with the voters at its commit index. */
export interface LogReport extends VoterSets {
  readonly nodeId: NodeId;
  readonly replicaId: ReplicaId;
  /** Whether its node lacks the machine. */
  readonly isStopped: boolean;
  readonly currentTerm: Term;
  readonly commitIndex: LogIndex;
  /** The last entry of each term, from that of `commitIndex` on. */
  readonly termEnds: readonly LogPosition[];
  /** Whether a membership change follows `commitIndex`. */
  readonly isChanging: boolean;
}

/** The entry up to which a backup has a stopped partition, and the logs from which that follows. */
export interface StoppedEnd extends LogPosition {
  readonly partitionId: PartitionId;
  readonly reports: readonly LogReport[];
}

export function backupsOf(api: Api): Backups {
  return partOf(api, newBackups);
}

function newBackups(): Backups {
  return {
    continuousBackup: undefined,
    isRunning: false,
    ownStoppedLogs: new Map(),
    stoppedEnds: new Map(),
  };
}
