// How what segments say of a partition is put together, where there is much of it.

import assert from 'node:assert/strict';
import process from 'node:process';
import { test } from 'node:test';
import type { MergedPartition } from './merge.ts';
import { finishMerge, mergeSegment } from './merge.ts';
import { emptySummary, type SegmentSummary, type SummaryRun } from './summary.ts';

function summaryWith(runs: { readonly movedRuns?: SummaryRun[]; readonly runs?: SummaryRun[] }) {
  const summary: SegmentSummary = emptySummary();
  const rest = {
    hardState: undefined,
    base: undefined,
    discardedAt: undefined,
    compaction: undefined,
  };
  summary.partitions.set(1, { ...rest, cutIndex: 0, movedRuns: [], runs: [], ...runs });
  return summary;
}

/** Runs of one entry each. */
function runsAt(indexes: readonly number[]): SummaryRun[] {
  return indexes.map((firstIndex) => ({
    ...{ firstIndex, term: 1, entryCount: 1, offset: 0, byteLength: 50 },
  }));
}

function gathered(summaries: readonly SegmentSummary[]): readonly (readonly [number, number])[] {
  const partitions = new Map<number, MergedPartition>();
  for (const [at, summary] of summaries.entries())
    mergeSegment(partitions, new Map(), { number: at + 1, summary });
  const runs = partitions.get(1)?.runs ?? [];
  return runs.map(({ firstIndex, segmentNumber }) => [firstIndex, segmentNumber]);
}

test('copies replace the runs that they are copies of, or fill the gap if those are gone', () => {
  const summaries = [
    summaryWith({ runs: runsAt([4, 5, 6, 9]) }),
    summaryWith({ movedRuns: runsAt([1, 2, 5, 7, 10]) }),
  ];
  assert.deepEqual(gathered(summaries), [
    ...[1, 2].map((index) => [index, 2]),
    [4, 1],
    [5, 2],
    [6, 1],
    [7, 2],
    [9, 1],
    [10, 2],
  ]);
});

test('a segment full of copies joins a long log in one pass (slow)', () => {
  const copyCount = 10_000;
  const indexes = Array.from({ length: 1_000_000 }, (_, i) => i + 1);
  const summaries = [
    summaryWith({ runs: runsAt(indexes.slice(copyCount)) }),
    summaryWith({ movedRuns: runsAt(indexes.slice(0, copyCount)) }),
  ];
  const before = process.cpuUsage();
  assert.equal(gathered(summaries).length, indexes.length);
  // Inserting them one by one took half a minute.
  assert.ok(process.cpuUsage(before).user < 5_000_000);
});

test('a log whose term falls is reported as damage', () => {
  const partitions = new Map<number, MergedPartition>();
  const runs = runsAt([1, 2]).map((run) => ({ ...run, term: 3 - run.firstIndex }));
  mergeSegment(partitions, new Map(), { number: 1, summary: summaryWith({ runs }) });
  assert.throws(() => finishMerge(partitions.get(1) ?? assert.fail(), undefined), {
    code: 'WAL_CORRUPT',
    message: /term falls to 1/,
  });
});
