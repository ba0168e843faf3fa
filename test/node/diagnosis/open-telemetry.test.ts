// What the SDK of OpenTelemetry gets from a node.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { context, createNoopMeter, metrics, SpanStatusCode, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import {
  AggregationTemporality,
  type Histogram,
  MeterProvider,
  type MetricData,
} from '@opentelemetry/sdk-metrics';
import {
  AlwaysOnSampler,
  type ReadableSpan,
  type SpanProcessor,
  TracerProvider,
} from '@opentelemetry/sdk-trace';
import { must } from '../../../src/base/assert.ts';
import { heldDurationsMax } from '../../../src/node/api/metrics/instruments.ts';
import { rootSpansPerSecondMax } from '../../../src/node/api/metrics/write-spans.ts';
import { electionMs, testSettings, text } from '../../support/node-cluster.ts';
import { PulledMetrics } from '../../support/pulled-metrics.ts';
import { ledCluster } from '../../support/session-cluster.ts';

const data = text('x');
const caller = { traceId: 'a'.repeat(32), spanId: 'b'.repeat(16), traceFlags: 1 };

function inSpan<Result>(work: () => Result, traceFlags = 1): Result {
  return context.with(trace.setSpanContext(context.active(), { ...caller, traceFlags }), work);
}

function recordSpans(t: TestContext, changes: Partial<SpanProcessor> = {}): ReadableSpan[] {
  const spans: ReadableSpan[] = [];
  const onEnd = (span: ReadableSpan) => spans.push(span);
  const spanProcessors = [
    { onStart() {}, onEnd, async forceFlush() {}, async shutdown() {}, ...changes },
  ];
  trace.setGlobalTracerProvider(
    new TracerProvider({ spanProcessors, sampler: new AlwaysOnSampler() }),
  );
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  t.after(() => trace.disable());
  t.after(() => context.disable());
  return spans;
}

function recordMetrics(
  t: TestContext,
  reader = new PulledMetrics(),
): () => Promise<Map<string, MetricData>> {
  metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
  t.after(() => metrics.disable());
  return async () => {
    const { resourceMetrics, errors } = await reader.collect();
    assert.deepEqual(errors, []);
    const all = resourceMetrics.scopeMetrics.flatMap((scope) => scope.metrics);
    return new Map(all.map((metric) => [metric.descriptor.name, metric]));
  };
}

function valuesOf(metric: MetricData | undefined, nodeId: string): unknown[] {
  return (metric?.dataPoints ?? [])
    .filter(({ attributes }) => attributes['node.id'] === nodeId)
    .map(({ value }) => value);
}

const stepsOf = (span: ReadableSpan | undefined) =>
  span?.events.map(({ name }) => name).join(' ') ?? '';

test("a write is one child of its caller's span: on the leader, forwarded, and without a replica (slow)", async (t) => {
  const spans = recordSpans(t);
  await using cluster = await ledCluster();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(electionMs);
  const ways = { a: /^appended$/, b: /^forwarded appended$/, c: /^forwarded( forwarded)?$/ };
  for (const [nodeId, steps] of Object.entries(ways)) {
    const node = cluster.node(nodeId);
    const writes = [
      () => node.route('key').replicate('note', data),
      () => node.route('key').replicate('note', data, { retry: true }),
      () => node.replicate(1, 'note', data, { retry: nodeId === 'c' }),
    ];
    for (const write of writes) {
      const written = inSpan(write);
      assert.equal(spans.length, 0);
      const { index, term } = await cluster.drive(written);
      const span = must(spans.pop(), 'the span has ended');
      assert.deepEqual([span.name, span.parentSpanContext], ['kommander.write', caller]);
      assert.match(stepsOf(span), steps);
      assert.deepEqual(span.attributes, {
        'node.id': nodeId,
        'kommander.partition.id': 1,
        'kommander.log.index': index,
        'kommander.log.term': term,
      });
    }
  }
});

test('the span of a retried write has all attempts, and that of a failed one its code (slow)', async (t) => {
  const spans = recordSpans(t);
  await using cluster = await ledCluster();
  cluster.isolate(['a']);
  const lost = cluster.node('a').replicate(1, 'note', data, { timeoutMs: 50 });
  const retried = inSpan(() => cluster.node('b').replicate(1, 'note', data, { retry: true }));
  await cluster.drive(Promise.allSettled([lost, retried]));
  assert.deepEqual(
    spans.map(({ status }) => status.code),
    [SpanStatusCode.ERROR, SpanStatusCode.UNSET],
  );
  assert.equal(spans[0]?.attributes['error.type'], 'PROPOSAL_TIMEOUT');
  assert.equal(spans[0]?.attributes['kommander.may_have_committed'], true);
  assert.match(stepsOf(spans[1]), /^forwarded attempt_failed .*appended$/);
});

