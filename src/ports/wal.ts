// The durable log store of a node, shared by all its partitions. Engines implement `Wal`, and
// `testing/contracts/wal/contract.ts` tests them. The node's main loop calls `write`, one call at a
// time.

import type { KommanderError } from '../base/errors.ts';
import type { ConfState, Entry, HardState, LogIndex, Term, TermRun } from '../raft/types.ts';
import type { SnapshotStore } from './snapshot-store.ts';

/** 0 is the system partition. An integer, 0 … 2^31 - 1. */
export type PartitionId = number;

/**
 * Where a partition's log begins. `data` refers to the state at `index`, which replaces all earlier
 * entries.
 */
export interface LogBase {
  /** Inclusive; 0 when the log begins at index 1. */
  readonly index: LogIndex;
  readonly term: Term;
  readonly confState: ConfState;
  /**
   * A few hundred bytes that say where the state at `index` is: in a snapshot of `Wal.snapshots`,
   * or in the state machine's own store. Undefined when there is none, as in a new group or a
   * partition without a state machine.
   */
  readonly data: Uint8Array | undefined;
}

/** What the store holds of one partition. */
export interface StoredPartition {
  readonly partitionId: PartitionId;
  readonly hardState: HardState;
  readonly base: LogBase;
  /**
   * Entries up to here were removed; `base.index >= compactedIndex`. Entries in between are kept
   * for slow followers.
   */
  readonly compactedIndex: LogIndex;
  /** Term of the entry at `compactedIndex`. */
  readonly compactedTerm: Term;
  /** Last stored entry; equals `compactedIndex` when there is none. */
  readonly lastIndex: LogIndex;
  /** Terms of `compactedIndex + 1 … lastIndex`, ascending. Empty when no entry is stored. */
  readonly termRuns: readonly TermRun[];
}

/** One partition's part of a batch. The parts are carried out in order. */
export interface PartitionWrite {
  readonly partitionId: PartitionId;
  readonly hardState: HardState | undefined;
  /**
   * Replaces the base. When its index is beyond the stored log, or `resetLog` says so, the stored
   * entries are removed and the log begins after the base.
   */
  readonly base: LogBase | undefined;
  /**
   * The base came from the leader (`installSnapshot`): remove all stored entries, which may
   * conflict with it.
   */
  readonly resetLog: boolean;
  /**
   * Contiguous. They replace all stored entries from the first one's index on. That index is at
   * most one above the last stored one.
   */
  readonly entries: readonly Entry[];
  /** Removes stored entries up to here, inclusive. At most the base's index. */
  readonly compactThroughIndex: LogIndex | undefined;
}

/** A write that changes only what `content` names. */
export function partitionWrite(
  partitionId: PartitionId,
  content: Partial<PartitionWrite>,
): PartitionWrite {
  return {
    hardState: undefined,
    base: undefined,
    resetLog: false,
    entries: [],
    compactThroughIndex: undefined,
    ...content,
    partitionId,
  };
}

/** All that one call of `Wal.write` stores, for any number of partitions. */
export interface WalBatch {
  readonly writes: readonly PartitionWrite[];
  /**
   * Metadata of the node by key, opaque to the store (bootstrap record, incarnation, clock).
   * `undefined` removes a value.
   */
  readonly meta: ReadonlyMap<string, Uint8Array | undefined>;
  /** Whether the batch must survive a power loss once `write` has resolved. */
  readonly sync: boolean;
  /**
   * For the stores of the library alone: nothing else waits for the event loop, so the write may
   * block it at once.
   */
  readonly _isUrgent?: boolean;
}

/** What a store holds when it is opened, without the data of its entries. */
export interface WalContents {
  readonly partitions: readonly StoredPartition[];
  readonly meta: ReadonlyMap<string, Uint8Array>;
}

/** What a log store has counted since it was opened. */
export interface WalStats {
  readonly writeCount: number;
  readonly syncCount: number;
  readonly entryCount: number;
  readonly bytesWritten: number;
}

/** The statistics of a store that was just opened. */
export const noWalStats: WalStats = {
  writeCount: 0,
  syncCount: 0,
  entryCount: 0,
  bytesWritten: 0,
};

