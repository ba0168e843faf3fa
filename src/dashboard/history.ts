// Turns each poll of the cluster into a data point for the plots, from the growth of each node's
// counters since its last report. A node that has restarted is left out.

import type { ClusterOverview, NodeReport } from '../index.ts';

export const historyMsMax = 600_000;

export type MetricName =
  | 'writes'
  | 'reads'
  | 'failures'
  | 'writeMedianMs'
  | 'writeTailMs'
  | 'readTailMs'
  | 'syncMedianMs'
  | 'syncTailMs'
  | 'lagEntries';

/**
 * Rates are per second, and a tail is the 99th percentile. What was not measured is undefined: a
 * gap, not a zero.
 */
export type Point = { readonly atMs: number; readonly slowestDisk?: string | undefined } & {
  readonly [Name in MetricName]?: number | undefined;
};

interface PollResults {
  readonly atMs: number;
  /**
   * The last report of each node. It may be older than the last poll: a slow node misses polls, and
   * must not drop out of the plots.
   */
  readonly previousReports: readonly NodeReport[];
  readonly cluster: ClusterOverview;
}

type Meters = NodeReport['meters'];
type Pair = { readonly from: NodeReport; readonly to: NodeReport };

export function withPoint(points: readonly Point[], answers: PollResults): readonly Point[] {
  const kept = points.filter(
    ({ atMs }) => atMs < answers.atMs && answers.atMs - atMs <= historyMsMax,
  );
  return [...kept, pointOf(answers)];
}

/** The reports that serve as `previousReports` for the next answer. */
export function lastReports({ previousReports, cluster }: PollResults): readonly NodeReport[] {
  return cluster.nodes.flatMap(
    ({ nodeId, report }) => report ?? previousReports.filter((each) => each.nodeId === nodeId),
  );
}

/** Round times for the axis of a plot that ends at `endMs`, four at most. */
export function ticksOf(endMs: number, spanMs: number): number[] {
  const stepMs = 1_000 * ([10, 15, 30, 60, 120].find((step) => spanMs < 4_000 * step) ?? 180);
  const lastMs = endMs - (endMs % stepMs);
  return [3, 2, 1, 0]
    .map((back) => lastMs - back * stepMs)
    .filter((atMs) => atMs >= endMs - spanMs);
}

function pointOf({ atMs, previousReports, cluster }: PollResults): Point {
  const pairs = cluster.nodes.flatMap(({ nodeId, report: to }) => {
    const from = previousReports.find((report) => report.nodeId === nodeId);
    return from && to && to.uptimeMs > from.uptimeMs ? [{ from, to }] : [];
  });
  if (pairs.length === 0) return { atMs };
  const failed = (calls: Meters['writes']): number => sum(Object.values(calls.failures));
  // The sync tail is that of the slowest node. A slow disk has so few samples that it would vanish
  // in a percentile over all nodes.
  const [slowest] = pairs
    .map((pair) => ({ nodeId: pair.to.nodeId, ms: quantileMs([pair], 'sync', 0.99) ?? 0 }))
    .filter(({ ms }) => ms > 0)
    .sort((a, b) => b.ms - a.ms);
  const led = cluster.partitions.filter(({ leader }) => leader !== undefined);
  return {
    atMs,
    writes: rate(pairs, ({ writes }) => writes.count - failed(writes)),
    reads: rate(pairs, ({ reads }) => reads.count - failed(reads)),
    failures: rate(pairs, ({ writes, reads }) => failed(writes) + failed(reads)),
    writeMedianMs: quantileMs(pairs, 'write', 0.5),
    writeTailMs: quantileMs(pairs, 'write', 0.99),
    readTailMs: quantileMs(pairs, 'read', 0.99),
    syncMedianMs: quantileMs(pairs, 'sync', 0.5),
    syncTailMs: slowest?.ms,
    slowestDisk: slowest?.nodeId,
    lagEntries: largest(led.map((row) => (row.isLagUnknown ? Number.NaN : row.lagEntries))),
  };
}

function rate(pairs: readonly Pair[], counter: (meters: Meters) => number): number {
  return sum(
    pairs.map((pair) => (1_000 * growth(pair, counter)) / (pair.to.uptimeMs - pair.from.uptimeMs)),
  );
}

function quantileMs(
  pairs: readonly Pair[],
  name: keyof Meters['durations'],
  quantile: number,
): number | undefined {
  const boundsMs = pairs[0]?.to.meters.bucketBoundsMs ?? [];
  const counts = Array.from({ length: boundsMs.length + 1 }, (_, at) =>
    sum(pairs.map((pair) => growth(pair, ({ durations }) => durations[name].counts[at] ?? 0))),
  );
  return quantileIn(counts, boundsMs, quantile);
}

/** Interpolates within a bucket, as `histogram_quantile` of Prometheus does. */
export function quantileIn(
  counts: readonly number[],
  boundsMs: readonly number[],
  quantile: number,
): number | undefined {
  let rank = quantile * sum(counts);
  for (const [at, count] of counts.entries()) {
    const lowMs = boundsMs[at - 1] ?? 0;
    if (count > 0 && rank <= count)
      return lowMs + (((boundsMs[at] ?? lowMs) - lowMs) * rank) / count;
    rank -= count;
  }
  return undefined;
}

function growth({ from, to }: Pair, counter: (meters: Meters) => number): number {
  return Math.max(0, counter(to.meters) - counter(from.meters));
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

/** Undefined if any of the values is not known. */
function largest(values: readonly number[]): number | undefined {
  if (values.length === 0 || !values.every(Number.isFinite)) return undefined;
  return values.reduce((a, b) => Math.max(a, b));
}
