// The table of metrics as instruments of OpenTelemetry. Counters and gauges are observed when the
// SDK collects. The API has no observable histogram, so durations are buffered until the collection
// and recorded in one loop, which is cheaper than one by one.
//
// Metrics are counted in plain numbers, because a counter of OpenTelemetry's SDK looks up its
// labels at every call.

import type { BatchObservableResult, Histogram, Meter, Observable } from '@opentelemetry/api';
import type { NodeId } from '../../../ports/transport.ts';
import type { Instruments, Metric, MetricPoint } from '../../shared/index.ts';
import { bucketBoundsSeconds } from './current-values.ts';
import { type HistogramRow, metricTable } from './table.ts';

export const heldDurationsMax = 256;

export function openInstruments(
  nodeId: NodeId,
  meter: Meter,
  metrics: () => Metric[],
): Instruments {
  const histograms = new Map<HistogramRow['duration'], Histogram>();
  const observables = new Map<string, Observable>();
  const advice = { explicitBucketBoundaries: [...bucketBoundsSeconds] };
  for (const row of metricTable) {
    const { name, unit, description } = row;
    if (row.kind === 'histogram')
      histograms.set(row.duration, meter.createHistogram(name, { unit, description, advice }));
    else if (row.kind === 'counter')
      observables.set(name, meter.createObservableCounter(name, { unit, description }));
    else observables.set(name, meter.createObservableGauge(name, { unit, description }));
  }
  const attributes = { 'node.id': nodeId };
  const bufferedDurations: Parameters<Instruments['record']>[] = [];
  const flush = (): void => {
    for (const [name, durationMs, labels] of bufferedDurations.splice(0))
      histograms.get(name)?.record(durationMs / 1_000, { ...attributes, ...labels });
  };
  const observe = observerOf(metrics, observables);
  const collect = (result: BatchObservableResult): void => {
    flush();
    observe(result);
  };
  meter.addBatchObservableCallback(collect, [...observables.values()]);
  return {
    record(...given) {
      if (bufferedDurations.push(given) >= heldDurationsMax) flush();
    },
    close() {
      flush();
      meter.removeBatchObservableCallback(collect, [...observables.values()]);
    },
  };
}

/**
 * A series that has ended gets a last value of 0: SDKs repeat the last one, and a finding would
 * never clear.
 */
function observerOf(
  metrics: () => Metric[],
  observables: ReadonlyMap<string, Observable>,
): (result: BatchObservableResult) => void {
  const lastPoints = new Map<string, readonly MetricPoint[]>();
  const keyOf = ({ attributes }: MetricPoint): string => JSON.stringify(attributes);
  return (result) => {
    for (const { name, points } of metrics()) {
      const observable = observables.get(name);
      if (observable === undefined) continue;
      const present = new Set(points.map(keyOf));
      for (const point of lastPoints.get(name) ?? [])
        if (!present.has(keyOf(point))) result.observe(observable, 0, point.attributes);
      for (const { value, attributes } of points) result.observe(observable, value, attributes);
      lastPoints.set(name, points);
    }
  };
}
