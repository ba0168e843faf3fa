// Decides whether a source of calls is served worse than by an earlier release.

import type { Summary } from './run.ts';
import { defaultTimeoutMsOf, type Source, type Workload } from './workloads.ts';

/**
 * A source `fails` if it had no failure before, and has some now. That is only `marginal` if it was
 * close to its timeout before, so that chance decides. `mended` and `quicker` are the reverse
 * cases.
 */
export type Difference = 'fails' | 'marginal' | 'slower' | 'mended' | 'quicker';

/** A call that has needed this share of its timeout was close to it. */
const closeShare = 2 / 3;

export function differenceOf(
  workload: Workload,
  source: Source,
  { before, now }: Record<'before' | 'now', Summary>,
): Difference | undefined {
  if (before.failedCount > 0) return now.failedCount === 0 ? 'mended' : undefined;
  const timeoutMs = source.abortMs ?? source.timeoutMs ?? defaultTimeoutMsOf(workload);
  if (now.failedCount > 0) return before.longestMs > closeShare * timeoutMs ? 'marginal' : 'fails';
  if (isMuchSlower(now, before)) return 'slower';
  return isMuchSlower(before, now) ? 'quicker' : undefined;
}

function isMuchSlower(one: Summary, other: Summary): boolean {
  return one.p99Ms > Math.max(2 * other.p99Ms, other.p99Ms + 500);
}
