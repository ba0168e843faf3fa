// What a node needs of its continuous backup, which is attached to it from above
// (`src/node-backup`).

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Partition } from '../../replica/index.ts';
import type { BackupStatus, MachineVersions } from '../../shared/index.ts';

export interface ContinuousBackup {
  status(): BackupStatus;
  facts(): BackupFacts;
  /** Adds the versions of a service that the backup still needs. */
  withNeeds(versions: MachineVersions): MachineVersions;
  /** The last moment to hold the entries that the backup lacks. */
  beforeCompaction(partition: Partition): void;
  /** Must be called before a replica's state is changed outside its log. */
  beforeRepair(partitionId: PartitionId): void;
}

/** What the findings about a continuous backup are made from. */
export interface BackupFacts extends BackupStatus {
  readonly intervalMs: number;
  /** The retention period of each member: infinite if it is ambiguous, undefined if unknown. */
  readonly keeps: ReadonlyMap<NodeId, number | undefined>;
  /** Why this node's own period is ambiguous. */
  readonly keepAmbiguity: string | undefined;
  /** Whether this node has waited so long for the period of some member that it should know it. */
  readonly isSurveyOverdue: boolean;
  /** Whether the destination is a directory that does not answer this node. */
  readonly isVolumeHung: boolean;
  /** On the shipper: why the destinations of other running nodes do not have the backup. */
  readonly differences: ReadonlyMap<NodeId, string>;
}
