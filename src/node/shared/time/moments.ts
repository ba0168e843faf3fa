// An upper bound on how long ago something happened. Leases and bounded reads rely on this bound,
// and never on another node's time of day (docs/internals/raft.md#leases-and-bounded-reads).

import type { Clock } from '../../../ports/clock.ts';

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

/**
 * An upper bound, allowing for drift, on the time that any node has measured since `moment`. The
 * monotonic clock stands still while a host is suspended, and the wall clock may be set back, so
 * the one that has counted more is used.
 */
export function ageMs(clock: Clock, moment: ClockReading): number {
  const monotonicMs = clock.monotonicMs() - moment.monotonicMs;
  const wallMs = clock.wallMs() - moment.wallMs;
  return Math.max(monotonicMs, wallMs) * fastestToSlowest;
}
