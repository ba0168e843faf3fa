// The public types that describe the versions of machines.
//
// A switch is the log entry at which the replicas of a partition migrate to a later version. Each
// replica first makes a dry run (`trial`). A build is the frozen, bundled code of a service.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';

/** A member that keeps a partition in its version. */
export interface VersionObstacle {
  readonly nodeId: NodeId;
  /**
   * - `olderCode`: the node lacks the later version, or still has the build that runs.
   * - `otherCode`: it has another new build, or other code under one number, than another member.
   * - `noPrevious`: it has a replica, but no longer the code of the partition's version.
   * - `holdVersions`: it has set this option.
   * - `holdGeneration`, `earlierRelease`: it holds off or lacks a version that comes with a release
   *   of Kommander. This release brings none.
   * - `down`: it is not connected.
   * - `unanswered`: it has not told its versions yet, or is busy with a migration.
   * - `migration`: the migration has failed there in a dry run, or its build does not fit the
   * state.
   * - `otherService`: the same holds for another service, which is to switch with this one.
   */
  readonly reason:
    | 'olderCode'
    | 'otherCode'
    | 'noPrevious'
    | 'holdVersions'
    | 'holdGeneration'
    | 'earlierRelease'
    | 'down'
    | 'unanswered'
    | 'migration'
    | 'otherService';
  /** A sentence with the facts, and what to do. */
  readonly message: string;
}

/** A migration that one replica is running. */
export interface RunningMigration {
  readonly nodeId: NodeId;
  readonly partitionId: PartitionId;
  /** The version to which it leads. */
  readonly version: number;
  /** The writes of the partition wait for a `switch`. */
  readonly stage: 'trial' | 'switch';
  readonly elapsedMs: number;
  /** For a migration in SQL: its statement, or what else it is doing. The wording may change. */
  readonly step?: string;
}

/** The versions of one machine of `defineMachine` in the cluster. */
export interface MachineVersions {
  /** Its name in the option `machines`, or `stateMachine`. */
  readonly machine: string;
  /** The versions that each node has the code of, and its `holdVersions`. */
  readonly nodes: readonly {
    readonly nodeId: NodeId;
    readonly oldestVersion: number;
    readonly newestVersion: number;
    readonly heldVersion: number | undefined;
    /** Present if the service is frozen: the hash of the build that the node was deployed with. */
    readonly build?: string;
    /**
     * Present if the node is not ready because of its builds. Reads as a sentence after its name.
     */
    readonly problem?: string;
  }[];
  /** Present if the service is frozen: the build of each version from `neededVersion` on. */
  readonly builds?: readonly { readonly version: number; readonly build: string }[];
  /** The partitions in each version, ascending. Version 0 stands for none, or an unknown one. */
  readonly versions: readonly {
    readonly version: number;
    readonly partitionIds: readonly PartitionId[];
  }[];
  /** What keeps partitions from the newest version that any node has. */
  readonly heldBackBy: readonly VersionObstacle[];
  /** Present from the first dry run of a migration until the last replica has switched. */
  readonly progress?: {
    /** The replicas of partitions that have yet to switch, and how many passed the dry run. */
    readonly trialCount: number;
    readonly passedCount: number;
    readonly running: readonly RunningMigration[];
  };
  /**
   * The oldest version that a replica may need at its next start, or a restore of the newest
   * recovery point of the continuous backup. Undefined if a member has not answered.
   */
  readonly neededVersion: number | undefined;
  /**
   * The oldest version that any recovery point of the continuous backup may need; 0 while that is
   * not known. Absent without such a backup.
   */
  readonly backupNeededVersion?: number;
  /** Present if the code of all versions comes with Kommander, so that nobody has to keep it. */
  readonly isBuiltIn?: true;
}

/** How far a request of `kommander migrate` is. @internal */
export interface MigrationProgress {
  /** Whether all partitions have run the request's files of SQL. */
  readonly isDone: boolean;
  /** Those that no partition has begun to run. */
  readonly dueFiles: readonly string[];
  /** Says which member is down, if the switch waits for one. */
  readonly absence?: string | undefined;
  /** The cluster does not run the service, so there is nothing to migrate. */
  readonly isAbsent?: true;
}
