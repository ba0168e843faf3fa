// The answer of `GET /v1/upgrade`, as the commands read it.

import type {
  FeatureObstacle,
  FeatureStatus,
  NodeRelease,
  RestartVerdict,
  WayBack,
} from '../../../index.ts';

export interface NodeJson extends Omit<NodeRelease, 'nodeId' | 'restart'> {
  readonly node: string;
  readonly restart: Omit<RestartVerdict, 'partitionIds'> & {
    readonly partitions: readonly number[];
  };
}

export interface FeatureJson extends Omit<FeatureStatus, 'heldBackBy'> {
  readonly heldBackBy: readonly {
    readonly node: string;
    readonly reason: FeatureObstacle['reason'];
  }[];
}

export interface UpgradeJson {
  readonly nodes: readonly NodeJson[];
  readonly features: readonly FeatureJson[];
  readonly wayBack: WayBack;
}
