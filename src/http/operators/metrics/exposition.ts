// Metrics in the text format of Prometheus, with the usual ones of a Node.js process. The
// Prometheus client is loaded with the server: loading it at the first scrape would block a running
// node.

import { collectDefaultMetrics, Registry } from '@prometheus-io/client';
import { utf8Bytes } from '../../../base/bytes.ts';
import type { WholeAnswer } from '../../../net/index.ts';
import type { Metric, MetricPoint } from '../../../node/shared/api/metrics.ts';
import { prometheusName, underscored } from './names.ts';

const processRegistry = new Registry();
// The client's two timers for the event loop cannot be turned off, only slowed.
// `kommander.timer.delay` needs none.
const dayMs = 86_400_000;
collectDefaultMetrics({
  register: processRegistry,
  eventLoopMonitoringPrecision: dayMs,
  eventLoopUtilizationTimeout: dayMs,
});
for (const { name } of processRegistry.getMetricsAsArray())
  if (!/^(?:process|nodejs_(?:heap_size|external|gc|version))_/.test(name))
    processRegistry.removeSingleMetric(name);

export async function metricsAnswer(metrics: readonly Metric[]): Promise<WholeAnswer> {
  const families = metrics.map((metric) => {
    const name = prometheusName(metric);
    const values = metric.points.flatMap((point) => samplesOf(name, point));
    return { name, help: metric.description, type: metric.kind, values };
  });
  // `aggregate` is the client's way to take values that were counted elsewhere.
  const registry = Registry.merge([Registry.aggregate([families]), processRegistry]);
  const headers = { 'content-type': registry.contentType };
  return { status: 200, headers, body: utf8Bytes(await registry.metrics()) };
}

function samplesOf(name: string, { attributes, value, buckets }: MetricPoint): object[] {
  const labels = Object.fromEntries(
    Object.entries(attributes).map(([label, text]) => [underscored(label), text]),
  );
  if (buckets === undefined) return [{ labels, value }];
  return [
    ...buckets.map(({ bound, count }) => ({
      metricName: `${name}_bucket`,
      labels: { ...labels, le: Number.isFinite(bound) ? bound : '+Inf' },
      value: count,
    })),
    { metricName: `${name}_sum`, labels, value },
    { metricName: `${name}_count`, labels, value: buckets.at(-1)?.count },
  ];
}
