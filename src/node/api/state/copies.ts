// Declares the copies of replicas that a backup or a rebuild takes: a snapshot or a log. A node
// that lacks a usable replica fetches the copy from a peer, which holds it meanwhile, so that it is
// not deleted.

import type { Timer, Timestamp } from '../../../ports/clock.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import type { BackupLog, BackupState } from '../../shared/index.ts';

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
  chunks(start: number): AsyncIterable<CopyPiece>;
  /** Must be called exactly once. */
  free(): void;
}

/** A copy that this node holds for a peer. */
export interface PeerHold {
  /** The peer chooses the id. Later holds have higher ids. */
  readonly holdId: number;
  readonly endController: AbortController;
  expiry: Timer | undefined;
  /** Undefined while the snapshot is being written. */
  outcome: PromiseSettledResult<HeldCopy> | undefined;
}

/** At most one for each partition and peer. */
export type PeerHolds = Map<`${PartitionId} ${NodeId}`, PeerHold>;
