// A trial is a long fault of one node, during which other faults are held back while the cluster
// goes on changing. Only then is it known who is healthy, so that progress can be judged before the
// fault ends.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId, WalBatch } from '../../../ports/wal.ts';
import type { FaultKind } from '../plan/fault-kinds.ts';

export interface Trial {
  /** The planned faults that still happen. */
  readonly companions: readonly FaultKind[];
  /** Bytes by which the snapshots of some partitions are larger. */
  readonly paddings: Map<PartitionId, number>;
  /** Milliseconds by which the disks of some nodes delay a write; infinite: until the cure. */
  readonly delays: Map<NodeId, (batch: WalBatch) => number>;
  /** Resolves at the cure. */
  readonly cured: Promise<void>;
  /** Functions that undo the fault at the cure. */
  readonly remedies: (() => void)[];
  /** The run goes on beyond its duration, until the trial has come to a verdict. */
  isUnjudged: boolean;
  /** Ends the trial and its fault. Idempotent. */
  cure(): void;
}

/** What a model knows of a trial. */
export type TrialView = SicknessView | CatchUpView;

export interface SicknessView {
  readonly kind: 'sickNode';
  readonly nodeId: NodeId;
  readonly isOn: boolean;
  /** Makes the node sick. */
  strike(): void;
  /** Whether this node has run as a member, with healthy quorums everywhere, since `sinceMs`. */
  isSoundSince(nodeId: NodeId, sinceMs: number): boolean;
}

export interface CatchUpView {
  readonly kind: 'catchUp';
  readonly isOn: boolean;
  /** The partition that needs steady writes, and the node that leads it. */
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  /** The size of each write, and the time between two. */
  readonly entryBytes: number;
  readonly gapMs: number;
}