test('all writes of a sampled trace have spans, none of an unsampled one, and a sample of the others', async (t) => {
  const spans = recordSpans(t);
  await using cluster = await ledCluster({}, { nodes: 1 });
  const spanCount = async (): Promise<number> => {
    await cluster.run(electionMs);
    await cluster.drive(
      Promise.all(Array.from({ length: 50 }, () => cluster.node('a').replicate(1, 'note', data))),
    );
    return spans.splice(0).length;
  };
  assert.deepEqual(
    [await inSpan(spanCount), await inSpan(spanCount, 0), await spanCount()],
    [50, 0, rootSpansPerSecondMax],
  );
  assert.equal(await spanCount(), 0);
  await cluster.run(1_000);
  assert.equal(await spanCount(), rootSpansPerSecondMax);
});

for (const step of ['onStart', 'onEnd']) {
  test(`an exception in ${step} of a span processor is logged, and the write succeeds`, async (t) => {
    recordSpans(t, { [step]: () => assert.fail('broken') });
    await using cluster = await ledCluster({}, { nodes: 1 });
    await cluster.drive(cluster.node('a').replicate(1, 'note', data));
    assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'telemetry-failed'));
  });
}

test('a provider that fails is logged once, and the node works without it', async (t) => {
  metrics.setGlobalMeterProvider({ getMeter: () => assert.fail('broken') });
  t.after(() => metrics.disable());
  await using cluster = await ledCluster({}, { nodes: 1 });
  await cluster.run(electionMs);
  await cluster.drive(cluster.node('a').replicate(1, 'note', data));
  assert.equal(
    cluster.seat('a').observed.filter(({ name }) => name === 'telemetry-failed').length,
    1,
  );
});

test('a provider that is registered late gets the same metrics as `metrics()` (slow)', async (t) => {
  await using cluster = await ledCluster();
  const node = cluster.node('a');
  const collect = recordMetrics(t);
  await cluster.run(electionMs);
  for (const seat of cluster.seats.values()) seat.disk.latencyMs = 20;
  await cluster.drive(node.replicate(1, 'note', data));
  await cluster.drive(node.read(1));
  const own = node.metrics().filter(({ points }) => points.length > 0);
  const collected = await collect();
  for (const { name, kind, unit, points } of own) {
    assert.equal(collected.get(name)?.descriptor.unit, unit);
    const values = valuesOf(collected.get(name), 'a');
    if (kind !== 'histogram')
      assert.deepEqual(
        values,
        points.map(({ value }) => value),
        name,
      );
    if (name !== 'kommander.write.duration') continue;
    const { sum, buckets } = values[0] as Histogram;
    assert.equal(sum, points[0]?.value);
    assert.deepEqual(
      [...buckets.boundaries, Infinity],
      points[0]?.buckets?.map(({ bound }) => bound),
    );
  }
});

test('durations are recorded without a collection when many are held, and at the close', async (t) => {
  const meter = createNoopMeter();
  const { mock } = t.mock.method(meter.createHistogram('all are the same'), 'record');
  metrics.setGlobalMeterProvider({ getMeter: () => meter });
  t.after(() => metrics.disable());
  await using cluster = await ledCluster({}, { nodes: 1 });
  await cluster.run(heldDurationsMax * testSettings.tickMs);
  assert.equal(mock.callCount(), heldDurationsMax);
  await cluster.close('a');
  assert.ok(mock.callCount() > heldDurationsMax);
});

test('a finding that has ended falls to 0, and a closed node is no longer observed (slow)', async (t) => {
  const collect = recordMetrics(
    t,
    new PulledMetrics({ aggregationTemporalitySelector: () => AggregationTemporality.DELTA }),
  );
  await using cluster = await ledCluster();
  const observed = async (name: string, nodeId: string): Promise<unknown[]> => {
    await cluster.run(10 * electionMs);
    return valuesOf((await collect()).get(`kommander.${name}`), nodeId);
  };
  assert.deepEqual(await observed('info', 'c'), [1]);
  await cluster.close('c');
  assert.deepEqual(await observed('info', 'c'), []);
  assert.deepEqual(await observed('findings', 'a'), [1]);
  await cluster.open('c');
  assert.deepEqual(await observed('findings', 'a'), [0]);
});
