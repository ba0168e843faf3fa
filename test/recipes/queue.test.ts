// Delays, attempts, failed jobs and workers of a queue. What faults do to them is for the model in
// the simulator.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { utf8Text } from '../../src/base/bytes.ts';
import { KommanderError } from '../../src/index.ts';
import { newContext } from '../../src/recipes/calls/context.ts';
import {
  type Queue,
  type Recipes,
  type RunningJob,
  recipeMachine,
} from '../../src/recipes/index.ts';
import { separateQueuedSize } from '../../src/recipes/jobs/store.ts';
import { linkOf } from '../../src/recipes/node/partition.ts';
import { exchangeLimits, type Grant } from '../../src/recipes/queues/exchange.ts';
import { counts } from '../../src/recipes/queues/operations.ts';
import { queueOf } from '../../src/recipes/queues/queue.ts';
import { limits, sizeOf } from '../../src/recipes/state.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { codeOf } from '../support/node-cluster.ts';
import { abortOf, recipeTest, switchedMachine } from '../support/recipe-stage.ts';

const none = { ready: 0, taken: 0, delayed: 0, failed: 0 };
const startMs = 1_800_000_000_000;
const alone = { nodes: 1 };
const numbers = (count: number): number[] => Array.from({ length: count }, (_, at) => at);
const pushAll = (queue: Queue<number>, count: number): Promise<number[]> =>
  Promise.all(numbers(count).map((value) => queue.push(value)));

recipeTest('a delayed job is not early, and outlives its leader (slow)', async (stage) => {
  const { b, c, cluster, sleep } = stage;
  const queue = b.queue<string>('q');
  const beganMs = cluster.time.monotonicMs();
  await queue.push('late', { delayMs: 900 });
  await queue.push('now');
  assert.deepEqual(await queue.counts(), { ...none, ready: 1, delayed: 1 });
  await cluster.crash('a');
  const startMs = new Map<string, number>();
  c.queue<string>('q').work(({ value }) => startMs.set(value, cluster.time.monotonicMs()));
  await sleep(1_100);
  assert.deepEqual([...startMs.keys()], ['now', 'late']);
  assert.ok(must(startMs.get('late'), 'it ran') >= beganMs + 900);
  assert.deepEqual(await queue.counts(), none);
});

recipeTest(
  'a job is tried with a doubling back-off, and then kept with its last error',
  async ({ a, cluster, sleep }) => {
    const queue = a.queue<string>('q');
    const times: number[] = [];
    const errors: string[] = [];
    const id = await queue.push('x', { attempts: 4, uniqueId: 'u' });
    const worker = queue.work(
      ({ attempt }) => {
        times.push(cluster.time.monotonicMs());
        throw new RangeError(`attempt ${attempt} ${'!'.repeat(2_000)}`);
      },
      { attempts: 2, backoff: '200ms', onError: (_, job) => errors.push(`${job?.value}`) },
    );
    await sleep(1_900);
    await worker.stop();
    const gaps = times.slice(1).map((ms, at) => Math.floor((ms - (times[at] ?? 0)) / 200));
    assert.deepEqual([gaps, errors.join('')], [[1, 2, 4], 'xxxx']);
    const [{ error, failedAtMs, ...job } = assert.fail()] = await queue.failed();
    assert.deepEqual(job, { id, value: 'x', attempt: 4, uniqueId: 'u' });
    assert.match(error, /^RangeError: attempt 4 !{1002}$/);
    assert.ok(Math.abs(cluster.time.wallMs() - failedAtMs) < 1_000);
    assert.equal(await queue.push('y', { uniqueId: 'u' }), id);

    assert.deepEqual([await queue.retryFailed(id), await queue.retryFailed(id)], [true, false]);
    assert.equal(await queue.removeFailed(id), false);
    const again = await queue.take();
    assert.equal(again.attempt, 1);
    await again.done();
    assert.notEqual(await queue.push('y', { uniqueId: 'u' }), id);
  },
  alone,
);

recipeTest(
  'fail and release end an attempt, and failed jobs are listed in pages and removed',
  async ({ a }) => {
    const queue = a.queue<number>('q');
    for (const value of numbers(3)) await queue.push(value, { attempts: 1 });
    await (await queue.take()).fail('no');
    await (await queue.take()).release();
    await (await queue.take()).fail(Object.create(null));
    const listed = async (options = {}) =>
      (await queue.failed(options)).map(({ value, error }) => `${value} ${error.slice(0, 9)}`);
    assert.deepEqual(await listed(), ['0 no', '1 the lease', '2 an error ']);
    assert.deepEqual(await listed({ offset: 1, limit: 1 }), ['1 the lease']);
    for (const { id } of await queue.failed()) assert.ok(await queue.removeFailed(id));
    await queue.push(3);
    await (await queue.take()).fail('no');
    assert.deepEqual(await queue.counts(), { ...none, delayed: 1 });
  },
  alone,
);

