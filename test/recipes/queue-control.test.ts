// Finding, cancelling and promoting jobs, pausing and draining queues, and what a node reports of
// its queues, schedules and locks.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { KommanderNode } from '../../src/index.ts';
import { waitingSinceMs } from '../../src/recipes/jobs/ages.ts';
import { drainLimits } from '../../src/recipes/jobs/job-removal.ts';
import type { FoundItem } from '../../src/recipes/jobs/job-search.ts';
import { runQuery } from '../../src/recipes/node/all-operations.ts';
import { healthOf, seriesLimits } from '../../src/recipes/node/health.ts';
import type { OperationCall } from '../../src/recipes/operation.ts';
import type { Drained } from '../../src/recipes/queues/control.ts';
import { limits } from '../../src/recipes/state.ts';
import type { Page } from '../../src/recipes/watching/lists.ts';
import { type Overview, shownMax } from '../../src/recipes/watching/overview.ts';
import { troubleThresholds } from '../../src/recipes/watching/troubles.ts';
import { recipeTest, switchedMachine } from '../support/recipe-stage.ts';

const startMs = Date.UTC(2030, 0);

/** The machine alone, with short forms for the queue `q`. */
function machine() {
  const { run, ...rest } = switchedMachine(startMs);
  const { state } = rest;
  state.queuedSize = 0;
  const ask = <Answer>(kind: string, fields: object) =>
    runQuery(state, { kind, name: 'q', ...fields } as OperationCall) as Answer;
  const write = <Result>(kind: string, fields: object = {}) =>
    run(kind, { name: 'q', ...fields }) as Result;
  return {
    ...rest,
    ask,
    write,
    push: (fields: object = {}) => write<number>('queue.add', { value: '"id":1,', ...fields }),
    pushMany: (count: number, settings: object = {}): void => {
      for (let left = count; left > 0; left -= 250)
        write('queue.addAll', {
          jobs: Array(Math.min(left, 250)).fill({ json: '0', ...settings }),
        });
    },
    take: () =>
      write<{ id: number; token: number } | undefined>('queue.take', { nodeId: 'a', leaseMs: 100 }),
    causesAt: (nowMs: number) => healthOf(state, nowMs)?.findings.map(({ cause }) => cause),
  };
}

test('a job is found and cancelled wherever it waits, and the others keep their order', () => {
  const { state, ask, write, push, take } = machine();
  const ids = Array.from({ length: 1_600 }, () => push());
  // Unpacked, in the first and second page, and in the tail; and then all that a page has left.
  const gone = new Set([1, 500, 1_024, 1_025, 1_400, 1_600, ...ids.slice(1_025, 1_280)]);
  for (const id of gone) {
    assert.equal(ask<FoundItem>('queue.find', { id }).item.id, id);
    assert.equal(write('queue.cancel', { id }), true);
  }
  assert.deepEqual(
    [ask('queue.find', { id: 1_400 }), write('queue.cancel', { id: 1_400 })],
    [undefined, false],
  );
  const left = ids.filter((id) => !gone.has(id));
  const page = ask<FoundItem[]>('queue.jobs', { state: 'ready', offset: 1_000, limit: 1_000 });
  assert.deepEqual(
    page.map(({ item }) => item.id),
    left.slice(1_000),
  );
  for (const id of left) {
    const job = must(take(), 'it is ready');
    assert.equal(job.id, id);
    if (id === 2) assert.equal(write('queue.cancel', { id }), false, 'it is taken');
    write('queue.finish', job);
  }
  assert.deepEqual([state.queues.size, state.queuedSize], [0, 0]);
  for (const wrong of [{ offset: 100_001 }, { limit: 1_001 }, { state: 'done' }])
    assert.throws(() => ask('queue.jobs', { state: 'ready', offset: 0, limit: 1, ...wrong }), {
      code: 'INVALID_ARGUMENT',
    });
});

test('delayed jobs keep a timer when the first of them leaves, and none is left over', () => {
  const { state, timers, ask, write, push, take } = machine();
  const [first, second] = [push({ delayMs: 5_000 }), push({ delayMs: 5_000, uniqueId: 'u' })];
  assert.equal(write('queue.promote', { id: first }), true);
  assert.equal(write('queue.promote', { id: first }), false);
  write('queue.fail', { ...take(), error: 'again' });
  assert.deepEqual(new Set(timers.values()), new Set([startMs + 1_000, startMs + 5_000]));
  assert.partialDeepStrictEqual(ask('queue.find', { id: 'u' }), {
    item: { id: second },
    state: 'delayed',
    dueMs: startMs + 5_000,
  });
  write('queue.cancel', { id: second });
  assert.notEqual(push({ uniqueId: 'u' }), second);
  assert.equal(write<Drained>('queue.drain').count, 2);
  assert.deepEqual([timers.size, state.queues.size, state.queuedSize], [0, 0, 0]);
});

