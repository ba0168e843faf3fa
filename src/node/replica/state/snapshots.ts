// The state that a partition keeps for snapshots, checkpoints and log retention.

import { LazySet } from '../../../base/lazy-collections.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { SnapshotWriter } from '../../../ports/snapshot-store.ts';
import type { NodeId, SnapshotIdentity } from '../../../ports/transport.ts';
import type { InstallSnapshot, LogIndex, ReplicaId, Snapshot, Term } from '../../../raft/types.ts';
import type {
  EarlierMembers,
  RecoveredStore,
  SnapshotDescriptor,
  Wait,
} from '../../shared/index.ts';

/** A backup that waits for a stored snapshot at `index` or later. */
export interface SnapshotWait {
  readonly wait: Wait<Snapshot>;
  readonly index: LogIndex;
}

/** The snapshots of one partition. */
export interface Snapshots {
  /** The newest stored snapshot; followers that need compacted entries get it. */
  latest: Snapshot | undefined;
  /** Names of this partition's complete snapshots in the store. */
  readonly names: LazySet<string>;
  /** Names of snapshots that are pinned while being sent or restored, one element per user. */
  readonly pinnedNames: string[];
  /** Settles when the snapshot in progress is stored or abandoned. */
  pendingSnapshot: Promise<void> | undefined;
  /**
   * As `pendingSnapshot`, if entries would wait for that snapshot but for its large session table.
   * The caller of `checkpoint` and the next checkpoint still wait for it.
   */
  pendingSessions: Promise<void> | undefined;
  /**
   * Set while the machine prepares a snapshot (`_prepareSnapshot`): why that snapshot is wanted.
   */
  preparingFor: 'peer' | 'checkpoint' | undefined;
  /** A checkpoint was applied while a snapshot was in progress: take another one afterwards. */
  isCheckpointDue: boolean;
  /** A snapshot that was only to spare a replay has failed, which is logged once. */
  hasOptionalFailed: boolean;
  /** The index of the log's base when such a snapshot was last given up for its size. */
  tooLargeAtBase: LogIndex | undefined;
  /**
   * Earliest time to take the next snapshot for a peer, on the monotonic clock; set after the disk
   * was full.
   */
  forPeerNotBeforeMs: number;
  wait: SnapshotWait | undefined;
  /** The transfer in progress to this replica. */
  receive: SnapshotReceive | undefined;
  /** Earliest time to receive the next snapshot, on the monotonic clock; set after a disk error. */
  receiveNotBeforeMs: number;
  /** Whether the last attempt to store a piece of a leader's snapshot has failed. */
  hasReceiveFailed: boolean;
  /** Name of the partly received or not yet installed snapshot in the store. */
  draftName: string | undefined;
  /** Resolves when no received snapshot is being written. Never rejects. */
  pendingReceive: Promise<void>;
  search: LogSearch | undefined;
  /** The base of the leader that has announced a snapshot at this index (`leaders-base.ts`). */
  leadersBase: { readonly snapshotIndex: LogIndex; readonly index: LogIndex } | undefined;
  /**
   * What the metadata says of the machine's own store (`metaKeys.ownStore`); may be empty.
   * @owner replica/machine-store
   */
  storeNote: string;
  /**
   * Defined if a recovery has lost entries that the machine's own store may have.
   * @owner replica/machine-store
   */
  recoveredStore: RecoveredStore | undefined;
  /** No state that the machine's own store had before its last restore has a higher index. */
  formerStoreIndex: LogIndex;
  /** If the log's base had no other voter at the start: the entry that adds one, if known. */
  otherVoterIndex: LogIndex;
  /**
   * Set until the last entry of the machine's own store is known to be committed: its index as the
   * store reports it, and in the stored log.
   * @owner replica/machine-store
   */
  storeAhead: { readonly index: LogIndex; readonly logIndex: LogIndex } | undefined;
}

/**
 * A leader's last search for a voter that has an entry which it lacks itself (`longer-logs.ts`).
 */
export interface LogSearch {
  readonly term: Term;
  /** The member that needs the entry. */
  readonly replicaId: ReplicaId;
  readonly fromIndex: LogIndex;
  isFinished: boolean;
  /** Whether this node has given the leadership away for that member, in any term. */
  hasHandedOver: boolean;
}

const resolved = Promise.resolve();

