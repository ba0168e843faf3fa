// The public types for placing replicas and balancing the nodes.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { WaitOptions } from './calls.ts';

/** Where the replicas of a partition should be. */
export interface PlacementOptions {
  /** The number of voters, 1 … 1_024, or 0 for all nodes. Default: the cluster's factor. */
  readonly replicationFactor?: number;
  /** Only nodes that have all of these labels get a replica. Default: none. */
  readonly labels?: readonly string[];
}

/** The settings of the whole cluster. An omitted setting keeps its value. */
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

/** How many replicas, leaderships and writes one node has, as the balancer sees it. */
export interface NodeLoad {
  readonly nodeId: NodeId;
  readonly zone: string | undefined;
  readonly labels: readonly string[];
  readonly state: 'healthy' | 'slow' | 'unreachable' | 'joining' | 'leaving';
  readonly replicas: number;
  readonly leaders: number;
  /** The load of the partitions that the node leads. */
  readonly writesPerSecond: number;
  readonly bytesPerSecond: number;
}

/**
 * The result of `explainBalance`: the load of each node, and what the balancer has done and will do
 * about it.
 */
export interface BalanceReport {
  /** `off` if never switched on. `moving` includes waiting for a leader, join, split or merge. */
  readonly state: 'off' | 'paused' | 'moving' | 'balanced';
  /** 0 means that every node has a replica of every partition. */
  readonly replicationFactor: number;
  readonly nodes: readonly NodeLoad[];
  /** The last steps of the present leader of partition 0, oldest first. */
  readonly recent: readonly BalanceStep[];
  /** The next steps as far as they are known; when off or paused, the steps it would make. */
  readonly next: readonly BalanceStep[];
  /** What the balancer cannot put right, and why. */
  readonly problems: readonly string[];
}

/** Any node accepts these calls. They throw the same errors as changes of the partition map. */
export interface BalanceMethods {
  /**
   * Replaces the placement of one partition. Resolves when the placement is committed; the balancer
   * then moves the replicas. With `plan`, the placement is only checked.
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
