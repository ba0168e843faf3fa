// What a leader keeps in order to leave out messages (`pacing.ts`).

import type { AppendEntries, LogIndex } from '../../raft/types.ts';

/** Of a partition that has taken writes as a leader. */
export interface Pace {
  /** Appends that followed each other closely, and the tick of the last one. */
  streak: number;
  appendedAtTick: number;
  /** Another node waits until it can apply this entry. */
  awaitedIndex: LogIndex;
  /** Commit notices that were not sent yet, at most one per follower. */
  readonly held: AppendEntries[];
  heldAtTick: number;
  /** Whether it is in `holders`. */
  isListed: boolean;
}

/** Of the node. */
export interface Pacing<Holder> {
  /** Includes every partition that holds a notice. */
  holders: Holder[];
  /** The last turns in which a streak grew, and in which a notice was held. */
  appendedInTurn: number;
  heldInTurn: number;
}
