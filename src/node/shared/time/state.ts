// The time of a node, from which the timestamps of entries come. No single wall clock decides it:
// see docs/internals/cluster.md#the-time-of-the-log.
//
// With every write, the node also stores a time watermark, called a mark, which never decreases
// even if the clock is set back (`marks.ts`).

import type { Clock, Timestamp } from '../../../ports/clock.ts';
import { hybridClock, type NodeHybridClock } from '../../../time/hybrid-clock.ts';
import { type SteadyClock, steadyClock } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { type LeadingMark, type StoredTime, startingMark } from './marks.ts';

/**
 * A peer's timestamp that is further ahead of the node's time than this is not merged. If the
 * node's own timestamps are that far ahead, it abandons them.
 */
export const driftMsMax = 60_000;

export interface Timekeeping {
  readonly clock: Clock;
  /** The node's time of day, which does not follow jumps of the host's wall clock. */
  readonly steadyClock: SteadyClock;
  /** The hybrid logical clock that issues timestamps, based on `steadyClock`. */
  readonly hybridClock: NodeHybridClock;
  /**
   * The highest timestamp of any entry that this node knows, or that it has issued
   * (`monotonic-timestamps.ts`).
   */
  highestTimestamp: Timestamp;
  /**
   * Present while the clock is behind the last stored mark, as after it was set back. New marks
   * then count up from this value instead of following the clock.
   */
  leadingMark: LeadingMark | undefined;
  /**
   * Whether the store may have the key `clockSetBack`: a timestamp below the mark, from which the
   * next start resumes. It must be deleted once the clock has caught up.
   */
  hasSetBackKey: boolean;
  /** Present until another node has agreed with the time with which this one started. */
  start: UnconfirmedStart | undefined;
  /** The last jump of this host's wall clock. `atMs` is on the monotonic clock. */
  jump: { readonly byMs: number; readonly atMs: number } | undefined;
  /** How often the node's time was corrected since the start. */
  stepCount: number;
}

/**
 * The state of a node whose clock no peer has confirmed since its start. `check` and `usage` each
 * move through their values in the listed order, never back.
 */
interface UnconfirmedStart {
  /** Not below any timestamp of earlier starts. */
  readonly floor: Timestamp;
  /**
   * - `undisputed`: no peer's message has disagreed with this time.
   * - `disputed`: a message has disagreed, and it is not known yet whose clock is wrong.
   * - `compared`: a peer has reported its wall clock, but no majority agrees with this time.
   */
  check: 'undisputed' | 'disputed' | 'compared';
  /**
   * - `unused`: no entry has asked for a timestamp, so the time may still go back freely.
   * - `held`: entries wait for the comparison, until `heldUntilMs` at most.
   * - `stamped`: an entry has got a timestamp.
   */
  usage: 'unused' | 'held' | 'stamped';
  /** The earliest time in a message that disagreed, in milliseconds since 1970. */
  disputedMs: number | undefined;
  /** When entries stop waiting for the comparison of clocks, on the monotonic clock. */
  heldUntilMs: number | undefined;
}

export function newTimekeeping(clock: Clock, stored: StoredTime): Timekeeping {
  const { floor } = stored;
  const jumps: Pick<Timekeeping, 'jump'> = { jump: undefined };
  const steady = steadyClock({
    clock,
    floorMs: timestampWallMs(floor),
    onJump(byMs) {
      jumps.jump = { byMs, atMs: clock.monotonicMs() };
    },
  });
  return Object.assign(jumps, {
    clock,
    steadyClock: steady,
    hybridClock: hybridClock({ clock: steady, driftMsMax, floor }),
    highestTimestamp: Math.max(floor, stored.highestTimestamp),
    leadingMark: startingMark(clock, stored),
    hasSetBackKey: stored.leadingMark !== undefined,
    start: {
      floor,
      check: 'undisputed',
      usage: 'unused',
      disputedMs: undefined,
      heldUntilMs: undefined,
    } as const,
    stepCount: 0,
  });
}
