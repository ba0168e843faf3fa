// The rules for automatic splits and merges.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { evenRanges } from '../cluster/hash-ranges.ts';
import type { PartitionInfo } from '../node/shared/api/map.ts';
import { calmPeriods, excessesOf, medianHash, nextUsage, planMerges, type Usage } from './plan.ts';

const limits = { splitBytes: 400, splitWritesPerSecond: 40, partitionsMin: 1 };

/** After periods of a second with these numbers of writes. */
function usageOf(bytes: number, writes: readonly number[] = Array(calmPeriods).fill(0)): Usage {
  return writes.reduce(
    (usage, count) =>
      nextUsage(usage, {
        rangeVersion: 0,
        bytes,
        atMs: usage.atMs + 1_000,
        writeCount: usage.writeCount + count,
      }),
    nextUsage(undefined, { rangeVersion: 0, atMs: 0, bytes, writeCount: 0 }),
  );
}

/** As `target<source`. */
function mergesOf(usages: readonly Usage[], first: Partial<PartitionInfo> = {}): string[] {
  const partitions = evenRanges(usages.length).map(({ partitionId, ...range }) => ({
    ...{ partitionId, range, rangeVersion: 0, replicationFactor: undefined, labels: [] },
    ...(partitionId === 1 && first),
  }));
  const merges = planMerges(partitions, new Map(usages.map((each, at) => [at + 1, each])), limits);
  return merges.map(({ target, source }) => `${target.partitionId}<${source.partitionId}`);
}

test('a partition is too large at once, but too busy only in the second period of one range', () => {
  const unitsOf = (usage: Usage): string[] => excessesOf(usage, limits).map(({ unit }) => unit);
  assert.deepEqual(unitsOf(usageOf(401, [])), ['bytes']);
  for (const writes of [[99], [99, 40], [99, 0, 99]])
    assert.deepEqual(unitsOf(usageOf(400, writes)), []);
  const busy = usageOf(0, [41, 41]);
  assert.deepEqual(unitsOf(busy), ['writes per second']);
  assert.deepEqual(
    unitsOf(nextUsage(busy, { rangeVersion: 1, atMs: 3_000, bytes: 0, writeCount: 999 })),
    [],
  );
});

test('a split is at the median, beside a heavy hash, and leaves no part that could be merged', () => {
  const excess = { unit: 'bytes', amount: 480, limit: 400 } as const;
  assert.equal(medianHash([900, 1, 30, 2, 4, 3], excess), 4);
  assert.equal(medianHash([5, 5, 5, 5, 8, 9], excess), 6);
  assert.equal(medianHash([1, 2, 5, 5, 5, 5], excess), 5);
  assert.equal(medianHash([1, 5, 5, 5, 5, 9], excess), undefined);
  assert.equal(medianHash([5, 5], { ...excess, amount: 1e9 }), undefined);
  assert.equal(medianHash([], excess), undefined);
});

test('neighbours are merged when together they have stayed below a quarter of both limits', () => {
  const empty = usageOf(0);
  assert.deepEqual(mergesOf([49, 50, 0, 100, 1, 0].map((bytes) => usageOf(bytes))), ['2<1', '5<6']);
  assert.deepEqual(mergesOf([empty, usageOf(0, [10, 0, 0, 0, 0])]), []);
  assert.deepEqual(mergesOf([empty, usageOf(0, [10, 9, 0, 0, 0, 0])]), ['1<2']);
  assert.deepEqual(mergesOf([empty, usageOf(0, [0, 0, 0, 0])]), []);
  for (const first of [{ labels: ['ssd'] }, { replicationFactor: 5 }, { rangeVersion: 1 }])
    assert.deepEqual(mergesOf([empty, empty], first), []);
});
