// What an application sees of a replica's log: its length, the reason for it, and holds.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';

/** The reason why a replica's log is not shorter. */
export type LogKeeper =
  /** The hold on this node that has the lowest index. */
  | { readonly reason: 'hold'; readonly owner: string; readonly fromIndex: LogIndex }
  /** There is no state machine, and a member lacks entries. Only the leader knows its id. */
  | { readonly reason: 'slowestReplica'; readonly nodeId: NodeId | undefined }
  /** This follower is catching up from the log. */
  | { readonly reason: 'catchUp'; readonly nodeId: NodeId | undefined }
  /**
   * `noSnapshot`: the state machine has no `snapshot()`, so a restart needs the whole log.
   * `noCheckpoint`: there has been no checkpoint yet. `snapshotTransfer`: a replica that is
   * receiving a snapshot will need the entries after it. `trailingEntries`: the option of this name
   * keeps them. `nextCheckpoint`: the next checkpoint will compact the log. `restoreListener`: an
   * automatic checkpoint would be due, but there is no state machine, and this node listens for
   * `entryRestored`. `retention`: it is a named log, and keeps what its limits say.
   */
  | {
      readonly reason:
        | 'noSnapshot'
        | 'noCheckpoint'
        | 'snapshotTransfer'
        | 'trailingEntries'
        | 'nextCheckpoint'
        | 'restoreListener'
        | 'retention';
    };

/** The length of a replica's log, and the reason for it. */
export interface LogStatus {
  /** Number of stored entries, that is, those above `compactedIndex`. */
  readonly entries: number;
  /** The lowest index from which a feed can read this replica. */
  readonly firstIndex: LogIndex;
  /** For a named log: the size of the data of its applied entries, as `keep.bytes` counts it. */
  readonly bytes?: number;
  /** Index of the last checkpoint or installed snapshot on this node; 0 if there is none. */
  readonly checkpointIndex: LogIndex;
  /** Applied since the checkpoint. Above the options' limits, the leader makes a new one. */
  readonly entriesSinceCheckpoint: number;
  readonly bytesSinceCheckpoint: number;
  readonly holds: readonly { readonly owner: string; readonly fromIndex: LogIndex }[];
  readonly keptBy: LogKeeper;
}

/** Protects the log of one replica from compaction until `release()` or the end of the process. */
export interface LogHold extends Disposable {
  readonly partitionId: PartitionId;
  readonly owner: string;
  /** The first protected entry. */
  readonly fromIndex: LogIndex;
  /**
   * Moves the hold to another entry, usually a later one after the owner has processed some.
   *
   * @throws INVALID_ARGUMENT the entry is compacted, or the hold has ended; nothing changes
   */
  moveTo(fromIndex: LogIndex): void;
  /** Ends the hold, and compacts at once what the last checkpoint allows. Idempotent. */
  release(): void;
}
