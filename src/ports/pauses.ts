// Backoff with jitter and an abortable sleep, for adapters that retry or poll.

import { doubled } from '../base/backoff.ts';
import type { Random } from '../base/random.ts';
import type { Clock } from './clock.ts';

/**
 * The pause after `failureCount` failures in a row. It begins at `msMin` and doubles with every
 * further failure, up to `msMax`. Its second half is random, so that nodes do not retry at the same
 * time.
 */
export function backoffMs(
  random: Random,
  failureCount: number,
  { msMin, msMax }: { readonly msMin: number; readonly msMax: number },
): number {
  const fullMs = doubled(msMin, Math.max(failureCount - 1, 0), msMax);
  return fullMs * (0.5 + random.unit() / 2);
}

/**
 * Resolves after `pauseMs`, or when `signal` is aborted.
 *
 * @param onWakeable receives a function that ends the pause
 */
export async function pause(
  clock: Clock,
  pauseMs: number,
  { signal, onWakeable }: { readonly signal: AbortSignal; onWakeable?: (wake: () => void) => void },
): Promise<void> {
  if (signal.aborted) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const wake = (): void => resolve();
  const timer = clock.setTimer(pauseMs, wake);
  signal.addEventListener('abort', wake);
  onWakeable?.(wake);
  await promise;
  timer.cancel();
  signal.removeEventListener('abort', wake);
}
