// The state that a partition keeps about its range of keys, which splits and merges change. In
// both, the source partition gives a range, and the target takes it.

import type { StrandedRows } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { AppendEntries, LogIndex, Term } from '../../../raft/types.ts';
import type { RangeState } from '../../shared/index.ts';

export const firstRangeState: RangeState = { version: 0, sealedFor: undefined, isEmptied: false };

/** A replica's key range, and its part in a running split or merge. */
export interface KeyRangeState {
  /** The version of the range as applied, and whether it is frozen for a merge or emptied. */
  applied: RangeState;
  /** The most recent count of stranded rows that has ended, and the one that is under way. */
  stranded?: StrandedCount;
  pendingCount?: Promise<void> | undefined;
  /** The log index from which `applied` is known to be valid. */
  sinceIndex: LogIndex;
  /** The state machine is giving or taking a range, and must not be read. */
  isChanging: boolean;
  /** Settles when the target of a merge has read this replica's state machine. Never rejects. */
  mergeCopy: Promise<unknown> | undefined;
  /**
   * As the leader of `fenceTerm`, this replica appends no write until it has applied `fenceIndex`.
   * Up to there, its log may hold a split or merge, which would change the keys that it owns.
   */
  fenceTerm: Term;
  fenceIndex: LogIndex;
  /**
   * The last append that this replica could not take yet, for example because it still lacks the
   * source's state (`ranges/message-filter.ts`). With it are the end of the log at that time, and
   * the tick since which the replica has waited there.
   */
  deferredAppend:
    | {
        readonly from: NodeId;
        readonly message: AppendEntries;
        readonly lastIndex: LogIndex;
        readonly sinceTick: number;
      }
    | undefined;
  /** Earliest tick at which the replica asks its leader for a snapshot again. */
  askAtTick: number;
}

export function newKeyRangeState(applied: RangeState, sinceIndex: LogIndex): KeyRangeState {
  return {
    applied,
    sinceIndex,
    isChanging: false,
    mergeCopy: undefined,
    fenceTerm: 0,
    fenceIndex: 0,
    deferredAppend: undefined,
    askAtTick: 0,
  };
}

/** Notes the range that the replica's state has from `sinceIndex` on. */
export function noteRange(ranging: KeyRangeState, applied: RangeState, sinceIndex: LogIndex): void {
  ranging.applied = applied;
  ranging.sinceIndex = sinceIndex;
}

/** What a node keeps for the splits and merges of all its partitions. */
export interface NodeRanges<Partition> {
  /** Set while the stranded rows of all replicas are being counted (`stranded-count.ts`). */
  strandedReview?: Promise<void> | undefined;
  /** New partitions in which this node campaigns without waiting, and until which tick. */
  readonly immediateCampaigns: Map<Partition, number>;
  /** Partitions that have left the map, until their data is gone. */
  readonly retiredPartitions: Set<Partition>;
  /**
   * For each target of a split that has yet to store its own snapshot, the source whose log stands
   * in for it (`ranges/in-memory.ts`).
   */
  readonly splitSources: Map<Partition, Partition>;
  /** The hash spaces of the partitions that the map does not list (`ranges/spaces.ts`). */
  hashSpaces: Map<PartitionId, number>;
  /** The tick at which splits and merges that were made in memory are stored as snapshots. */
  storeAtTick: number | undefined;
  /**
   * While the node starts: restores a partition at once, outside the usual order, because a merge
   * needs its state.
   * @owner replica/loop
   */
  restoreNow: ((partition: Partition) => Promise<void>) | undefined;
}

export function newNodeRanges<Partition>(
  hashSpaces: Map<PartitionId, number>,
): NodeRanges<Partition> {
  return {
    hashSpaces,
    immediateCampaigns: new Map(),
    retiredPartitions: new Set(),
    splitSources: new Map(),
    storeAtTick: undefined,
    restoreNow: undefined,
  };
}

/**
 * Resets the range of a split's target after an administrator has skipped the split. After a
 * restart, that target has no state, and must not be read.
 */
export function closeForReads({ keyRange }: { readonly keyRange: KeyRangeState }): void {
  noteRange(keyRange, firstRangeState, keyRange.sinceIndex);
}

/** The rows of a replica whose keys belong to other partitions. */
export interface StrandedCount {
  /** Empty if there are none. */
  readonly tables: readonly StrandedRows[];
  /** The versions of the service and of the range, and the last applied entry, at its beginning. */
  readonly version: number;
  readonly rangeVersion: number;
  readonly index: LogIndex;
  readonly beganMs: number;
  readonly durationMs: number;
}