recipeTest(
  'a worker keeps its concurrency and the order, writes once for many jobs, and not while idle',
  async ({ a, cluster, sleep }) => {
    const queue = a.queue<number>('q', { leaseMs: 200 });
    await pushAll(queue, 200);
    let [writeCount, runningCount, mostCount] = [0, 0, 0];
    cluster.node('a').on('entryReplicated', () => writeCount++);
    const seen: number[] = [];
    let pause: Promise<void>;
    const handler = async ({ value }: RunningJob<number>): Promise<void> => {
      seen.push(value);
      mostCount = Math.max(mostCount, ++runningCount);
      if (runningCount === 1) pause = sleep(10);
      await pause;
      runningCount -= 1;
    };
    queue.work(handler, { concurrency: 50 });
    await sleep(300);
    assert.deepEqual([seen, mostCount, await queue.counts()], [numbers(200), 50, none]);
    assert.ok(writeCount <= 10, `${writeCount} writes`);
    writeCount = 0;
    await sleep(500);
    assert.equal(writeCount, 0);
  },
  alone,
);

recipeTest(
  'pushes that are made together share a write, and each has its own place and answer',
  async ({ a, cluster, sleep }) => {
    const queue = a.queue<{ at: number }>('q');
    await cluster.node('a').requireVersion(1, 2);
    await pushAll(a.queue('first'), 2);
    await sleep(10);
    let writeCount = 0;
    cluster.node('a').on('entryReplicated', () => writeCount++);
    const value = { at: 0 };
    const pushing = numbers(300).map((at) => {
      value.at = at;
      return queue.push(value, at === 280 ? { timeoutMs: 999 } : { uniqueId: `${at % 299}` });
    });
    const bad = [queue.push(new Date(0) as never), queue.push(value, { delayMs: -1 })];
    for (const each of bad) await assert.rejects(each, { code: 'INVALID_ARGUMENT' });
    assert.deepEqual(
      await Promise.all(pushing),
      numbers(300).map((at) => 3 + (at % 299)),
    );
    await sleep(10);
    assert.equal(writeCount, 5);
    const seen: number[] = [];
    const worker = queue.work((job) => seen.push(job.value.at), { concurrency: 300 });
    await worker.stop();
    assert.deepEqual(seen, numbers(299));

    const queuedSize = limits.queuedSizeMax - 2 * sizeOf('q', '0');
    await cluster
      .node('a')
      .partition(1, recipeMachine)
      .read((state) => void Object.assign(state, { queuedSize }));
    const last = numbers(3).map((at) => a.queue('q').push(at).catch(codeOf));
    assert.deepEqual(await Promise.all(last), [302, 303, 'STATE_FULL']);
  },
  alone,
);

recipeTest(
  'pushes that do not fit into one entry go alone',
  async ({ a, cluster, sleep }) => {
    await cluster.node('a').requireVersion(1, 2);
    await pushAll(a.queue('q'), 2);
    await sleep(10);
    await Promise.all(numbers(5).map(() => a.queue('q').push('x'.repeat(500))));
    assert.equal((await a.queue('q').size()).ready, 7);
  },
  { nodes: 1, settings: { entryBytesMax: 1_024 } },
);

recipeTest(
  'a long job holds up no other, and stop and close wait for it',
  async ({ a, open, sleep }) => {
    const [recipes, ended] = [open('a'), [] as number[]];
    const queue = a.queue<number>('q');
    const handler = ({ value }: RunningJob<number>) => sleep(value).then(() => ended.push(value));
    const start = () =>
      recipes.queue<number>('q', { leaseMs: 200 }).work(handler, { concurrency: 2 });
    const worker = start();
    await queue.push(500);
    await sleep(100);
    await queue.push(1);
    await sleep(100);
    const stopping = worker.stop();
    await queue.push(300);
    await stopping;
    assert.deepEqual([ended, await queue.counts()], [[1, 500], { ...none, ready: 1 }]);
    start();
    await sleep(50);
    await recipes.close();
    assert.deepEqual([ended, await queue.counts()], [[1, 500, 300], none]);
    assert.throws(start, { code: 'NODE_CLOSED' });
  },
  alone,
);

