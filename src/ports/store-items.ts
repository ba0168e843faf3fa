// What a closed log store holds, in the form in which the offline tools read and write it, whatever
// its engine. A base is the snapshot position at which a log begins, and a run is a batch of
// contiguous entries of one term.

import type { Entry, HardState, LogIndex } from '../raft/types.ts';
import type { LogBase, PartitionId } from './wal.ts';

/** The location and extent of corruption in a store. */
export interface StoreDamage {
  /** Undefined if the damage concerns the whole store, or an unknown partition. */
  readonly partitionId: PartitionId | undefined;
  /** First damaged entry. */
  readonly index: LogIndex | undefined;
  /** Last damaged entry. Undefined: unknown. */
  readonly lastIndex: LogIndex | undefined;
  /** The file in the store's directory, if it is known. */
  readonly file: string | undefined;
  readonly what: string;
  /**
   * What may be lost. `entries`: only entries of this partition. `state`: only the state at its
   * base. `anything`: also votes, bases or metadata, or it is unknown.
   */
  readonly lost: 'entries' | 'state' | 'anything';
}

/** One thing found in a store. */
export type StoreItem =
  | { readonly kind: 'metadata'; readonly name: string; readonly value: Uint8Array }
  | {
      readonly kind: 'hardState';
      readonly partitionId: PartitionId;
      readonly hardState: HardState;
    }
  | { readonly kind: 'base'; readonly partitionId: PartitionId; readonly base: LogBase }
  | {
      readonly kind: 'compaction';
      readonly partitionId: PartitionId;
      readonly mark: Pick<LogBase, 'index' | 'term'>;
    }
  | {
      readonly kind: 'run';
      readonly partitionId: PartitionId;
      /** All entries of the run. The first ones may be below the compaction mark. */
      readonly entries: readonly Entry[];
      readonly byteLength: number;
    }
  | { readonly kind: 'damage'; readonly damage: StoreDamage };
