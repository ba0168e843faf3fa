// The public types of comparing and rebuilding replicas. All of them are plain JSON.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { WaitOptions } from './calls.ts';

export interface ComparisonMethods {
  /**
   * Compares the states of all replicas at one index, in one partition or in all. Any node accepts
   * the call, which writes nothing. While the replicas of a partition compute their digests, they
   * apply no entries. `timeoutMs` applies to each partition, and defaults to 120_000.
   *
   * @throws UNKNOWN_PARTITION, INVALID_ARGUMENT, ABORTED, NODE_CLOSED
   */
  verify(partitionId?: PartitionId, options?: WaitOptions): Promise<Verification>;
  /**
   * Replaces the state of one replica by the state of another, then compares all replicas. Data
   * that only the replaced state had is lost. The replica keeps its log and its vote. Any node
   * accepts the call. `timeoutMs` defaults to 600_000.
   *
   * @throws INVALID_ARGUMENT, UNKNOWN_NODE, UNKNOWN_PARTITION, NO_REPLICA, NOT_OFFERED nothing was
   *   changed
   * @throws PARTITION_BUSY, PARTITION_MOVED, PEER_UNAVAILABLE, DISK_FULL, ABORTED call again
   */
  rebuild(partitionId: PartitionId, options: RebuildOptions): Promise<Comparison>;
}

/** Which replica `rebuild` replaces, and with whose state. */
export interface RebuildOptions extends WaitOptions {
  /** The node whose replica is overwritten. */
  readonly nodeId: NodeId;
  /** The node whose replica is trusted. */
  readonly from: NodeId;
}

/**
 * `equal`: all replicas have the same state. `different`: at least two differ. `incomplete`: no
 * difference was found, but not every replica was compared. `notOffered`: the state machine has no
 * `stateDigest`.
 */
export type ComparisonOutcome = 'equal' | 'different' | 'incomplete' | 'notOffered';

/** The result of `verify`: one comparison for each partition, and the worst of their outcomes. */
export interface Verification {
  /** The first of `different`, `incomplete`, `equal` and `notOffered` that a partition has. */
  readonly outcome: ComparisonOutcome;
  readonly partitions: readonly Comparison[];
}

/** What the replicas of one partition hold at one index. */
export interface Verdict {
  readonly partitionId: PartitionId;
  /** 0 if no comparison took place. */
  readonly index: LogIndex;
  /** The compared nodes, in groups with equal states. The largest group comes first. */
  readonly groups: readonly (readonly NodeId[])[];
  /** If states differ: the last index at which they were found equal since their nodes started. */
  readonly agreedIndex: LogIndex | undefined;
  /** If typed states differ: where the first two groups first differ, like `$.orders[3].id`. */
  readonly path: string | undefined;
}

/** Whether the replicas of one partition have the same state, after `verify` or `rebuild`. */
export interface Comparison extends Verdict {
  readonly outcome: ComparisonOutcome;
  /** The replicas that were not compared, and why. `nodeId` is undefined if no leader answered. */
  readonly skipped: readonly { readonly nodeId: NodeId | undefined; readonly reason: string }[];
}