export function newSnapshots(latest: Snapshot | undefined): Snapshots {
  return {
    latest,
    names: new LazySet(),
    pinnedNames: [],
    pendingSnapshot: undefined,
    pendingSessions: undefined,
    preparingFor: undefined,
    isCheckpointDue: false,
    hasOptionalFailed: false,
    tooLargeAtBase: undefined,
    forPeerNotBeforeMs: 0,
    wait: undefined,
    receive: undefined,
    receiveNotBeforeMs: 0,
    hasReceiveFailed: false,
    draftName: undefined,
    pendingReceive: resolved,
    search: undefined,
    leadersBase: undefined,
    storeNote: '',
    recoveredStore: undefined,
    formerStoreIndex: 0,
    otherVoterIndex: 0,
    storeAhead: undefined,
  };
}

/** A snapshot that this replica is receiving. */
export interface SnapshotReceive {
  readonly name: string;
  readonly identity: SnapshotIdentity;
  readonly descriptor: SnapshotDescriptor;
  /** The leader that announced it last, with its announcement. */
  from: NodeId;
  message: InstallSnapshot;
  /** Undefined until the file is open. */
  writer: SnapshotWriter | undefined;
  /** Pieces (chunks) not yet written, in order. */
  queue: Uint8Array[];
  queuedBytes: number;
  /** Contiguous bytes received so far. */
  receivedBytes: number;
  /** What has been written lately (`snapshots/window.ts`). */
  recentBytes: number;
  /** The sender was told about a gap and has not filled it yet. */
  isGapReported: boolean;
  silentTicks: number;
  /** Ticks since the file was opened. */
  tickCount: number;
  /** Set while this replica asks `from` for the pieces (`resumed-transfer.ts`). */
  fetch: Fetch | undefined;
  /** The snapshot that the present leader offers instead (`rival-transfer.ts`). */
  rival: Rival | undefined;
  /** For how long a rival has been much quicker. */
  outrunTicks: number;
  /** How many transfers before this one were given up for a rival. */
  readonly changeCount: number;
  /** No more pieces are accepted. The file is closed after the current write. */
  isFinished: boolean;
  /** Wakes the writer when a piece arrives or the transfer ends. */
  wake: () => void;
}

/** Another snapshot, whose first pieces are timed and dropped. Ticks are those of the transfer. */
export interface Rival {
  readonly identity: SnapshotIdentity;
  /** When its pieces were asked for, and the `receivedBytes` of the transfer then. */
  readonly askedAtTick: number;
  readonly bytesBefore: number;
  /** Its bytes that have arrived, and how long they took. */
  arrivedBytes: number;
  takenTicks: number;
  /** No rival is timed again for so long after `askedAtTick`. */
  pauseTicks: number;
}

export interface Fetch {
  /** The pieces before this offset were requested. */
  askedBytes: number;
  /** The `tickCount` of the last request. */
  askedAtTick: number;
  /** After so many ticks without a piece, the requests are repeated. */
  waitTicks: number;
}

/** What was applied since the partition's last checkpoint. */
export interface CheckpointCounts {
  /** Index of the last checkpoint or installed snapshot; 0 if there is none. */
  index: LogIndex;
  /** Entries applied since then. */
  entries: number;
  /** Size of these entries, as `entryBytes` computes it. */
  bytes: number;
  /** The state machine is producing its state. */
  isTaking: boolean;
  /** This node has proposed a checkpoint whose outcome is not known yet. */
  isProposed: boolean;
  /** Earliest time of the next attempt, on the monotonic clock. */
  notBeforeMs: number;
  /** The last checkpoint that this replica has begun by itself. */
  lastAttemptWhileFull: AttemptWhileFull | undefined;
}

interface AttemptWhileFull {
  readonly index: LogIndex;
  readonly retryAtMs: number;
  /** The free space at that time. */
  readonly freeBytes: number;
  /** The size of the entries that it was to remove. */
  readonly logBytes: number;
}

export function newCheckpointCounts(baseIndex: LogIndex): CheckpointCounts {
  return {
    index: baseIndex,
    entries: 0,
    bytes: 0,
    isTaking: false,
    isProposed: false,
    notBeforeMs: 0,
    lastAttemptWhileFull: undefined,
  };
}

/** Keeps the log from `fromIndex` on. */
export interface Hold {
  readonly owner: string;
  /** The first entry to keep. */
  fromIndex: LogIndex;
}

