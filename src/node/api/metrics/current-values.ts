// Computes the current value of each metric in `table.ts`. This work is done when somebody asks,
// never on the path of a write.

import type { Histogram, Metric, MetricPoint } from '../../shared/index.ts';
import { bucketBoundsMs } from '../../shared/index.ts';
import { ownReport } from '../diagnosis/methods.ts';
import type { Api } from '../state/context.ts';
import { replicaTotals } from './replica-totals.ts';
import { measureRow } from './rows.ts';
import { type HistogramRow, metricTable } from './table.ts';

export const bucketBoundsSeconds: readonly number[] = bucketBoundsMs.map((ms) => ms / 1_000);

export function metricsOf(api: Api): Metric[] {
  const report = ownReport(api);
  const facts = { api, report, findings: report.findings, totals: replicaTotals(api) };
  return metricTable.map((row) =>
    row.kind === 'histogram' ? histogramOf(api, row) : measureRow(report.nodeId, row, facts),
  );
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
