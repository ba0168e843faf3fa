// Dates requests by the time of their server, which refuses a write that was held up for so long
// that its idempotency key may be forgotten (http/request-dates.ts).
//
// A date that is too early costs one refusal, but one that is too late would make an old request
// look new. So the wall clock is only the first guess. From then on the estimate follows the
// monotonic clock, which never jumps ahead, and the time that servers report, which has passed by
// the time it arrives.

import { sentHeader } from '../protocol/request-dates.ts';
import { monotonicMs, tab, wallMs } from './runtime.ts';

/** What is to be added to the monotonic clock to get a server's time. */
export interface ClockOffset {
  /** Absent until this server has reported its time. */
  ownMs?: number;
  /** Shared by the servers of a client: the last report of any of them, or the first guess. */
  readonly cluster: { ms?: number };
}

interface DatedServer {
  readonly origin: string;
  readonly clockOffset: ClockOffset;
}

/** @param madeAtMs when the request was made, on the monotonic clock */
export function dateHeaders(
  { origin, clockOffset: { ownMs, cluster } }: DatedServer,
  madeAtMs: number = monotonicMs(),
): Record<string, string> {
  cluster.ms ??= wallMs() - monotonicMs();
  const sentMs = Math.max(0, Math.round(madeAtMs + (ownMs ?? cluster.ms)));
  // For a page of another origin, a proxy may not allow a further header (CORS), whereas `accept`
  // needs no permission.
  return (tab.location()?.origin ?? origin) === origin
    ? { [sentHeader]: `${sentMs}` }
    : { accept: `*/*; ${sentHeader}=${sentMs}` };
}

/** Corrects the estimate, if `reported` is a time. */
export function noteServerTime({ clockOffset }: DatedServer, reported: unknown): void {
  const timeMs = Number(reported ?? Number.NaN);
  if (Number.isSafeInteger(timeMs))
    clockOffset.ownMs = clockOffset.cluster.ms = timeMs - monotonicMs();
}