/** The statistics after a batch of `byteLength` bytes. */
export function statsAfter(
  stats: WalStats,
  { writes, sync }: WalBatch,
  byteLength: number,
): WalStats {
  let entryCount = 0;
  for (const { entries } of writes) entryCount += entries.length;
  return {
    writeCount: stats.writeCount + 1,
    syncCount: stats.syncCount + (sync ? 1 : 0),
    entryCount: stats.entryCount + entryCount,
    bytesWritten: stats.bytesWritten + byteLength,
  };
}

/** The disk of a store. */
export interface DiskSpace {
  /** What this process may still write. */
  readonly freeBytes: number;
  readonly totalBytes: number;
}

/** Where the readable part of a log ends. */
export interface UnreadableEnd {
  readonly file: string;
  readonly offset: number;
}

/** Events that a store reports. */
export interface WalEvents {
  /**
   * The store found a damaged record of a partition during background work. `error` is WAL_CORRUPT
   * with the location. The store continues, and leaves the record where it is.
   */
  damaged(partitionId: PartitionId, error: KommanderError): void;
  /**
   * `open` has dropped unreadable bytes at the end of the log, which nothing proves to have been
   * synced.
   */
  cut?(end: UnreadableEnd): void;
}

/**
 * The log store of a node (write-ahead log), which all its partitions share. The node has at most
 * one `write` under way. `walContract` tests an implementation.
 */
export interface Wal {
  /** Whether written data survives the end of the process. */
  readonly durable: boolean;
  /** The snapshots that bases refer to. Usable while the store is open. */
  readonly snapshots: SnapshotStore;
  /**
   * Opens the store and returns what it holds.
   *
   * @throws WAL_LOCKED  another process has it open
   * @throws WAL_CORRUPT a record in the middle is damaged
   * @throws WAL_VERSION written by another engine or a newer version
   * @throws DISK_FULL   there is no space to open it; nothing is lost
   */
  open(events?: WalEvents): Promise<WalContents>;
  /**
   * Stores a batch atomically, for all its partitions. The buffers of its entries never change
   * afterwards; those of `meta` may be reused once the promise has resolved. One call at a time.
   *
   * @throws DISK_FULL nothing was written, and the store still works: the same batch may be written
   *   again
   * @throws WAL_FAILED the outcome is unknown; the store rejects all further calls
   * @throws NODE_CLOSED the store is not open
   * @throws AssertionError the batch breaks a rule of this port; nothing was changed
   */
  write(batch: WalBatch): Promise<void>;
  /**
   * Reads entries `fromIndex … endIndex - 1`, at least one and then as many as fit in `bytesMax` of
   * payload. The range is stored (the caller knows `compactedIndex` and `lastIndex`).
   *
   * Reads the state of the store at the time of the call, even while a batch is being written.
   *
   * @throws WAL_CORRUPT a record is damaged or missing
   * @throws INVALID_ARGUMENT the range is empty, or some of it is not stored or no longer stored
   * @throws NODE_CLOSED the store is not open
   */
  read(range: ReadRange): Promise<readonly Entry[]>;
  stats(): WalStats;
  /** For `explain` and metrics. Absent or undefined: the store has no disk, or cannot tell. */
  space?(): DiskSpace | undefined;
  /**
   * For `explain`: for how long writes have blocked the event loop since `open`. Absent if writes
   * never block.
   */
  blockedMs?(): number;
  /** For the stores of the library alone: compacting fewer bytes than these may free no space. */
  readonly _freedUnitBytes?: number;
  /**
   * For the stores of the library alone: the cluster has named logs, which keep their entries for
   * long. From now on the store may write the format that it has for them. Idempotent, and allowed
   * before `open`.
   */
  _allowLastingLogs?(): void;
  /** Completes pending writes first. Idempotent. */
  close(): Promise<void>;
}

/** The entries that `Wal.read` is asked for. */
export interface ReadRange {
  readonly partitionId: PartitionId;
  /** Inclusive. */
  readonly fromIndex: LogIndex;
  /** Exclusive. */
  readonly endIndex: LogIndex;
  readonly bytesMax: number;
}
