// Jobs that were lost twice with their workers: when they run side by side, and what one that
// crashes its worker costs the others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { separateQueuedSize } from '../../src/recipes/jobs/store.ts';
import { healthOf } from '../../src/recipes/node/health.ts';
import type { Grant } from '../../src/recipes/queues/exchange.ts';
import { countsOf } from '../../src/recipes/queues/operations.ts';
import { troubleThresholds } from '../../src/recipes/watching/troubles.ts';
import type { NodeCluster } from '../support/node-cluster.ts';
import { recipeTest, type Stage, switchedMachine } from '../support/recipe-stage.ts';

interface Story {
  readonly jobCount: number;
  readonly attempts: number;
  readonly jobSeconds: number;
  /** After how many seconds the job with the value 0 ends its worker. */
  readonly crashSeconds?: number;
  readonly version?: 3 | 4;
}

/** One worker with a place for every job, which exchanges once in each second. */
function played({ jobCount, attempts, jobSeconds, crashSeconds = Infinity, version = 4 }: Story) {
  const startMs = Date.UTC(2030, 0);
  const { run, state, timers, moveTo } = switchedMachine(startMs);
  separateQueuedSize(state);
  if (version === 4) state.sharesSuspects = true;
  for (let value = 0; value < jobCount; value++) run('queue.push', { name: 'q', value });
  const running = new Map<number, { readonly value: number; readonly since: number }>();
  const lastAttempts = new Array<number>(jobCount).fill(0);
  let [seconds, token, turn, exchangeCount] = [0, 0, 0, 0];

  function kill(): void {
    run('lease.expire', { token, renewalCount: 0 });
    running.clear();
    [token, turn] = [0, 0];
  }

  function exchange(done: number[]): void {
    exchangeCount += 1;
    const request = { name: 'q', nodeId: 'a', leaseMs: 100, attempts, backoffMs: 0, failed: [] };
    const count = jobCount - running.size;
    const asked = { ...request, token, turn: turn++, done, count, knowsHeldBack: true };
    const grant = run('queue.exchange', asked) as Grant | undefined;
    for (const [id, attempt, value] of JSON.parse(grant?.jobs ?? '[]') as number[][]) {
      running.set(must(id, 'it has one'), { value: value ?? 0, since: seconds });
      lastAttempts[value ?? 0] = attempt ?? 0;
    }
    [token, turn] = running.size === 0 ? [0, 0] : [must(grant, 'it has jobs').token, turn];
    if (grant !== undefined && grant.ready > 0) exchange([]);
  }

  function pass(count: number): void {
    for (const end = seconds + count; seconds < end; seconds++) {
      moveTo(startMs + 1_000 * seconds);
      for (const atMs of [...timers.values()]) run('queue.wake', { name: 'q', atMs });
      const ended = [...running].filter(
        ([, { value, since }]) =>
          seconds - since >= jobSeconds && (value > 0 || crashSeconds === Infinity),
      );
      for (const [id] of ended) running.delete(id);
      exchange(ended.map(([id]) => id));
      for (const { value, since } of running.values())
        if (value === 0 && seconds - since >= crashSeconds) kill();
    }
  }

  return {
    pass,
    kill,
    lastAttempts,
    state,
    push: (value: number) => run('queue.push', { name: 'q', value }),
    exchangeCount: () => exchangeCount,
    runningCount: () => running.size,
    failedIds: () => [...(state.queues.get('q')?.extension?.failed.keys() ?? [])],
    counts: () => countsOf(state.queues.get('q')),
    findings: () => healthOf(state, startMs + 1_000 * seconds)?.findings ?? [],
  };
}

/** How many jobs run side by side three seconds after each of several losses. */
function runningAfterLosses(story: Partial<Story>, lossCount: number): number[] {
  const queue = played({ jobCount: 12, attempts: 10, jobSeconds: 1_000, ...story });
  queue.pass(3);
  return Array.from({ length: lossCount }, () => {
    queue.kill();
    queue.pass(3);
    return queue.runningCount();
  });
}

test('suspects run side by side, in groups that halve with each further loss', () => {
  assert.deepEqual(runningAfterLosses({}, 5), [12, 12, 6, 6, 3]);
  assert.deepEqual(runningAfterLosses({ version: 3 }, 2), [12, 1]);
});

test('a suspect has the second half of its attempts without other suspects', () => {
  assert.deepEqual(runningAfterLosses({ attempts: 4 }, 2), [12, 1]);
  assert.deepEqual(runningAfterLosses({ attempts: 5 }, 3), [12, 12, 1]);
});

test('a suspect that must be alone joins no others, and all that wait cost one write a second', () => {
  const queue = played({ jobCount: 6, attempts: 10, jobSeconds: 1_000 });
  const { ready } = must(queue.state.queues.get('q'), 'it has jobs');
  for (const [at, item] of ready) ready.set(at, { ...item, lostCount: 2, attempt: at < 2 ? 2 : 5 });
  queue.pass(3);
  const before = queue.exchangeCount();
  queue.pass(5);
  assert.deepEqual([queue.runningCount(), queue.exchangeCount() - before], [2, 5]);
});

test('an exchange leaves only a bounded number of suspects ready', () => {
  const queue = played({ jobCount: 200, attempts: 3, jobSeconds: 1_000 });
  const { ready } = must(queue.state.queues.get('q'), 'it has jobs');
  for (const [at, item] of ready) ready.set(at, { ...item, lostCount: 2, attempt: 2 });
  queue.pass(3);
  assert.deepEqual(queue.counts(), { ready: 64, taken: 1, delayed: 135, failed: 0 });
});

