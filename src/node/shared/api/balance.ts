// The public types for placing replicas and balancing the nodes.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { WaitOptions } from './calls.ts';

/** Where the replicas of a partition should be. */
export interface PlacementOptions {
  /** Its number of voters, 1 … 1_024, or 0 for all nodes. Default: that of the cluster. */
  readonly replicationFactor?: number;
  /** Only nodes with all of these labels hold it. Default: none. */
  readonly labels?: readonly string[];
}

/** The settings of the whole cluster. What is omitted stays as it is. */
export interface BalanceSettings {
  /** Voters of each partition, 1 … 1_024, or 0 for all nodes. */
  readonly replicationFactor?: number;
  readonly paused?: boolean;
}

/** One move of the balancer. */
export interface BalanceStep {
  readonly kind: 'leader' | 'replica';
  readonly partitionId: PartitionId;
  /** Undefined when a replica is only added. */
  readonly from: NodeId | undefined;
  /** Undefined when a replica is only removed. */
  readonly to: NodeId | undefined;
  readonly reason: string;
}

export interface NodeLoad {
  readonly nodeId: NodeId;
  readonly zone: string | undefined;
  readonly labels: readonly string[];
  readonly state: 'healthy' | 'slow' | 'unreachable' | 'joining' | 'leaving';
  readonly replicas: number;
  readonly leaders: number;
  /** Of the partitions that it leads. */
  readonly writesPerSecond: number;
  readonly bytesPerSecond: number;
}

export interface BalanceReport {
  /** `off`: it was never switched on. `moving`: also while it waits for a leader, a join, a split or a merge. */
  readonly state: 'off' | 'paused' | 'moving' | 'balanced';
  /** 0: all nodes. */
  readonly replicationFactor: number;
  readonly nodes: readonly NodeLoad[];
  /** The last steps of the present leader of partition 0, oldest first. */
  readonly recent: readonly BalanceStep[];
  /** The next steps, as far as they are known now; when it is off or paused, those that it would make. */
  readonly next: readonly BalanceStep[];
  /** What it cannot put right, and why. */
  readonly problems: readonly string[];
}

/** Any node takes these calls. They throw what changes of the partition map throw. */
export interface BalanceMethods {
  /**
   * Replaces the placement of one partition. Resolves when that is committed; the balancer then moves the replicas. With
   * `plan`, it is only checked.
   *
   * @throws PARTITION_REFUSED too few nodes have the labels
   */
  setPlacement(
    partitionId: PartitionId,
    placement: PlacementOptions,
    options?: WaitOptions & { readonly plan?: boolean },
  ): Promise<void>;
  /** Changes the settings of the cluster. Resolves when they are committed. */
  setBalance(settings: BalanceSettings, options?: WaitOptions): Promise<void>;
  /** What the balancer sees, does, and why. */
  explainBalance(options?: WaitOptions): Promise<BalanceReport>;
}
