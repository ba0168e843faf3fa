// The public types of `upgradeStatus`.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { WaitOptions } from './calls.ts';

/** What earlier releases lack. */
export type FeatureName =
  | 'roster'
  | 'map'
  | 'sleep'
  | 'sessions'
  | 'leases'
  | 'feeds'
  | 'reports'
  | 'loans'
  | 'fingerprints'
  | 'gaps';

/** A member that is in the way of a feature. */
export interface FeatureObstacle {
  readonly nodeId: NodeId;
  /** Its release lacks the feature; its release is unknown; or it has the option `holdGeneration`. */
  readonly reason: 'earlierRelease' | 'unheard' | 'hold';
}

/** Whether the cluster can use a feature. */
export interface FeatureStatus {
  readonly name: FeatureName;
  readonly title: string;
  /** The first generation of releases that has it. */
  readonly generation: number;
  /** After its first use, earlier generations can no longer run in the cluster. */
  readonly endsWayBack: boolean;
  /** Only a feature that ends the way back is ever `inUse`. */
  readonly state: 'available' | 'inUse' | 'heldBack';
  readonly heldBackBy: readonly FeatureObstacle[];
}

/** Whether a node may be stopped now. It holds for one node at a time. */
export interface RestartVerdict {
  /** Each partition in which it votes keeps a majority of voters that have caught up. */
  readonly isSafe: boolean;
  /** Why not, and what to do. */
  readonly reason: string | undefined;
  /** The first 16 partitions that are at risk. */
  readonly partitionIds: readonly PartitionId[];
  /** Nodes of earlier releases that the verdict counts on. They are connected, but cannot say whether they have caught up. */
  readonly unverified: readonly NodeId[];
}

/** What a member runs. */
export interface NodeRelease {
  readonly nodeId: NodeId;
  /** It is connected and takes part; and it has answered, if its release can. */
  readonly isUp: boolean;
  /** Of the package. Undefined before generation 5, and without an answer. */
  readonly version: string | undefined;
  /** As last heard. Undefined if the asked node has not heard it since its own start. */
  readonly generation: number | undefined;
  /** Its option, if that is below its generation. */
  readonly holdGeneration: number | undefined;
  readonly restart: RestartVerdict;
}

/** How far back the nodes can be downgraded. */
export interface WayBack {
  /** The earliest generation that can run in the cluster. */
  readonly generation: number;
  /** The features whose use has ruled out earlier ones. */
  readonly endedBy: readonly FeatureName[];
  /** False if some partition has no reporting replica that has caught up, and may have used a later feature. */
  readonly isCertain: boolean;
  /** Nodes that are in the middle of a split or merge. Earlier releases may be unable to open their directories until it ends. */
  readonly waitsFor: readonly NodeId[];
}

/** The result of `upgradeStatus`. */
export interface UpgradeStatus {
  readonly nodes: readonly NodeRelease[];
  readonly features: readonly FeatureStatus[];
  readonly wayBack: WayBack;
}

export interface UpgradeMethods {
  /**
   * Asks all members for their releases and replicas. It changes nothing and needs no quorum; a node that has not answered
   * within half of `timeoutMs` counts as down.
   *
   * @throws NODE_CLOSED, ABORTED, INVALID_ARGUMENT, and why this node is refused or has failed
   */
  upgradeStatus(options?: WaitOptions): Promise<UpgradeStatus>;
}