recipeTest(
  'a stop that runs out of time aborts the jobs, whose attempts are bounded all the same',
  async ({ a, sleep }) => {
    const queue = a.queue<number>('q', { leaseMs: 200 });
    await queue.push(1);
    const jobs: RunningJob<number>[] = [];
    for (const attempt of [1, 2]) {
      const worker = queue.work((job) => new Promise(() => jobs.push(job)), { attempts: 2 });
      await sleep(100);
      const job = must(jobs.at(-1), 'it runs');
      assert.deepEqual([job.attempt, job.isHeld()], [attempt, true]);
      await Promise.all([worker.stop({ timeoutMs: 50 }), abortOf(job.signal)]);
      assert.equal(job.isHeld(), false);
      await sleep(500);
    }
    assert.ok(must(jobs[1], 'it ran').token > must(jobs[0], 'it ran').token);
    assert.deepEqual(await queue.counts(), { ...none, failed: 1 });
  },
  alone,
);

recipeTest(
  'a job that was taken but never started returns at once, with all its attempts',
  async ({ a, open, sleep }) => {
    const queue = a.queue('q');
    await queue.push(1, { attempts: 1 });
    const ways: ((recipes: Recipes) => Promise<unknown>)[] = [
      (recipes) => recipes.queue('q').work(assert.ifError).stop({ signal: AbortSignal.abort() }),
      (recipes) => assert.rejects(recipes.queue('q').tryTake(), { code: 'NODE_CLOSED' }),
      (recipes) => {
        const ending = new AbortController();
        const taking = recipes.queue('q').tryTake({ signal: ending.signal });
        ending.abort();
        return assert.rejects(taking, { code: 'ABORTED' });
      },
    ];
    for (const way of ways) {
      const recipes = open('a');
      await Promise.all([way(recipes), recipes.close()]);
      await sleep(20);
      assert.deepEqual(await queue.counts(), { ...none, ready: 1 });
    }
    assert.equal((await queue.take()).attempt, 1);
  },
  alone,
);

recipeTest(
  'a worker that loses an answer gets the same jobs again',
  async ({ a, cluster, sleep }) => {
    const [node, clock] = [cluster.node('a'), must(cluster.seat('a').clock, 'it runs')];
    const link = linkOf(node, node.partition(1, recipeMachine), clock);
    let count = 0;
    const write: typeof link.write = async (...given) => {
      const answer = await link.write(...given);
      if (++count % 2 === 1) return answer;
      throw new KommanderError('lost', { code: 'RESULT_UNAVAILABLE', details: {} });
    };
    await pushAll(a.queue('q'), 10);
    const seen: string[] = [];
    const context = newContext({ ...link, write }, new AbortController().signal);
    queueOf<number>(context, 'q').work((job) => seen.push(`${job.value} ${job.attempt}`), {
      concurrency: 3,
    });
    await sleep(300);
    assert.deepEqual(
      seen,
      numbers(10).map((value) => `${value} 1`),
    );
    assert.deepEqual(await a.queue('q').counts(), none);
  },
  alone,
);

recipeTest(
  'while a node holds version 1, what is new fails and the rest works',
  async ({ a, sleep }) => {
    const queue = a.queue('q');
    await assert.rejects(queue.push(1, { delayMs: 1 }), { code: 'MACHINE_VERSION' });
    await queue.push(1, { delayMs: undefined });
    const codes = new Set<string>();
    const worker = queue.work(assert.ifError, { onError: (error) => codes.add(codeOf(error)) });
    await sleep(100);
    await worker.stop();
    assert.deepEqual([[...codes], await queue.failed()], [['MACHINE_VERSION'], []]);
    await (await queue.take()).done();
    assert.deepEqual(await queue.counts(), none);
  },
  { nodes: 1, settings: { holdVersions: { stateMachine: 1 } } },
);

recipeTest(
  'a push beyond the size of version 1 switches the partition, and takes effect once',
  async ({ a, cluster }) => {
    const queue = a.queue('q');
    await queue.push('taken');
    await queue.push('ready');
    const job = await queue.take();
    const partition = cluster.node('a').partition(1, recipeMachine);
    const others = limits.sizeMax - 2 * sizeOf('q', '"taken"');
    await partition.read((state) => void Object.assign(state, { size: state.size + others }));
    const push = (value = ['more']) => queue.push(value, { idempotencyKey: 'k' });
    const reused = ['more'];
    const pushing = push(reused);
    reused.pop();
    assert.deepEqual([await pushing, await push()], [3, 3]);
    await job.done();
    for (const value of ['ready', ['more']]) {
      const next = await queue.take();
      assert.deepEqual(next.value, value);
      await next.done();
    }
    const sizes = await partition.read(({ size, queuedSize }) => [size, queuedSize]);
    assert.deepEqual(sizes, [others, 0]);
  },
  alone,
);

