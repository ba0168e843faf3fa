// In a simulation, a trial is a long fault of one node, during which other faults are suppressed
// while the cluster keeps changing. Only then is it known who is healthy, so that progress can be
// judged before the fault ends.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId, WalBatch } from '../../../ports/wal.ts';
import type { FaultKind } from '../plan/fault-kinds.ts';

export interface Trial {
  /** The planned faults that still happen. */
  readonly concurrentFaults: readonly FaultKind[];
  /** Bytes by which the snapshots of some partitions are larger. */
  readonly paddings: Map<PartitionId, number>;
  /** Milliseconds by which the disks of some nodes delay a write; infinite: until `heal`. */
  readonly delays: Map<NodeId, (batch: WalBatch) => number>;
  /** Resolves when `heal` ends the fault. */
  readonly whenHealed: Promise<void>;
  /** `heal` calls them to undo the fault. */
  readonly undoCallbacks: (() => void)[];
  /** While true, the run continues beyond its duration, until the trial has come to a verdict. */
  isVerdictPending: boolean;
  /** Ends the trial and its fault. Idempotent. */
  heal(): void;
}

/** What a test model (a workload with checks of its own) knows of a trial. */
export type TrialView = SicknessView | CatchUpView;

export interface SicknessView {
  readonly kind: 'sickNode';
  readonly nodeId: NodeId;
  readonly isActive: boolean;
  /** Starts the fault: the node can no longer store or apply entries in time. */
  inject(): void;
  /** Whether this node has run as a member, with healthy quorums everywhere, since `sinceMs`. */
  isHealthySince(nodeId: NodeId, sinceMs: number): boolean;
}

export interface CatchUpView {
  readonly kind: 'catchUp';
  readonly isActive: boolean;
  /** The partition that needs steady writes, and the node that leads it. */
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  /** The size of each write, and the time between two. */
  readonly entryBytes: number;
  readonly gapMs: number;
}