/**
 * The owner of the continuous backup's retention hold on a log. That hold never ends by itself, so
 * it does not delay dropping a removed replica: the remaining members have the entries.
 */
export const continuousBackupOwner = 'continuous backup';

/** A log index, and the size of the entries applied up to it since the start. */
export interface Mark {
  readonly index: LogIndex;
  readonly bytes: number;
}

/** A follower that is catching up from the log. */
export interface CatchUp {
  readonly lastSeenTick: number;
  /**
   * The bytes of log that had gathered by the end of the follower's snapshot transfer; 0 without a
   * transfer.
   */
  readonly backlogBytes: number;
}

/** A peer that receives the snapshot at `index`. */
export interface Receiver {
  readonly index: LogIndex;
  readonly lastSeenTick: number;
  /** Pinned, if this node has sent a part of it, until the peer has all of it. */
  snapshot: Snapshot | undefined;
}

/** How much of the log is kept, and why. */
export interface Retention {
  readonly holds: LazySet<Hold>;
  /** Size of the entries applied since the start, as `entryBytes` computes it. */
  appliedBytes: number;
  /** Of the newest entry that was applied since the start (`dropped-entries.ts`). */
  appliedTimestamp: Timestamp;
  /** Not below that of any dropped entry, except those that a named log has marks for. */
  droppedTimestamp: Timestamp;
  /** The entry with which a split on this node has begun the log since the start, or 0. */
  splitIndex: LogIndex;
  /** Ascending (`marks.ts`). The bytes of entries from before the start count as negative. */
  readonly byteMarks: Mark[];
  /** Ascending: the checkpoints since the start, from the last one that is compacted. */
  readonly checkpointMarks: Mark[];
  /** The followers for which this leader keeps its log (`catch-up.ts`). */
  catchUps: ReadonlyMap<ReplicaId, CatchUp> | undefined;
  /** The peers that receive a snapshot, from any node (`receivers.ts`). */
  receivers: Map<NodeId, Receiver> | undefined;
  /** Checkpoints and the options allow compaction up to this index, inclusive. */
  trailingIndex: LogIndex;
  /**
   * The actual limit of compaction. It is below `trailingIndex` if the entries between are cheaper
   * to send than a snapshot (`cheaper-log.ts`). Holds may keep more. Invariant: allowedIndex <=
   * trailingIndex
   */
  allowedIndex: LogIndex;
  /** About the size of the entries between these two indexes. */
  cheaperBytes: number;
  /** The size of a service's own store at the last checkpoint or the start. */
  storeBytes: number | undefined;
  /** The part of `storeBytes` that a split would divide. */
  rowBytes: number | undefined;
  /** The `sinceIndex` of the key range at which `rowBytes` was measured. */
  measuredRangeIndex: LogIndex;
  /** The reason why the last checkpoint did not allow more. */
  limitedBy: 'trailingEntries' | 'slowestReplica' | 'savedIndex' | undefined;
  /**
   * The checkpoints up to this index may have been applied with `savedIndex`, which is gone now.
   */
  limitedThroughIndex: LogIndex;
  /**
   * Without a state machine: the members before each change among the kept entries
   * (`earlier-members.ts`). The list has every change after `membersKnownIndex`.
   */
  earlierMembers: readonly EarlierMembers[];
  membersKnownIndex: LogIndex;
  /** The search for a change before that index (`log-start.ts`). */
  membersSearch: 'running' | 'done' | undefined;
}

const noChanges: readonly EarlierMembers[] = [];

export function newRetention(
  compactedIndex: LogIndex,
  baseIndex: LogIndex,
  baseClock: Timestamp,
): Retention {
  return {
    holds: new LazySet(),
    appliedBytes: 0,
    appliedTimestamp: 0,
    droppedTimestamp: baseClock,
    splitIndex: 0,
    byteMarks: [{ index: compactedIndex, bytes: 0 }],
    checkpointMarks: [],
    catchUps: undefined,
    receivers: undefined,
    trailingIndex: compactedIndex,
    allowedIndex: compactedIndex,
    cheaperBytes: 0,
    storeBytes: undefined,
    rowBytes: undefined,
    measuredRangeIndex: 0,
    limitedBy: undefined,
    limitedThroughIndex: 0,
    earlierMembers: noChanges,
    membersKnownIndex: baseIndex,
    membersSearch: undefined,
  };
}
