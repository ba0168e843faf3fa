// A write is refused only if it, or the queue that it would join, cannot be served in time. So
// callers that need little are served beside any bulk work, and a burst beside any light work.
// Slow: thousands of calls in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { libraryAt } from '../../compatibility/comparison/libraries.ts';
import { runWorkload } from '../../compatibility/comparison/run.ts';
import type { Source, Workload } from '../../compatibility/comparison/workloads.ts';

const library = await libraryAt();

const light: Source = {
  name: 'light',
  at: 'b',
  calls: { perSecond: 200, seconds: 8 },
  costMs: 0.02,
  timeoutMs: 3_000,
};
const bulk = { name: 'bulk', at: 'a', fromMs: 1_000 } as const;
const longBulk: Source = { ...bulk, calls: { count: 2_400, concurrency: 900 }, costMs: 20 };
const rarely = { fromMs: 20_000, calls: { perSecond: 1, seconds: 8 } };

const workloads: Record<string, Workload> = {
  'another service beside an import that keeps the disks busy': {
    diskBytesPerMs: 3_000,
    sources: [
      { ...bulk, calls: { count: 2_000, concurrency: 200 }, bytes: 9_000 },
      { ...light, service: 'other' },
    ],
  },
  'another service with larger writes beside an import that grows gradually': {
    diskBytesPerMs: 10_000,
    sources: [
      ...[0, 1, 2, 3].map((at) => ({
        ...bulk,
        name: `bulk ${at}`,
        fromMs: 1_000 + 700 * at,
        calls: { count: 600, concurrency: 60 },
        bytes: 30_000,
      })),
      { ...light, service: 'other', calls: { perSecond: 300, seconds: 9 }, bytes: 1_000 },
    ],
  },
  'light calls beside an import into their partition, whose node also writes small entries': {
    seed: 5_037,
    diskBytesPerMs: 3_000,
    sources: [
      { ...bulk, at: 'b', calls: { count: 2_048, concurrency: 256 }, bytes: 11_719 },
      { ...light, at: 'a', calls: { perSecond: 300, seconds: 9 } },
      { name: 'events', at: 'b', action: 'event', calls: { perSecond: 2, seconds: 8 } },
    ],
  },
  'an import before many cheap calls': {
    sources: [
      { ...bulk, calls: { count: 1_000 }, costMs: 4, timeoutMs: 7_500 },
      { ...light, at: 'a', calls: { perSecond: 1_000, seconds: 4.5 }, timeoutMs: 7_500 },
    ],
  },
  'an import beside one that is cancelled': {
    sources: [
      { ...bulk, calls: { count: 1_500 }, costMs: 6 },
      { ...bulk, name: 'other', fromMs: 2_000, calls: { count: 600 }, cancelAtMs: 3_500 },
      { ...light, at: 'a', calls: { perSecond: 5, seconds: 10 }, timeoutMs: 30_000 },
    ],
  },
  ...Object.fromEntries(
    (['timer', 'message'] as const).map((action) => [
      `cheap calls beside a flood of ${action}s`,
      {
        sources: [
          { ...bulk, action, calls: { count: 2_400 }, costMs: 5 },
          { ...light, calls: { perSecond: 200, seconds: 13 }, timeoutMs: 8_000 },
        ],
      },
    ]),
  ),
  "a client's burst of which some calls are refused and retried": {
    seed: 93,
    syncMs: 20,
    sources: [
      { ...bulk, at: 'client', calls: { count: 4_000 }, costMs: 4.5, dearShare: 0.05 },
      { name: 'steady', at: 'client', calls: { perSecond: 50, seconds: 16 }, costMs: 2 },
    ],
  },
  'steady calls after the syncs of the followers have become slow': {
    roundTripMs: 70,
    syncMs: 20,
    sources: [{ ...light, at: 'a', calls: { perSecond: 100, seconds: 14 } }],
    incidents: [{ kind: 'slowSyncs', atMs: 2_000, on: ['b', 'c'], ms: 400 }],
  },
  ...Object.fromEntries(
    [16, 1_000].map((bytes) => [
      `an import of records of ${bytes} bytes after the syncs of the followers have become slow`,
      {
        roundTripMs: 70,
        syncMs: 20,
        sources: [
          { ...light, at: 'a', timeoutMs: 5_000 },
          { ...bulk, fromMs: 3_000, calls: { count: 2_000 }, costMs: 0.1, timeoutMs: 9_000, bytes },
        ],
        incidents: [{ kind: 'slowSyncs', atMs: 500, on: ['b', 'c'], ms: 500 }],
      },
    ]),
  ),
};
for (const [name, workload] of Object.entries(workloads))
  test(`no call fails: ${name}`, async () => {
    const results = await runWorkload(workload, library);
    for (const [source, { codes }] of Object.entries(results)) assert.deepEqual(codes, [], source);
  });

test('a client does not shed the calls for one partition because another is overloaded', async () => {
  const common = { at: 'client', timeoutMs: 3_000 } as const;
  const { hot, cold } = await runWorkload(
    {
      partitions: 2,
      sources: [
        { ...common, name: 'hot', key: 'k1', calls: { perSecond: 200, seconds: 10 }, costMs: 10 },
        { ...common, name: 'cold', key: 'k2', calls: { perSecond: 30, seconds: 10 }, costMs: 0.1 },
      ],
    },
    library,
  );
  assert.ok(hot?.codes.includes('QUEUE_FULL'));
  assert.equal(cold?.failedCount, 0);
});

test('messages and events do not wait for the writes that their node holds', async () => {
  // The commands that begin them come from another node, which holds nothing.
  const { bulk: held, ...others } = await runWorkload(
    {
      sources: [
        longBulk,
        { ...rarely, name: 'messages', at: 'b', action: 'message' },
        { ...rarely, name: 'events', at: 'b', action: 'event' },
      ],
    },
    library,
  );
  assert.ok((held?.p99Ms ?? 0) > 16_000);
  for (const [name, { codes, longestMs }] of Object.entries(others)) {
    assert.deepEqual(codes, [], name);
    assert.ok(longestMs < 5_000, `${name} took ${longestMs} ms`);
  }
});
