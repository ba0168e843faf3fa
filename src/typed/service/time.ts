// The time of a service. It follows the timestamps of the log, but never goes back. If a clock was
// far ahead and the timestamps have been corrected, waiting for them would stop all timers. So the
// time then goes on from where it was, a little slower than the timestamps, until they catch up.

import type { Header } from './header.ts';

/** The time stands still while the timestamps are behind it by up to this much. */
export const standstillMsMax = 60_000;
const slowRate = 15 / 16;

/** Moves the time for an entry of this millisecond. Logs are replayed by this rule. */
export function advanceTime(header: Header, stampMs: number): number {
  const slowMs = Math.floor(stampMs * slowRate);
  const lowestMs = header.timeMs - standstillMsMax;
  if (stampMs >= lowestMs) header.leadMs = 0;
  else if (slowMs + header.leadMs < lowestMs) header.leadMs = header.timeMs - slowMs;
  header.timeMs = Math.max(header.timeMs, stampMs, slowMs + header.leadMs);
  return header.timeMs;
}

/** The millisecond of the first entry whose time may be `timeMs`; 0 if any entry will do. */
export function stampMsFor(header: Header, timeMs: number): number {
  if (timeMs <= header.timeMs) return 0;
  return Math.min(timeMs, Math.ceil((timeMs - header.leadMs) / slowRate));
}

/** An entry before this millisecond shows that the timestamps have been corrected. */
export function correctedBeforeMs({ timeMs, leadMs }: Header): number {
  const lowestMs = timeMs - standstillMsMax;
  return Math.min(lowestMs, Math.ceil((lowestMs - leadMs) / slowRate));
}
