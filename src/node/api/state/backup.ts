// What a node keeps for its own backups, and for those of peers that lack a replica which this node
// has.

import type { BackupSettings } from '../../../backup/options.ts';
import type { Shipper, startShipper } from '../../../backup/shipper.ts';
import type { Timer, Timestamp } from '../../../ports/clock.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import type { Partition } from '../../replica/index.ts';
import type { BackupLog, BackupState, LogHold } from '../../shared/index.ts';

/** What the manifest says about a copy, apart from its file. */
export type CopyFacts = {
  readonly index: LogIndex;
  readonly term: Term;
  readonly timestamp: Timestamp;
} & (
  | Pick<BackupState, 'kind' | 'machineIndex' | 'parts'>
  | Pick<BackupLog, 'kind' | 'baseIndex' | 'baseTerm'>
);

export interface CopyPiece {
  readonly bytes: Uint8Array;
  /** Where the next piece begins: bytes of a state, or entries of a log, counted from 0. */
  readonly end: number;
}

/** A state or log that stays on the disk of some node until it is freed. */
export interface HeldCopy {
  readonly facts: CopyFacts;
  /** @param start 0, or the `end` of a piece */
  pieces(start: number): AsyncIterable<CopyPiece>;
  /** Must be called exactly once. */
  free(): void;
}

/** A copy that this node holds for a peer. */
export interface PeerHold {
  /** The peer chooses the id. Later holds have higher ids. */
  readonly holdId: number;
  readonly ended: AbortController;
  expiry: Timer | undefined;
  /** Undefined while the snapshot is being written. */
  outcome: PromiseSettledResult<HeldCopy> | undefined;
}

/** Where the logs of a continuous backup end. */
export interface ShippedLogs {
  /** Of its newest record. */
  readonly sequence: number;
  /** Of that record's map. */
  readonly nextPartitionId: PartitionId;
  /** For each partition of that map, the last entry that no shipper will read. */
  readonly needless: readonly { readonly partitionId: PartitionId; readonly index: LogIndex }[];
}

/** What the shipper tells the other nodes. The fields are those of `BackupStatus`. */
export interface Progress {
  readonly shipper: NodeId;
  readonly ageMs: number | undefined;
  readonly newestCutMs: number | undefined;
  readonly failure: string | undefined;
  readonly isRefused: boolean;
  /** Undefined if the caller knows them, or the shipper does not yet. */
  readonly logs: ShippedLogs | undefined;
}

export interface BackupHold {
  held: LogHold | undefined;
  /** The stored index after which the log is held. */
  index: LogIndex;
  /** Ascending: applied indexes, with the bytes that were applied up to each since the start. */
  readonly marks: { readonly index: LogIndex; readonly bytes: number }[];
}

export interface LoadedBackup {
  readonly settings: BackupSettings;
  readonly startShipper: typeof startShipper;
}

export interface Continuous extends LoadedBackup {
  /** Defined while this node leads partition 0. */
  shipper: Shipper | undefined;
  /** The last answer of the shipper, unless the last call has failed. */
  progress: Progress | undefined;
  logs: ShippedLogs | undefined;
  /** When the backup was last known to have everything, on the monotonic clock. */
  currentMs: number;
  newestCutMs: number | undefined;
  failure: string | undefined;
  askAtMs: number;
  readonly holds: Map<Partition, BackupHold>;
  heldBytes: number;
}

export interface Backups {
  /** Undefined without the option `backup`. */
  continuous: Continuous | undefined;
  /** A node makes one backup at a time. */
  isRunning: boolean;
  /** At most one per partition and peer. */
  readonly peerHolds: Map<`${PartitionId} ${NodeId}`, PeerHold>;
}

export function newBackups(): Backups {
  return { continuous: undefined, isRunning: false, peerHolds: new Map() };
}
