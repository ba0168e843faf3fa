// How commands and the demo wait for a cluster. Unlike the timers of a node, these keep the process
// alive.

import { sleep } from '../../base/sleep.ts';
import { foregroundTimers, systemClock } from '../../time/system-clock.ts';

/** Waits, but no longer than until `signal` fires. */
export function pause(waitMs: number, signal?: AbortSignal): Promise<void> {
  return sleep(foregroundTimers, waitMs, signal);
}

/**
 * Tests `isDone` now and then every `pollMs`.
 * @returns false if `waitMs` pass or `signal` fires first
 */
export async function waitUntil(
  isDone: () => boolean | Promise<boolean>,
  {
    waitMs,
    pollMs,
    signal,
  }: {
    readonly waitMs: number;
    readonly pollMs: number;
    readonly signal?: AbortSignal | undefined;
  },
): Promise<boolean> {
  const endMs = systemClock.monotonicMs() + waitMs;
  while (!signal?.aborted) {
    if (await isDone()) return true;
    const restMs = endMs - systemClock.monotonicMs();
    if (restMs <= 0) break;
    await pause(Math.min(pollMs, restMs), signal);
  }
  return false;
}