test('the first suspect runs alone for a second, also in a lease that has had suspects before', () => {
  const queue = played({ jobCount: 4, attempts: 10, jobSeconds: 5 });
  const { ready } = must(queue.state.queues.get('q'), 'it has jobs');
  const suspect = (at: number) =>
    ready.set(at, { ...must(ready.get(at), 'it is ready'), lostCount: 2, attempt: 2 });
  for (const at of [1, 2, 3]) ready.delete(at);
  suspect(0);
  queue.pass(3);
  // This job keeps the lease alive.
  queue.push(1);
  queue.pass(3);
  for (const value of [2, 3]) queue.push(value);
  for (const at of ready.keys()) suspect(at);
  queue.pass(1);
  assert.equal(queue.runningCount(), 2);
});

test('a job that crashes its worker costs others two attempts, or half of them', () => {
  for (const attempts of [3, 4, 5, 10, 30])
    for (const crashSeconds of [0, 1, 7, 50]) {
      const queue = played({ jobCount: 16, attempts, jobSeconds: 20, crashSeconds });
      queue.pass(60 * attempts + 400);
      const [ownAttempts, ...others] = queue.lastAttempts;
      const what = JSON.stringify([attempts, crashSeconds, queue.lastAttempts]);
      assert.deepEqual([ownAttempts, queue.failedIds()], [attempts, [1]], what);
      assert.deepEqual(queue.counts(), { ready: 0, taken: 0, delayed: 0, failed: 1 }, what);
      // After the four halvings of 16 places, suspects are alone whatever their attempts.
      const lostMax = Math.min(2 + 4, Math.max(2, Math.ceil(attempts / 2)));
      assert.ok(Math.max(...others) - 1 <= lostMax, what);
    }
});

test('jobs that end within a second lose only two attempts to one that crashes at once', () => {
  const queue = played({ jobCount: 16, attempts: 10, jobSeconds: 0, crashSeconds: 0 });
  queue.pass(100);
  assert.deepEqual(queue.lastAttempts, [10, ...new Array<number>(15).fill(3)]);
});

for (const version of [3, 4] as const)
  test(`in version ${version}, a finding names suspects that wait beside a free place`, () => {
    const queue = played({ jobCount: 2, attempts: 3, jobSeconds: 400, version });
    for (let count = 0; count < 2; count++) {
      queue.pass(1);
      queue.kill();
    }
    queue.pass(troubleThresholds.waitMs / 1_000 - 1);
    assert.deepEqual(queue.findings(), []);
    queue.pass(1);
    const [finding] = queue.findings();
    assert.equal(finding?.cause, 'jobs-waiting');
    assert.match(finding.summary, /^the queue "q" has stalled jobs that wait for each other/);
    queue.pass(120);
    assert.deepEqual([queue.runningCount(), queue.findings()], [1, []]);
  });

const versionsOf = (cluster: NodeCluster): unknown[] =>
  cluster.nodeIds.map((id) => cluster.node(id).status().partitions.at(-1)?.machineVersion);
const never = (): Promise<void> => new Promise(() => {});

/** Starts a worker whose timers stop once it has begun its jobs, and waits until its lease ends. */
async function dieWithJobs(
  { open, sleep, cluster }: Pick<Stage, 'open' | 'sleep' | 'cluster'>,
  jobCount: number,
  attempts: number,
): Promise<void> {
  let begunCount = 0;
  const dying = open('b', {
    setTimer: (ms, run) => cluster.time.setTimer(ms, () => begunCount === jobCount || run()),
  });
  function hang(): Promise<void> {
    begunCount += 1;
    return never();
  }
  dying.queue('q', { leaseMs: 1_000 }).work(hang, { concurrency: jobCount, attempts });
  await sleep(2_000);
}

recipeTest('a worker that cannot take a suspect leaves it to one that can', async (stage) => {
  const { a, c, sleep, cluster, open } = stage;
  const options = { concurrency: 4, attempts: 3 };
  const queue = a.queue('q', { leaseMs: 1_000 });
  await Promise.all([1, 2].map((value) => queue.push(value)));
  for (let count = 0; count < 2; count++) await dieWithJobs({ sleep, cluster, open }, 2, 3);
  const begun: unknown[] = [];
  queue.work(({ value }) => (value === 'quick' ? begun.push(value) : never()), options);
  await sleep(8_000);
  assert.deepEqual(await queue.counts(), { ready: 1, taken: 1, delayed: 0, failed: 0 });
  const lastIndex = (): number => cluster.node('a').status().partitions[1]?.lastIndex ?? 0;
  const before = lastIndex();
  await sleep(2_000);
  assert.ok(lastIndex() - before <= 12, 'it renews four times in a second, and asks once');
  await queue.push('quick');
  await sleep(50);
  assert.deepEqual(begun, ['quick'], 'other jobs do not wait');
  c.queue('q').work(never, options);
  await sleep(50);
  assert.equal((await queue.counts()).taken, 2);
});

recipeTest('waiting suspects migrate the partition', async ({ a, open, sleep, cluster }) => {
  const queue = a.queue('q', { leaseMs: 1_000 });
  await Promise.all([1, 2, 3, 4].map((value) => queue.push(value)));
  for (let count = 0; count < 2; count++) await dieWithJobs({ sleep, cluster, open }, 4, 10);
  assert.deepEqual(versionsOf(cluster), [2, 2, 2]);
  queue.work(never, { concurrency: 4 });
  await sleep(8_000);
  assert.deepEqual(versionsOf(cluster), [4, 4, 4]);
  assert.equal((await queue.counts()).taken, 4);
  const { findings } = await cluster.node('a').explain();
  assert.ok(findings.every(({ cause }) => cause !== 'version-held-back'));
});
