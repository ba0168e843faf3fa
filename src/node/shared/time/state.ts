// The time of a node, from which the timestamps of entries come. No single wall clock decides it: see docs/internals/time.md.

import type { Clock, Timestamp } from '../../../ports/clock.ts';
import { hybridClock, type NodeHybridClock } from '../../../time/hybrid-clock.ts';
import { type SteadyClock, steadyClock } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { type LeadingMark, type StoredTime, startingMark } from './marks.ts';

/** A timestamp that is further ahead of a node's time is not merged, and one that the node itself has given is abandoned. */
export const driftMsMax = 60_000;

export interface Timekeeping {
  readonly clock: Clock;
  readonly steady: SteadyClock;
  readonly hybrid: NodeHybridClock;
  /** Present while the marks of the store are ahead of the timestamps. */
  leadingMark: LeadingMark | undefined;
  /** Whether the store may have a timestamp beside its mark. */
  hasSecondTime: boolean;
  /** Present until another node has agreed with the time with which this one started. */
  start: UnprovenStart | undefined;
  /** The last jump of this machine's wall clock. `atMs` is on the monotonic clock, as are all times below. */
  jump: { readonly byMs: number; readonly atMs: number; isLogged: boolean } | undefined;
  /** How often the time was moved since the start. */
  stepCount: number;
  /** A step that is made only if it is still called for at `dueMs`. */
  plannedStep: { readonly byMs: number; readonly dueMs: number } | undefined;
  /** Whether a frame has disagreed with this node's time since the last comparison began. */
  isDisputed: boolean;
  /** When the last comparison began; infinite while it runs. */
  comparedAtMs: number;
}

interface UnprovenStart {
  /** Not below any timestamp of earlier starts. */
  readonly floor: Timestamp;
  /** The earliest time of a frame that disagreed, in milliseconds since 1970. */
  disputedMs: number | undefined;
  /** Whether a peer has told its wall clock. */
  isCompared: boolean;
  /** Until when a leader's entries wait for the comparison; set when the first one waits. */
  heldUntilMs: number | undefined;
  /** Whether an entry has got a timestamp. */
  hasStamped: boolean;
}

export function newTimekeeping(clock: Clock, stored: StoredTime): Timekeeping {
  const { floor } = stored;
  const jumps: Pick<Timekeeping, 'jump'> = { jump: undefined };
  const steady = steadyClock({
    clock,
    floorMs: timestampWallMs(floor),
    onJump(byMs) {
      jumps.jump = { byMs, atMs: clock.monotonicMs(), isLogged: false };
    },
  });
  return Object.assign(jumps, {
    clock,
    steady,
    hybrid: hybridClock({ clock: steady, driftMsMax, floor }),
    leadingMark: startingMark(clock, stored),
    hasSecondTime: stored.leadingMark !== undefined,
    start: {
      floor,
      disputedMs: undefined,
      isCompared: false,
      heldUntilMs: undefined,
      hasStamped: false,
    },
    stepCount: 0,
    plannedStep: undefined,
    isDisputed: false,
    comparedAtMs: clock.monotonicMs(),
  });
}
