// Latencies as counts in buckets that are 2.2 % wide, so that those of several processes and rounds
// can be added. The drivers in `peers/` use the same buckets.

import { rounded, sum } from './statistics.ts';

/**
 * Bucket n counts the calls that took 2^(n / 32) µs or a little longer. The outer two take all that
 * is beyond.
 */
export type Latencies = readonly number[];

const bucketsPerDoubling = 32;
const bucketCount = 1_024;
const barWidth = 50;

export function noLatencies(): number[] {
  return Array.from({ length: bucketCount }, () => 0);
}

export function noteLatency(latencies: number[], ms: number): void {
  const bucket = Math.floor(bucketsPerDoubling * Math.log2(Math.max(1, ms * 1_000)));
  const at = Math.min(bucket, bucketCount - 1);
  latencies[at] = (latencies[at] ?? 0) + 1;
}

export function mergeLatencies(parts: readonly Latencies[]): Latencies {
  return noLatencies().map((_, at) => sum(parts.map((part) => part[at] ?? 0)));
}

/**
 * The time within which `share` (above 0, up to 1) of the calls were answered; NaN without calls.
 */
export function quantileMs(latencies: Latencies, share: number): number {
  let leftCount = sum(latencies) * share;
  for (const [at, count] of latencies.entries()) {
    leftCount -= count;
    if (count > 0 && leftCount <= 0) return bucketStartMs(at + 0.5);
  }
  return Number.NaN;
}

/** One bar for each doubling, from the fastest call to the slowest. */
export function histogramLines(latencies: Latencies): readonly string[] {
  const total = sum(latencies);
  const lines: string[] = [];
  for (
    let end = bucketsPerDoubling, shownCount = 0;
    shownCount < total;
    end += bucketsPerDoubling
  ) {
    const count = sum(latencies.slice(end - bucketsPerDoubling, end));
    shownCount += count;
    if (shownCount === 0) continue;
    const bound = `< ${bucketStartMs(end)} ms`.padStart(14);
    const percent = ((100 * count) / total).toFixed(2).padStart(7);
    lines.push(`${bound}${percent} % ${'█'.repeat(Math.ceil((barWidth * count) / total))}`);
  }
  return lines;
}

function bucketStartMs(bucket: number): number {
  return rounded(2 ** (bucket / bucketsPerDoubling) / 1_000);
}
