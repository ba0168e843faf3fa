// The arithmetic and the checks of the cluster benchmark, on clusters that only pretend.

import assert from 'node:assert/strict';
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { alternate, isSteady, type Outcome } from '../../benchmarks/support/alternation.ts';
import { CallRecord } from '../../benchmarks/support/call-record.ts';
import type {
  Candidate,
  Case,
  Reading,
  RunningCluster,
} from '../../benchmarks/support/candidate.ts';
import {
  histogramLines,
  mergeLatencies,
  noLatencies,
  noteLatency,
  quantileMs,
} from '../../benchmarks/support/latencies.ts';
import { OpenLoop } from '../../benchmarks/support/open-loop.ts';
import { plot } from '../../benchmarks/support/plot.ts';
import { measureRound } from '../../benchmarks/support/round.ts';
import { markdownTable } from '../../benchmarks/support/table.ts';

const asked: Case = { operation: 'write', caller: 'leader', partitions: 1, bytes: 16, inFlight: 1 };
const timing = { warmUpMs: 0, measureMs: 0 };

/** Two nodes whose clocks move by a second at every reading under load. */
function pretended(
  perSecond: number,
  changed: (seconds: number) => Partial<Reading> = () => ({}),
  onLoad?: () => void,
): RunningCluster {
  let [seconds, step] = [0, 0];
  return {
    pids: [],
    endpoints: [],
    async startLoad() {
      step = 1;
      onLoad?.();
    },
    async stopLoad() {
      step = 0;
    },
    async readings() {
      seconds += step;
      return [seconds * perSecond, 0].map((completedCount) => ({
        atMs: seconds * 1_000,
        cpuMicros: seconds * 1e6,
        completedCount,
        appliedCount: seconds * perSecond,
        failures: {},
        latencies: [],
        ...changed(seconds),
      }));
    },
    async [Symbol.asyncDispose]() {},
  };
}

test('costs are sums over the nodes, and one that is not counted is not zero', async () => {
  const round = await measureRound(pretended(500), asked, timing);
  assert.deepEqual(
    [round.perSecond, round.cpuMicrosPerEntry, round.syncsPerEntry],
    [500, 4_000, Number.NaN],
  );
});

test('a round fails if the nodes applied more than was acknowledged', async () => {
  const cluster = pretended(5, (seconds) => ({ appliedCount: 6 * seconds }));
  await assert.rejects(measureRound(cluster, asked, timing), /10 writes .* applied 12, 12/);
});

test('candidates take turns in both orders, and a disturbed round is marked after three attempts', async (context) => {
  context.mock.method(console, 'error', () => {});
  let order = '';
  const candidate = (name: string, perSecond: number, changes: number): Candidate => ({
    name,
    canRun: () => perSecond > 0,
    start: async () =>
      pretended(
        perSecond,
        (seconds) => ({ leaderChanges: changes * seconds }),
        () => {
          order += name;
        },
      ),
  });
  const candidates = [candidate('a', 600, 0), candidate('b', 200, 1), candidate('c', 0, 0)];
  const schedule = {
    ...timing,
    warmUpMs: 1,
    roundCount: 2,
    directory: mkdtempSync(join(tmpdir(), 'rounds-')),
  };
  for await (const outcome of alternate(candidates, [asked], schedule))
    assert.match(markdownTable([outcome]), /\| 600 \| – \| 3,333 \| 200\? \(3\.00×\) \|$/);
  assert.equal(order, ['ab', 'abbb', 'bbba'].join(''));
});

test('a warm-up ends when a call has stopped getting cheaper, and not at a short disturbance', () => {
  const endOf = (costs: readonly number[]) =>
    costs.findIndex((_, at) => isSteady(costs.slice(0, at + 1))) + 1;
  const falling = Array.from({ length: 90 }, (_, second) => 28 + 100 * 0.85 ** second);
  assert.ok((falling[endOf(falling) - 1] ?? 0) - 28 < 0.5);
  assert.ok(endOf(falling) > 30);
  assert.equal(endOf(falling.with(11, 80).with(12, 80)), endOf(falling));
  assert.equal(endOf(falling.map(() => 28)), 12);
});

test('a candidate that is not steady in time is marked', async () => {
  const candidate: Candidate = { name: 'a', canRun: () => true, start: async () => pretended(600) };
  const directory = mkdtempSync(join(tmpdir(), 'rounds-'));
  const schedule = { ...timing, steadyMsMax: 1, roundCount: 1, directory };
  const outcomes: Outcome[] = [];
  for await (const outcome of alternate([candidate], [asked], schedule)) outcomes.push(outcome);
  assert.match(markdownTable(outcomes), /\| 600\? \|/);
});

test('latencies of several processes add up, and quantiles are right to 2 %', () => {
  const [fast, slow] = [noLatencies(), noLatencies()];
  for (let ms = 1; ms <= 1_000; ms++) noteLatency(ms <= 900 ? fast : slow, ms);
  const all = mergeLatencies([fast, slow]);
  for (const ms of [1, 500, 990, 1_000])
    assert.ok(Math.abs(quantileMs(all, ms / 1_000) / ms - 1) < 0.02);
  assert.match(histogramLines(all).join('\n'), /^ +< 1.02 ms +0.10 %.*< 1049 ms +47.60 % █{24}$/s);
});

test('an open loop has a bounded number of calls under way', async () => {
  const [record, answer] = [new CallRecord(), Promise.withResolvers<void>()];
  const loop = new OpenLoop(record, { perSecond: 1e8 }, () => answer.promise);
  await pause(5);
  const stopped = loop.stop();
  answer.resolve();
  await stopped;
  assert.equal(record.completedCount, 16_384);
});

test('a plot spaces powers of ten evenly, and leaves out a point without a figure', () => {
  const points = [1, 10, Number.NaN, 100].map((y, at) => ({
    line: 'a',
    x: 10 ** at,
    figures: { y },
    doubts: '',
  }));
  assert.match(plot({ title: 'x', scale: 'log' }, points), /points="52,164 120,99 256,34"/);
});