test('a drain takes bounded steps, and spares taken, failed and later jobs', () => {
  const { timers, ask, write, push, pushMany, take } = machine();
  push({ attempts: 1 });
  write('queue.fail', { ...take(), error: 'dead' });
  pushMany(2_001);
  take();
  pushMany(drainLimits.countMax + 600, { delayMs: 1_000 });
  const first = write<Drained>('queue.drain');
  assert.ok(!first.isDone && first.count <= drainLimits.countMax + 256);
  pushMany(300);
  pushMany(300, { delayMs: 1_000 });
  const second = write<Drained>('queue.drain', { throughId: first.throughId });
  assert.deepEqual(
    [second.isDone, first.count + second.count],
    [true, drainLimits.countMax + 2_600],
  );
  assert.deepEqual(ask('queue.counts', {}), { ready: 300, taken: 1, delayed: 300, failed: 1 });
  assert.deepEqual([take()?.id, timers.size], [first.throughId + 1, 1]);
});

test('the age of a queue is that of its first ready job, or a little more in a long one', () => {
  const { state, write, push, take, moveTo } = machine();
  const sinceSeconds = () =>
    ((waitingSinceMs(must(state.queues.get('q'), 'it has jobs')) ?? Number.NaN) - startMs) / 1_000;
  for (const second of [0, 10, 20, 30]) {
    moveTo(startMs + second * 1_000);
    push();
  }
  write('queue.cancel', { id: 2 });
  assert.equal(sinceSeconds(), 0);
  const job = must(take(), 'it is ready');
  assert.equal(sinceSeconds(), 20);
  write('queue.drain');
  assert.equal(sinceSeconds(), Number.NaN);
  moveTo(startMs + 40_000);
  write('lease.expire', { name: undefined, token: job.token, renewalCount: 0 });
  assert.equal(sinceSeconds(), 40);
  for (let second = 41; second <= 1_000; second++) {
    moveTo(startMs + second * 1_000);
    push();
  }
  for (let second = 40; second < 1_000; second++) {
    const share = (1_000 - sinceSeconds()) / (1_000 - second);
    assert.ok(share >= 1 && share <= 1.2, `${share} at ${second}`);
    take();
  }
});

test('ten thousand queues have few series and findings, are listed in pages, and no more can be paused', () => {
  const { state, ask, write, push, take } = machine();
  assert.equal(healthOf(state, startMs), undefined);
  push({ attempts: 1 });
  write('queue.fail', { ...take(), error: 'a secret' });
  for (let at = 0; at < limits.pausedQueuesMax; at++)
    write('queue.pause', { name: `p${at}`, isPaused: true });
  assert.throws(() => write('queue.pause', { isPaused: true }), { code: 'STATE_FULL' });
  const { gauges = [], findings } = must(healthOf(state, startMs), 'there are queues');
  const paused = gauges.filter(([metric]) => metric === 'queue.paused');
  assert.equal(paused.length, seriesLimits.queuesMax + 1);
  assert.equal(
    paused.reduce((sum, [, value]) => sum + value, 0),
    limits.pausedQueuesMax,
  );
  assert.deepEqual(
    findings.map(({ summary, evidence }) => [summary, evidence.length]),
    [
      ['the queue "q" has jobs that have failed permanently', 1],
      ['10000 queues are paused', 5],
    ],
  );
  assert.doesNotMatch(JSON.stringify(findings), /secret/);
  assert.equal(healthOf(state, startMs + 4_999)?.findings, findings);
  assert.notEqual(healthOf(state, startMs + 5_000)?.findings, findings);
  const { queues } = ask<Overview>('queue.overview', { prefix: '', nowMs: startMs });
  assert.deepEqual(
    [queues.first[0]?.name, queues.first.length, queues.count],
    ['q', shownMax, 10_001],
  );
  const { entries, next } = ask<Page<{ name: string }>>('queue.list', {
    prefix: 'p99',
    after: 'p990',
    limit: 2,
  });
  assert.deepEqual([entries.map(({ name }) => name), next], [['p9900', 'p9901'], 'p9901']);
  state.pausedQueues?.clear();
  write('queue.remove', { id: 1 });
  assert.notEqual(healthOf(state, startMs + 5_001), undefined);
  assert.equal(healthOf(state, startMs + 5_000 + seriesLimits.keptMs), undefined);
});

