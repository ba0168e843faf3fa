// The public types for the partition map and its changes.

import type { Hashes, KeyRouting } from '../../../cluster/hash-ranges.ts';
import type { MemberStep } from '../../../cluster/member-plan.ts';
import type { RetentionLimits } from '../../../cluster/named-logs.ts';
import type { RangeChange } from '../../../cluster/partition-map.ts';
import type { MachineFactory } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { PlacementOptions } from './balance.ts';
import type { WaitOptions } from './calls.ts';

export type { Hashes, KeyRouting, RangeChange, RetentionLimits };

/** One partition in the map: the keys that it owns, and how its replicas are placed. */
export interface PartitionInfo {
  readonly partitionId: PartitionId;
  /** Its name in the option `machines`; absent if it has none. */
  readonly machine?: string;
  /** The name and the limits of a named log; absent for other partitions. */
  readonly name?: string;
  readonly keep?: RetentionLimits;
  /** The range of key hashes that the partition owns; undefined if it owns no keys. */
  readonly range: Hashes | undefined;
  /** Grows with every split and merge of this partition. */
  readonly rangeVersion: number;
  /** Undefined if the cluster's factor applies. */
  readonly replicationFactor: number | undefined;
  readonly labels: readonly string[];
}

/** Which partition owns which keys, by the newest map that a node knows. */
export interface PartitionMapInfo {
  readonly version: number;
  readonly keyRouting: KeyRouting;
  /** Ascending by id, without partition 0. */
  readonly partitions: readonly PartitionInfo[];
  /** The splits and merges that are under way. */
  readonly changes: readonly RangeChange[];
}

/** For the calls that create, remove, split or merge partitions. */
export interface PartitionChangeOptions extends WaitOptions {
  /** Milliseconds for the whole call, 1 … 2^31 - 1. Default: 600_000. */
  readonly timeoutMs?: number;
  /** Changes nothing, and returns what would happen. */
  readonly plan?: boolean;
}

/** What `createPartition` creates. */
export interface CreatePartitionOptions extends PartitionChangeOptions, PlacementOptions {
  /**
   * Makes it a named log, which has no state machine: 1 to 128 characters, each a letter from A to
   * Z in either case, a digit, or one of `._-:/`.
   */
  readonly name?: string;
  /** The limits of a named log. Default: none, and it keeps everything. */
  readonly keep?: RetentionLimits | undefined;
}

/** Where a range of hashes is split. For a merge, `at` selects the range. */
export interface SplitOptions extends PartitionChangeOptions {
  /** The first hash of the new partition, or a key with that hash. Default: the range's middle. */
  readonly at?: number | string | Uint8Array;
}

/** What was done; with `plan`, what would be done. */
export interface PartitionChange {
  readonly kind: 'create' | 'remove' | 'split' | 'merge';
  /** The partition that was created or removed, or that remains after a merge. */
  readonly partitionId: PartitionId;
  /** The partitions concerned, as they are afterwards. */
  readonly partitions: readonly PartitionInfo[];
  /** The voters of these partitions when the change was planned. */
  readonly voters: readonly NodeId[];
  /** The planned membership changes that bring the partitions of a merge to the same nodes. */
  readonly steps: readonly MemberStep[];
}

/**
 * Any node accepts these calls. After UNKNOWN_PARTITION, PARTITION_REFUSED, PARTITION_BUSY and
 * NO_LEADER, the map is unchanged. After an error with `mayHaveCommitted`, look at the map before
 * you call again, because the cluster finishes a change that has begun.
 */
export interface PartitionMethods {
  /** The newest map that this node knows. */
  partitionMap(): PartitionMapInfo;
  /**
   * Creates an empty partition that owns no keys, and is addressed by its id. All callers who ask
   * for one `name` get the same partition, so a program may call this at every start.
   *
   * @throws INVALID_OPTION `name` or `keep` is not valid
   * @throws PARTITION_REFUSED the name exists with another `keep`; use `setRetention`
   */
  createPartition(options?: CreatePartitionOptions): Promise<PartitionChange>;
  /** The id of the named log, by the newest map that this node knows; undefined if it has none. */
  partitionNamed(name: string): PartitionId | undefined;
  /**
   * Replaces the limits of a named log. A limit that `keep` leaves out no longer applies.
   *
   * @throws INVALID_OPTION, UNKNOWN_PARTITION, PARTITION_REFUSED (it has no name)
   */
  setRetention(
    partitionId: PartitionId,
    keep: RetentionLimits,
    options?: WaitOptions,
  ): Promise<void>;
  /** Removes a partition that owns no keys, and deletes its data on all nodes. */
  removePartition(
    partitionId: PartitionId,
    options?: PartitionChangeOptions,
  ): Promise<PartitionChange>;
  /**
   * Deletes the partitions and all data of a name that no node has in the option `machines` any
   * more. Every member must be reachable.
   */
  removeMachine(name: string, options?: WaitOptions): Promise<void>;
  /**
   * Moves the upper part of a range, with its state, to a new partition on the same nodes. Given a
   * machine, splits the range that has `at`, or else the widest.
   */
  splitPartition(
    partition: PartitionId | MachineFactory,
    options?: SplitOptions,
  ): Promise<PartitionChange>;
  /** Merges the two narrowest neighbours of a machine, or the range with `at` and a neighbour. */
  mergePartitions(machine: MachineFactory, options?: SplitOptions): Promise<PartitionChange>;
  /** Moves the range and state of `sourceId` to its neighbour `targetId`; removes the source. */
  mergePartitions(
    targetId: PartitionId,
    sourceId: PartitionId,
    options?: PartitionChangeOptions,
  ): Promise<PartitionChange>;
}

/**
 * Splits and merges by ids. `node-services/calls/machine-methods.ts` adds the forms with a machine.
 */
export interface ChangesById {
  readonly splitPartition: (id: PartitionId, options?: SplitOptions) => Promise<PartitionChange>;
  readonly mergePartitions: (
    targetId: PartitionId,
    sourceId: PartitionId,
    options?: PartitionChangeOptions,
  ) => Promise<PartitionChange>;
}
