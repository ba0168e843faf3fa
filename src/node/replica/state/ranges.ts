// The state that a partition keeps about its range of keys.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { AppendEntries, LogIndex, Term } from '../../../raft/types.ts';

/** What splits and merges have made of a replica's state. Snapshots carry it. */
export interface RangeState {
  /** The version of the last change that it has applied; 0 if there was none. */
  readonly version: number;
  /** The target of its merge. It takes no more writes or reads. */
  readonly sealedFor: PartitionId | undefined;
  /** The replica was removed, and this node has given up its state. Only a snapshot brings it back. */
  readonly isReleased: boolean;
}

export const firstRangeState: RangeState = { version: 0, sealedFor: undefined, isReleased: false };

export interface Ranging {
  applied: RangeState;
  /** `applied` is known to hold from this index on. */
  sinceIndex: LogIndex;
  /** The state machine is giving or taking a range, and must not be read. */
  isChanging: boolean;
  /** The target of its merge is reading its state machine. Never rejects. */
  copying: Promise<unknown> | undefined;
  /** As the leader of `fenceTerm`, this replica appends no write until it has applied `fenceIndex`. */
  fenceTerm: Term;
  fenceIndex: LogIndex;
  /** The last append that this replica could not take yet; where its log ended, and since when. */
  held:
    | {
        readonly from: NodeId;
        readonly message: AppendEntries;
        readonly lastIndex: LogIndex;
        readonly sinceTick: number;
      }
    | undefined;
  /** Earliest tick at which it asks for a snapshot again. */
  askAtTick: number;
  /** Election timeouts for which it has looked as if it had been removed. */
  strayRounds: number;
}

export function newRanging(applied: RangeState, sinceIndex: LogIndex): Ranging {
  return {
    applied,
    sinceIndex,
    isChanging: false,
    copying: undefined,
    fenceTerm: 0,
    fenceIndex: 0,
    held: undefined,
    askAtTick: 0,
    strayRounds: 0,
  };
}
