// The answers of the routes under `/v1/upgrade`, as the commands read them.

import type {
  FeatureObstacle,
  FeatureStatus,
  NodeRelease,
  RestartVerdict,
  WayBack,
} from '../../../node/shared/api/upgrade.ts';
import type {
  MachineVersions,
  MigrationProgress,
  RunningMigration,
  VersionObstacle,
} from '../../../node/shared/api/versions.ts';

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

export interface MachineJson
  extends Pick<
    MachineVersions,
    'machine' | 'builds' | 'neededVersion' | 'backupNeededVersion' | 'isBuiltIn'
  > {
  readonly nodes: readonly WithNodeField<MachineVersions['nodes'][number]>[];
  readonly versions: readonly {
    readonly version: number;
    readonly partitions: readonly number[];
  }[];
  readonly heldBackBy: readonly WithNodeField<VersionObstacle>[];
  readonly progress?:
    | (Omit<NonNullable<MachineVersions['progress']>, 'running'> & {
        readonly running: readonly RunningJson[];
      })
    | undefined;
}

export type RunningJson = WithNodeField<Omit<RunningMigration, 'partitionId'>> & {
  readonly partition: number;
};

type WithNodeField<Value> = Omit<Value, 'nodeId'> & { readonly node: string };

export interface UpgradeJson {
  readonly nodes: readonly NodeJson[];
  readonly features: readonly FeatureJson[];
  readonly wayBack: WayBack;
  readonly machines?: readonly MachineJson[] | undefined;
}

export interface CancelledTimersJson {
  readonly service: string;
  readonly command: string;
  /** The switch to this build cancels the timers. */
  readonly build: string;
}

export type MigrationJson = MigrationProgress;
