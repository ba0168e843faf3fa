// The state that a partition keeps for applying entries.

import type { Entry, LogIndex, Snapshot, StorageApplied } from '../../../raft/types.ts';

/** One step of the applier. */
export type ApplyUnit =
  | { readonly kind: 'entries'; readonly entries: readonly Entry[] }
  | { readonly kind: 'empty'; readonly entry: Entry }
  | { readonly kind: 'confChange'; readonly entry: Entry }
  | { readonly kind: 'system'; readonly entry: Entry; readonly type: string }
  | { readonly kind: 'restore'; readonly snapshot: Snapshot }
  | { readonly kind: 'snapshot'; readonly why: 'peer' | 'checkpoint' }
  | { readonly kind: 'release' }
  | { readonly kind: 'done'; readonly response: StorageApplied };

/** Work on the state at one index (`pauses.ts`). */
export interface Pause {
  readonly index: LogIndex;
  /** No entry is applied until it resolves. A rejection stops the replica. */
  run(): Promise<void>;
  /** Called instead if the replica has passed the index. */
  miss(): void;
}

export interface Applying {
  /** The steps to execute, in order. */
  readonly units: ApplyUnit[];
  /** By ascending index; undefined instead of empty. */
  pauses: readonly Pause[] | undefined;
  /** An asynchronous step is running. */
  isBusy: boolean;
  /** The state machine is restoring a snapshot. */
  isRestoring: boolean;
  /**
   * The last applied entry; its caller has been answered. The core gets this index at the end of a batch.
   */
  lastApplied: LogIndex;
  /**
   * The last entry applied to the state machine; after a start, the last one in its own store. Below `lastApplied` if
   * entries of the library followed, above it if the machine's own store was ahead of the log. It is an original
   * index (`formation/gaps.ts`).
   */
  machineIndex: LogIndex;
  /** Entries up to this index were committed before the start, and are delivered as restored. */
  readonly restoreThroughIndex: LogIndex;
  isRestored: boolean;
}

export function newApplying(baseIndex: LogIndex, commitIndex: LogIndex): Applying {
  return {
    units: [],
    pauses: undefined,
    isBusy: false,
    isRestoring: false,
    lastApplied: baseIndex,
    machineIndex: 0,
    restoreThroughIndex: commitIndex,
    isRestored: commitIndex === baseIndex,
  };
}
