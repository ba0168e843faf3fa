// What several wall clocks say about the time. Their median lies between two correct clocks as long
// as fewer than half of the clocks are wrong.

import { clockToleranceMs } from './steady-clock.ts';

/** What a clock shows, give or take `errorMs`. */
export interface ClockReading {
  readonly wallMs: number;
  readonly errorMs: number;
}

/**
 * The time to which `timeMs` must move to agree with the median of the readings, or `timeMs` itself
 * if it already agrees. With an even number of readings, every time between the middle two is a
 * median, so with two clocks, neither can move the other.
 */
export function nearestMedianMs(readings: readonly ClockReading[], timeMs: number): number {
  const sorted = readings.toSorted((a, b) => a.wallMs - b.wallMs);
  const earlier = sorted[(sorted.length - 1) >> 1];
  const later = sorted[sorted.length >> 1];
  if (earlier && timeMs < earlier.wallMs - earlier.errorMs - clockToleranceMs)
    return earlier.wallMs;
  if (later && timeMs > later.wallMs + later.errorMs + clockToleranceMs) return later.wallMs;
  return timeMs;
}

/** Whether more than half of the readings, and at least two, agree with the time. */
export function hasMajority(readings: readonly ClockReading[], timeMs: number): boolean {
  const agreeing = readings.filter(
    ({ wallMs, errorMs }) => Math.abs(wallMs - timeMs) <= errorMs + clockToleranceMs,
  );
  return agreeing.length >= 2 && 2 * agreeing.length > readings.length;
}
