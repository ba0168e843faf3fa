// What lengthens an election timeout, or puts a campaign off.

import type { Term } from '../../../raft/types.ts';

/** Something that has taken longer than half an election timeout. */
export interface Delay {
  /** The multiple of the configured timeout that is at least twice as long: a power of two. */
  scale: number;
  endTick: number;
}

/** The stalls of this node's disk and event loop. */
export interface OwnStalls {
  /** The last stall of either. */
  readonly last: Delay;
  /** The last stall of the disk. Its scale is 1 once the disk has been seen to be quick again. */
  readonly disk: Delay;
  /** Whether the timer has missed a whole tick before the last one. */
  isTickLate: boolean;
  /** When the running write began, and the ticks that it has taken so far; 0 without a write. */
  writeSinceMs: number | undefined;
  writeTicks: number;
  /** The share of recent ticks at which the disk was busy, and the event loop was not. */
  diskShare: number;
  /** The writer's `syncCount` at the last tick. */
  syncCount: number;
}

/** How a replica times its elections. */
export interface ElectionTiming {
  /** The term in which it was last a candidate, and since when. */
  campaignTerm: Term;
  campaignSinceTick: number;
  /** The last time that a quorum was slow to answer it. */
  readonly slowQuorum: Delay;
  /** The term in which it lets the other replicas campaign first. */
  yieldingTerm: Term | undefined;
  /** Whether the partition is in `campaigners`. */
  isQueued: boolean;
}

function noDelay(): Delay {
  return { scale: 1, endTick: 0 };
}

export function newOwnStalls(): OwnStalls {
  return {
    last: noDelay(),
    disk: noDelay(),
    isTickLate: false,
    writeSinceMs: undefined,
    writeTicks: 0,
    diskShare: 0,
    syncCount: 0,
  };
}

export function newElectionTiming(): ElectionTiming {
  return {
    campaignTerm: 0,
    campaignSinceTick: 0,
    slowQuorum: noDelay(),
    yieldingTerm: undefined,
    isQueued: false,
  };
}
