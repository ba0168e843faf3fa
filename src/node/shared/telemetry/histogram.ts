// Counts durations in fixed buckets. All histograms have the same bounds, so histograms of
// different nodes and times can be added and subtracted.

import type { Histogram } from '../api/metrics.ts';

/** Inclusive upper bounds. One more bucket takes longer durations. */
export const bucketBoundsMs: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000,
];

export function newHistogram(): Histogram {
  return { counts: [...bucketBoundsMs.map(() => 0), 0], count: 0, sumMs: 0 };
}

export function addDuration(histogram: Histogram, durationMs: number): void {
  let at = 0;
  while (at < bucketBoundsMs.length && durationMs > (bucketBoundsMs[at] as number)) at += 1;
  histogram.counts[at] = (histogram.counts[at] ?? 0) + 1;
  histogram.count += 1;
  histogram.sumMs += durationMs;
}