test('waiting jobs, full queues, and overdue or failed schedules are findings', () => {
  const { state, write, push, causesAt, moveTo } = machine();
  push();
  assert.deepEqual(causesAt(startMs + troubleThresholds.waitMs - 1), []);
  assert.deepEqual(causesAt(startMs + troubleThresholds.waitMs), ['jobs-waiting']);
  write('queue.pause', { isPaused: true });
  state.queuedSize = limits.queuedSizeMax * 0.81;
  assert.deepEqual(causesAt(startMs + troubleThresholds.waitMs), [
    'queue-paused',
    'queues-nearly-full',
  ]);
  write('queue.drain');
  write('queue.pause', { isPaused: false });
  state.queuedSize = 0;
  write('schedule.define', { cron: '* * * * *', timeZone: 'UTC', isStart: true });
  assert.deepEqual(causesAt(startMs + troubleThresholds.lateMs - 1), []);
  assert.deepEqual(causesAt(startMs + troubleThresholds.lateMs), ['schedule-overdue']);
  const dueMs = startMs + 1_000;
  moveTo(dueMs);
  write('schedule.tick');
  const { revision } = must(state.schedules?.get('q'), 'it is defined');
  const run = write<object>('schedule.advance', {
    nodeId: 'a',
    leaseMs: 100,
    revision,
    throughMs: dueMs,
    dueMs,
    nextMs: dueMs + 1,
  });
  assert.deepEqual(causesAt(dueMs + troubleThresholds.lateBehindRunMs), []);
  assert.deepEqual(causesAt(dueMs + 1 + troubleThresholds.lateBehindRunMs), ['schedule-overdue']);
  write('schedule.finish', { ...run, error: 'no' });
  assert.deepEqual(causesAt(dueMs), ['schedule-failed']);
});

function seriesOf(node: KommanderNode, metric: string): string[] {
  const { points = [] } = node.metrics().find(({ name }) => name === `kommander.${metric}`) ?? {};
  return points.map(({ attributes, value }) =>
    [...Object.values(attributes).slice(2), value].join(' '),
  );
}

recipeTest(
  'a paused queue lets a worker finish, and costs no write until it is resumed (slow)',
  async ({ a, b, c, cluster, sleep }) => {
    const queue = b.queue<number>('q');
    const done: number[] = [];
    await Promise.all([1, 2, 3].map((value) => queue.push(value)));
    const worker = c.queue<number>('q').work(async ({ value }) => {
      if (value === 1) assert.deepEqual([await queue.pause(), await queue.pause()], [true, false]);
      done.push(value);
    });
    await sleep(500);
    assert.equal(await queue.tryTake(), undefined);
    const lastIndex = () => cluster.node('a').status().partitions.at(-1)?.commitIndex;
    const before = lastIndex();
    await sleep(300);
    assert.deepEqual([done, lastIndex()], [[1], before]);
    assert.partialDeepStrictEqual(await a.listQueues(), [
      { name: 'q', ready: 2, taken: 0, isPaused: true },
    ]);
    assert.equal(await queue.resume(), true);
    await sleep(200);
    assert.deepEqual([done, await a.listQueues()], [[1, 2, 3], []]);
    await worker.stop();
  },
);

recipeTest(
  'a node reports queues and locks without being asked, in version 1 too',
  async ({ a, cluster, sleep }) => {
    const node = cluster.node('a');
    await sleep(200);
    assert.deepEqual(seriesOf(node, 'queue.jobs'), []);
    const queue = a.queue('q');
    await queue.push('x');
    const lease = await a.lock('l').acquire();
    await sleep(1_300);
    assert.deepEqual(seriesOf(node, 'queue.jobs'), [
      'q ready 1',
      'q taken 0',
      'q delayed 0',
      'q failed 0',
    ]);
    assert.match(seriesOf(node, 'queue.delay').join(), /^q 1\.\d+$/);
    assert.deepEqual(seriesOf(node, 'lock.leases'), ['holding 1', 'waiting 0']);
    assert.deepEqual(await a.listLocks(), [
      { name: 'l', nodeId: 'a', token: lease.token, waiting: 0 },
    ]);
    await queue.drain();
    const id = await queue.push('y', { attempts: 1, uniqueId: 'u' });
    const job = await queue.take();
    assert.deepEqual(await queue.jobs('taken'), [
      { id, uniqueId: 'u', state: 'taken', owner: 'a', attempt: 1, value: 'y' },
    ]);
    await job.fail('dead');
    await sleep(200);
    assert.deepEqual(seriesOf(node, 'findings'), ['warning  1']);
    assert.equal((await node.explain()).findings[0]?.cause, 'jobs-failed');
    assert.equal(await queue.cancel(id), true);
    assert.deepEqual((await node.explain()).findings, []);
  },
  { nodes: 1 },
);
