// How long ago something happened, by both clocks. The node measures its read leases in a similar
// way, but does not export that code, and the recipes use only the public API.

import type { Clock } from '../library.ts';

/** A reading of both clocks. */
export interface ClockReading {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export function momentOf(clock: Clock): ClockReading {
  return { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() };
}

/** The time since a moment, by the clock that has counted more. */
export function elapsedMs(clock: Clock, { monotonicMs, wallMs }: ClockReading): number {
  return Math.max(clock.monotonicMs() - monotonicMs, clock.wallMs() - wallMs);
}