recipeTest(
  'bad options of a queue are refused at once',
  async ({ a }) => {
    const queue = a.queue('q');
    const calls = {
      delayMs: () => queue.push(1, { delayMs: -1 }),
      delay: () => queue.push(1, { delay: 1 } as never),
      uniqueId: () => queue.push(1, { uniqueId: 'x'.repeat(257) }),
      attempts: () => queue.push(1, { attempts: 0 }),
      backoffMs: () => queue.work(() => {}, { backoffMs: Number.NaN }),
      backoff: () => queue.push(1, { backoff: '1s', backoffMs: 1_000 }),
      concurrency: () => queue.work(() => {}, { concurrency: 10_001 }),
      handler: () => queue.work(undefined as never),
      limit: () => queue.failed({ limit: 1_001 }),
      id: () => queue.retryFailed('1' as never),
    };
    for (const [argument, call] of Object.entries(calls))
      await assert.rejects(async () => call(), { code: 'INVALID_ARGUMENT', details: { argument } });
  },
  alone,
);

/** A machine in version 2, and a worker's exchange with it. */
function exchanging() {
  const machine = switchedMachine(startMs);
  separateQueuedSize(machine.state);
  const request = { name: 'q', nodeId: 'a', leaseMs: 100, attempts: 1, backoffMs: 0 };
  const exchange = (fields: object) => {
    const asked = { ...request, token: 0, turn: 0, done: [], failed: [], count: 1, ...fields };
    const grant = machine.run('queue.exchange', asked) as Grant | undefined;
    return grant && { ...grant, jobs: JSON.parse(grant.jobs) as [number, number, unknown][] };
  };
  return { ...machine, exchange };
}

test('packed jobs keep their order and their settings, and leave nothing behind', () => {
  const { run, exchange, state, timers, moveTo } = exchanging();
  for (const value of numbers(600)) run('queue.add', { name: 'q', value, delayMs: 5 });
  for (const value of numbers(1_400))
    run('queue.add', { name: 'q', value: `${value}\n\ud800`, uniqueId: `${value}` });
  assert.deepEqual([...timers.values()], [startMs + 10]);
  assert.equal(state.queues.get('q')?.extension?.backlog.pages.length, 1);
  run('queue.wake', { name: 'q', atMs: startMs + 10 });
  assert.equal(state.queues.get('q')?.extension?.delayedCount, 600);
  moveTo(startMs + 10);
  run('queue.wake', { name: 'q', atMs: startMs + 10 });
  const values: unknown[] = [];
  for (let [grant, turn] = [exchange({}), 1]; grant !== undefined; turn++) {
    values.push(...grant.jobs.map(([, , value]) => value));
    const done = grant.jobs.map(([id]) => id);
    grant = exchange({ token: grant.token, turn, done, count: 300 });
  }
  assert.deepEqual(values, [...numbers(1_400).map((at) => `${at}\n\ud800`), ...numbers(600)]);
  assert.deepEqual([state.queuedSize, state.queues.size, state.leases.size], [0, 0, 0]);
});

test('the size of all jobs, of an exchange, of a list and a back-off have their bounds', () => {
  const { run, exchange, state, timers } = exchanging();
  const value = 'x'.repeat(exchangeLimits.lengthMax);
  for (const _ of numbers(5)) run('queue.add', { name: 'q', value });
  for (const id of [1, 2, 3, 4, 5]) {
    const { token, jobs } = must(exchange({ count: 9 }), 'a job is ready');
    assert.equal(jobs.length, 1);
    assert.equal(exchange({ token, name: 'other', turn: 1, done: [id] }), undefined);
    exchange({ token, turn: 1, count: 0, failed: [[id, 'no']] });
  }
  const listed = recipeMachine.definition.queries?.run(state, {
    kind: 'queue.failed',
    name: 'q',
    offset: 0,
    limit: 9,
  } as never);
  assert.equal((listed as unknown[]).length, 4);
  assert.throws(() => exchange({ count: 1_025 }), { code: 'INVALID_ARGUMENT' });
  const spoiling = { name: 'q', jobs: [{ json: '1],[9,1,2' }] };
  assert.throws(() => run('queue.addAll', spoiling), { code: 'INVALID_ARGUMENT' });

  const id = run('queue.add', { name: 'q', value: 1, attempts: 9, backoffMs: 3_000_000 });
  run('lease.release', { token: exchange({})?.token });
  exchange({ token: exchange({})?.token, turn: 1, failed: [[id, 'no']] });
  assert.deepEqual([...timers.values()], [startMs + 3_600_000]);

  state.queuedSize = limits.queuedSizeMax - sizeOf('q', '1');
  run('queue.push', { name: 'q', value: 1 });
  assert.throws(() => run('queue.push', { name: 'q', value: 1 }), { code: 'STATE_FULL' });
});

