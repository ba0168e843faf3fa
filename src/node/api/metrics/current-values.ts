// Computes the current value of each metric in `table.ts`. This work is done when somebody asks,
// never on the path of a write.

import type { NodeId } from '../../../ports/transport.ts';
import type { Finding, Histogram, Metric, MetricPoint } from '../../shared/index.ts';
import { bucketBoundsMs } from '../../shared/index.ts';
import { ownReport } from '../diagnosis/methods.ts';
import type { Api } from '../state/context.ts';
import { replicaTotals } from './replica-totals.ts';
import { findingsRow, type HistogramRow, metricTable, type ValueRow } from './table.ts';

export const bucketBoundsSeconds: readonly number[] = bucketBoundsMs.map((ms) => ms / 1_000);

export function metricsOf(api: Api): Metric[] {
  const report = ownReport(api);
  const facts = { api, report, findings: report.findings, totals: replicaTotals(api) };
  return metricTable.map((row) =>
    row.kind === 'histogram' ? histogramOf(api, row) : measureRow(report.nodeId, row, facts),
  );
}

/**
 * The metric `kommander.findings`, for a server that has findings of its own before its node has
 * opened.
 */
export function findingsMetric(nodeId: NodeId, findings: readonly Finding[]): Metric {
  return measureRow(nodeId, findingsRow, { findings });
}

function measureRow<Input>(nodeId: NodeId, row: ValueRow<Input>, facts: Input): Metric {
  const { labels = [], measure, ...described } = row;
  const result = measure(facts);
  const series = typeof result === 'object' ? result : [[result] as const];
  const points = series.flatMap(([value, ...labelValues]) => {
    const labelAttributes = Object.fromEntries(
      labels.map((label, at) => [label, labelValues[at] ?? '']),
    );
    return value === undefined
      ? []
      : [{ attributes: { 'node.id': nodeId, ...labelAttributes }, value }];
  });
  return { ...described, points };
}

function histogramOf({ meters, settings }: Api, row: HistogramRow): Metric {
  const { duration, labels: _, ...described } = row;
  const pointOf = ({ counts, sumMs }: Histogram, labels?: object): MetricPoint => {
    let count = 0;
    const buckets = counts.map((own, at) => {
      count += own;
      return { bound: bucketBoundsSeconds[at] ?? Number.POSITIVE_INFINITY, count };
    });
    return { attributes: { 'node.id': settings.nodeId, ...labels }, value: sumMs / 1_000, buckets };
  };
  const points =
    duration === 'call'
      ? (meters.services ?? []).map(({ machine, name, duration: own }) =>
          pointOf(own, { machine, name }),
        )
      : [pointOf(meters.durations[duration])];
  return { ...described, points };
}
