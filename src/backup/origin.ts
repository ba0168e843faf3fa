// The interface through which a continuous backup reads the cluster. `node-backup` implements
// it on the shipper (the node that writes the backup). A base is a full copy of a partition, with
// which a restore begins. A cut is a recovery point: a committed index for each partition.

import type { Clock, Timestamp } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { Entry, LogIndex } from '../raft/types.ts';
import type { Base, BaseContent, Position } from './format.ts';
import type { Cut, Memory } from './memory.ts';

/** The indexes are those of the stored log. */
export interface EntryRange {
  readonly partitionId: PartitionId;
  readonly afterIndex: LogIndex;
  readonly throughIndex: LogIndex;
  /**
   * From a caller that may stop early: the last entry that it needs, and how many more bytes it has
   * room for. Nothing beyond either is requested ahead, because it would be thrown away.
   */
  readonly needed?: { readonly index: LogIndex; readonly roomBytes: () => number };
}

/** A shipper's request for a copy of a partition. */
export interface WantedBase {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
  /** The copy includes this entry, unless its node lacks the partition's machine. */
  readonly index: LogIndex;
}

/** A copy that stays on the disk of some node until it is freed. */
export interface HeldBase extends Position {
  readonly content: BaseContent;
  readonly machineVersion: number;
  /** Becomes a part of the base's name, for `isOutdated`. It ends with a hyphen. */
  readonly sourceTag?: string;
  readonly chunks: () => AsyncIterable<{ readonly bytes: Uint8Array }>;
  /** Must be called exactly once. */
  readonly release: () => void;
}

/** The version that a partition of a service has now. */
export interface ServiceVersion {
  /** The name of the service, or `stateMachine`. */
  readonly machine: string;
  /** From 1. */
  readonly version: number;
}

/** The cluster, as one shipper sees it. */
export interface Origin {
  readonly clock: Clock;
  readonly observe: Observer;
  readonly clusterId: string;
  /** The name of this node's runtime, if it is to be recorded. */
  readonly runtime?: string | undefined;
  /** What the nodes store about the backup on their own disks. */
  readonly localState: Memory;
  /** A suffix for a name, different at every call. It also identifies data directories. */
  uniqueSuffix(): string;
  /**
   * Whether a name ends with the `uniqueSuffix()` of a directory that this cluster does not know.
   */
  isForeignName(name: string): boolean;
  /**
   * Exchanges with the running members what each knows of retention periods and repaired states.
   * @returns the longest retention period of any member; infinite if one is unknown or ambiguous
   */
  surveyMembers(): Promise<number>;
  /** Whether the base may have a state that the cluster has discarded since. */
  isOutdated(base: Base): boolean;
  /** Whether a command of the base's service has been edited since, without a new version. */
  predatesEdit(base: Base): boolean;
  /** The versions of the partitions of services, as far as any member reports them. */
  versions(signal: AbortSignal): Promise<ReadonlyMap<PartitionId, ServiceVersion>>;
  /** The position of partition 0, the system partition. */
  systemPosition(): Position;
  /** @returns `known` itself if nothing was committed since */
  takeCut(known: Cut | undefined, signal: AbortSignal): Promise<Cut>;
  /**
   * Takes a copy of a partition, and keeps it on disk until it is freed.
   *
   * @returns undefined if the partition's range or version has changed meanwhile
   */
  pinCopy(wanted: WantedBase, signal: AbortSignal): Promise<HeldBase | undefined>;
  /** Ends early if no node has the next entry any more. */
  entries(range: EntryRange, signal: AbortSignal): AsyncIterable<readonly Entry[]>;
  /** Undefined for an entry that is no write of the application. */
  timestampOf(entry: Entry): Timestamp | undefined;
}