test('jobs that two crashes have made suspects are soon done, one after the other', () => {
  const { run, exchange, timers, moveTo } = exchanging();
  for (let value = 0; value < 200; value++) run('queue.push', { name: 'q', value });
  for (let crash = 0; crash < 2; crash++)
    run('lease.expire', { token: exchange({ count: 200, attempts: 5 })?.token, renewalCount: 0 });
  let [doneCount, seconds] = [0, 0];
  while (doneCount < 200 && seconds < 20) {
    const { token = 0, jobs = [] } = exchange({ count: 200, attempts: 5 }) ?? {};
    assert.ok(jobs.length <= 1);
    doneCount += jobs.length;
    if (jobs.length > 0) exchange({ token, turn: 1, count: 0, done: jobs.map(([id]) => id) });
    else {
      seconds += 1;
      moveTo(startMs + seconds * 1_000);
      for (const atMs of timers.values()) run('queue.wake', { name: 'q', atMs });
    }
  }
  assert.deepEqual([doneCount, seconds], [200, 7]);
});

test('a job that kills its worker costs the jobs beside it at most two attempts', () => {
  const { run, exchange, state, timers, moveTo } = exchanging();
  for (const value of ['deadly', 'a', 'b']) run('queue.push', { name: 'q', value });
  const done: string[] = [];
  for (let round = 1; round <= 12; round++) {
    const { token = 0, jobs = [] } = exchange({ count: 10, attempts: 5 }) ?? {};
    if (jobs.some(([, , value]) => value === 'deadly'))
      run('lease.expire', { token, renewalCount: 0 });
    else {
      exchange({ token, turn: 1, count: 0, done: jobs.map(([id]) => id) });
      done.push(...jobs.map(([, attempt, value]) => `${String(value)} ${attempt}`));
    }
    moveTo(startMs + round * 1_000);
    for (const atMs of timers.values()) run('queue.wake', { name: 'q', atMs });
  }
  assert.deepEqual(done.sort(), ['a 3', 'b 3']);
  assert.deepEqual(counts.run(state, { name: 'q' }), { ...none, failed: 1 });
});

test('a queue in version 2 has its golden bytes', () => {
  const { run, exchange, state } = exchanging();
  for (const fields of [{ uniqueId: 'u' }, { attempts: 2, backoffMs: 3 }, { delayMs: 1 }])
    run('queue.add', { name: 'q', value: 1, ...fields });
  exchange({ token: exchange({})?.token, turn: 1, failed: [[1, 'no']] });
  assert.equal(
    utf8Text(dataCodec.encode([state.queues, state.leases, state.queuedSize])),
    '[1,[0],["Array",[1],[2],777],["Map","q",[3]],["Map",1,[4]],["Object","ready",[5],"head",2,"takenCount",1,"extension",[6]],["Object","name","q","nodeId","a","leaseMs",100,"batch",[7],"renewalCount",0],["Map"],["Object","backlog",[8],"delayed",[9],"delayedCount",1,"failed",[10],"ids",[11]],["Object","items",[12],"attempts",1,"turn",1,"lastIds",[13],"jobToken",3],["Object","pages",[14],"tail",[15],"tailLength",0,"count",0],["Map",1800000000010,[16]],["Map",1,[17]],["Map","u",1],["Map",2,[18]],["Array",2],["Array"],["Array"],["Object","pages",[19],"tail",[20],"tailLength",1,"count",1],["Object","item",[21],"error","no","failedAtMs",1800000000000],["Object","id",2,"json","1","attempts",2,"backoffMs",3,"attempt",1],["Array"],["Array",[22]],["Object","id",1,"json","1","uniqueId","u","attempt",1],["Object","id",3,"json","1","attempt",0]]',
  );
});
