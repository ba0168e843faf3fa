// What a leader keeps about an entry that is too large for a frame (`frame-gate.ts`).

import type { LogIndex, Term } from '../../../raft/types.ts';

/** The entry at which the appends to one follower have last stopped. */
export interface UnsentEntry {
  readonly index: LogIndex;
  readonly bytes: number;
  /** The term in which this replica led. */
  readonly term: Term;
  /** Until this tick, no append that reaches the entry is sent. */
  readonly retryAtTick: number;
}
