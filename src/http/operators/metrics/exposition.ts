// Metrics in the text format of Prometheus, with the usual ones of a Node.js process. The
// Prometheus client is loaded with the server: loading it at the first scrape would block a running
// node. Its entry loads 90 modules, a tenth of a server's start, so only these are imported.

// oxlint-disable-next-line triple-slash-reference -- Declarations of modules cannot be imported.
/// <reference path="./client-modules.d.ts" />

import gc from '@prometheus-io/client/lib/metrics/gc.js';
import heap from '@prometheus-io/client/lib/metrics/heapSizeAndUsed.js';
import memory from '@prometheus-io/client/lib/metrics/osMemoryHeap.js';
import filesMax from '@prometheus-io/client/lib/metrics/processMaxFileDescriptors.js';
import openFiles from '@prometheus-io/client/lib/metrics/processOpenFileDescriptors.js';
import startTime from '@prometheus-io/client/lib/metrics/processStartTime.js';
import version from '@prometheus-io/client/lib/metrics/version.js';
import Registry from '@prometheus-io/client/lib/registry.js';
import { utf8Bytes } from '../../../base/bytes.ts';
import type { WholeAnswer } from '../../../net/index.ts';
import type { Metric, MetricPoint } from '../../../node/shared/api/metrics.ts';
import { prometheusName, underscored } from './names.ts';

const processRegistry = new Registry();
for (const addTo of [startTime, memory, openFiles, filesMax, heap, version, gc])
  addTo(processRegistry);

export async function metricsAnswer(metrics: readonly Metric[]): Promise<WholeAnswer> {
  const families = [...metrics, ...cpuMetrics()].map((metric) => {
    const name = prometheusName(metric);
    const values = metric.points.flatMap((point) => samplesOf(name, point));
    return { name, help: metric.description, type: metric.kind, values };
  });
  // `aggregate` is the client's way to take values that were counted elsewhere.
  const registry = Registry.merge([Registry.aggregate([families]), processRegistry]);
  const headers = { 'content-type': registry.contentType };
  return { status: 200, headers, body: utf8Bytes(await registry.metrics()) };
}

/** The client's own module for these would load OpenTelemetry. */
function cpuMetrics(): Metric[] {
  const { user, system } = process.cpuUsage();
  const counter = (name: string, part: string, microseconds: number): Metric => ({
    name,
    kind: 'counter',
    unit: 's',
    description: `Total ${part} CPU time spent in seconds.`,
    points: [{ attributes: {}, value: microseconds / 1e6 }],
  });
  return [
    counter('process.cpu.user', 'user', user),
    counter('process.cpu.system', 'system', system),
    counter('process.cpu', 'user and system', user + system),
  ];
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
