// The public status of a node's continuous backup.

import type { NodeId } from '../../../ports/transport.ts';

/** How far the continuous backup has come, and what holds it up, as one node sees it. */
export interface BackupStatus {
  readonly to: string;
  /** How far back the cluster keeps recovery points, in words. */
  readonly keep?: string;
  /** The node that writes the backup: the leader of partition 0. */
  readonly shipper: NodeId | undefined;
  /** The time of the newest recovery point that can be restored, in milliseconds since 1970. */
  readonly newestCutMs: number | undefined;
  /**
   * For how long the backup may have lacked a write. It stays low while nothing is written. While
   * this node knows of no recovery point that can be restored, it is at least the time since its
   * start.
   */
  readonly ageMs: number;
  /** About how much of its log this node holds for the backup. */
  readonly heldBytes: number;
  /** What keeps the backup from advancing. */
  readonly failure: string | undefined;
  /** The failure will not pass by itself. */
  readonly isRefused: boolean;
  /** Present while some recovery points cannot be restored: the object that they lack. */
  readonly loss?: string;
}
