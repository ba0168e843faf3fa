// The types of the backup memory: what a cluster stores about its continuous backup on its own
// disks, outside the backup store. That is which record (numbered backup object) it has written
// last, and the cuts (recovery points) that are in no record yet. Every node keeps a copy, so a new
// shipper (the node that writes the backup) knows what the store must have
// (docs/internals/backups.md#the-memory).

import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex, Term } from '../raft/types.ts';

/** A consistent recovery point across all partitions. See docs/internals/backups.md#cuts. */
export interface Cut {
  /** Without the splits and merges that are under way. Maps with one version are equal. */
  readonly map: PartitionMap;
  /** The last entry of each partition of `map`, as a stored index. */
  readonly indexes: ReadonlyMap<PartitionId, LogIndex>;
  /** A timestamp that was taken after the moment that the cut represents. */
  readonly timestamp: Timestamp;
}

/** A logical time that orders the changes to the memory: by partition 0's term, then by `count`. */
export interface Stamp {
  readonly term: Term;
  readonly count: number;
}

/** The last record that the cluster has written to one destination. */
export interface Mark {
  /** The destination, identified by the title of its store. */
  readonly place: string;
  readonly sequence: number;
  /** The time of the last cut in this record or an earlier one. */
  readonly timeMs: number;
  /** The digest of this record, and then those of the few before it, if known. Never empty. */
  readonly digests: readonly number[];
  /** The record is too large to be fetched again and again. */
  readonly isLarge: boolean;
}

/** The oldest version of a service's code needed to restore the newest cut, and any cut. */
export interface VersionNeed {
  readonly machine: string;
  readonly ofNewestCut: number;
  readonly ofAnyCut: number;
}

/** All of the memory but the cuts. It is small, and is replaced as a whole. */
export interface Summary {
  /** One for each destination, the latest first. The first is the mark of the present backup. */
  readonly marks: readonly Mark[];
  /** The cuts up to this one are in a record, or were given up. */
  readonly storedStamp: Stamp;
  /** What the present backup needs; undefined until a shipper has found that out. */
  readonly needs: readonly VersionNeed[] | undefined;
}

/** A cut that the cluster remembers. */
export interface KeptCut extends Cut {
  readonly stamp: Stamp;
}

/** What the other running members have answered to `Memory.mergeFromPeers`. */
export interface Gathered {
  /**
   * The backup destination that each member is configured with; undefined for a member whose
   * answer has failed.
   */
  readonly destinations: ReadonlyMap<NodeId, string | undefined>;
  /** Whether a majority has answered. If there was an earlier backup, one of them knows of it. */
  readonly isMajority: boolean;
}

/** The shipper's access to the copy on its node. */
export interface Memory {
  summary(): Summary;
  /** Replaces these parts of the summary. */
  updateSummary(changes: Partial<Summary>): void;
  /** The cuts after `storedStamp`, oldest first. During a long outage they are thinned out. */
  cuts(): readonly KeptCut[];
  /** Remembers a cut that this shipper has just taken. */
  addCut(cut: Cut): KeptCut;
  /** Resolves when the kept cuts are on this node's disk, or when the wait has taken too long. */
  sync(signal: AbortSignal): Promise<void>;
  /** Adds what the other members remember. */
  mergeFromPeers(): Promise<Gathered>;
}
