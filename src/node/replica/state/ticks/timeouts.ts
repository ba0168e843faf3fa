// What makes an election timeout grow and shrink (`ticks/timeouts.ts`).

import type { Term } from '../../../../raft/types.ts';

/** The recent stalls of this node's disk and event loop. */
export interface OwnStalls {
  /** The factor by which they lengthen the election timeout of all partitions: a power of two. */
  timeoutFactor: number;
  /** The tick until which each factor above 1 is needed. */
  readonly untilTicks: Map<number, number>;
  /** When the running write began, and the ticks that it has taken so far; 0 without a write. */
  writeSinceMs: number | undefined;
  writeTicks: number;
}

/** The failed terms of one partition. */
export interface Backoff {
  /** The last term that a tick has seen, and whether an entry of that term was committed. */
  term: Term;
  hasCommitted: boolean;
  /** Since it was opened, the replica has neither known a leader nor seen an election. */
  isFresh: boolean;
  /** The failures that still count. */
  failureCount: number;
  /** Since when nothing has failed, and `failureCount` has not been lowered. */
  calmSinceTick: number;
}

export function newOwnStalls(): OwnStalls {
  return { timeoutFactor: 1, untilTicks: new Map(), writeSinceMs: undefined, writeTicks: 0 };
}

/** @param term in which the replica is opened; it does not count as failed */
export function newBackoff(term: Term): Backoff {
  return { term, hasCommitted: true, isFresh: true, failureCount: 0, calmSinceTick: 0 };
}
