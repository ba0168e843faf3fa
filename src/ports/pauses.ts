// Backoff with jitter, for adapters that retry.

import { doubled } from '../base/backoff.ts';
import type { Random } from '../base/random.ts';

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
