// An upper bound on how long ago something happened. Leases and bounded reads rely on this bound,
// and never on another node's time of day (docs/internals/raft.md#leases-and-bounded-reads). The
// age of a call with an idempotency key is measured in the same way.

import type { Clock } from '../ports/clock.ts';

/** A reading of both clocks of this process. */
export interface ClockReading {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

/** A monotonic clock may be fast or slow by this fraction. */
const clockDriftMax = 0.05;
const fastestToSlowest = (1 + clockDriftMax) / (1 - clockDriftMax);

/** Reads both clocks now, so that `ageMs` can later bound the time that has passed. */
export function momentOf(clock: Clock): ClockReading {
  return { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() };
}

/** Both clocks as they were `agoMs` milliseconds ago, if neither has jumped since. */
export function momentBefore(clock: Clock, agoMs: number): ClockReading {
  return { monotonicMs: clock.monotonicMs() - agoMs, wallMs: clock.wallMs() - agoMs };
}

/**
 * The time since `moment`. The monotonic clock stands still while a host is suspended, and the wall
 * clock may be set back, so the one that has counted more is used.
 */
export function elapsedMs(clock: Clock, { monotonicMs, wallMs }: ClockReading): number {
  return Math.max(clock.monotonicMs() - monotonicMs, clock.wallMs() - wallMs);
}

/** An upper bound, allowing for drift, on the time that any node has measured since `moment`. */
export function ageMs(clock: Clock, moment: ClockReading): number {
  return elapsedMs(clock, moment) * fastestToSlowest;
}
