// While memory is full, accepted runs go on, new ones are refused, and ended ones give way.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine } from '../../src/index.ts';
import { type TestCluster, testCluster } from '../../src/testing/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { codeOf } from '../support/node-cluster.ts';
import { bank, reached, until } from './support.ts';

const payment = { account: 'ada', cents: 1 };
const payroll = defineMachine({
  name: 'payroll',
  initial: () => ({}),
  commands: {
    pay: command({ frees: true }, (_state, _input: void, context) =>
      context.send(bank.commands.deposit, payment),
    ),
    order: command({ frees: true }, (_state, count: number, context) => {
      for (let id = 0; id < count; id++)
        context.send(workflowMachine.commands.start, { workflow: 'sent', id: `${id}` });
    }),
    count: command({}, () => 7),
  },
});
const machines = { bank, payroll, workflows: workflowMachine };
const heapLimitBytes = 16_000_000;
const quiet = { onError() {} };

const page = defineWorkflow('page', async (flow, isFailing: boolean) => {
  const { length } = await flow.step('fetch', () => 'x'.repeat(100_000));
  if (isFailing) throw new Error('no');
  return length;
});

/** The node c reports `memory.share` of its heap as used. */
async function withGauge() {
  const memory = { share: 0.1 };
  const cluster = await testCluster({ nodes: 3, machines });
  const read = () => ({
    heapBytes: memory.share * heapLimitBytes,
    heapLimitBytes,
    residentBytes: 0,
    residentLimitBytes: heapLimitBytes,
  });
  await cluster.restart('c', { memoryGauge: { read } });
  await cluster.advance(3_000);
  async function fill(share: number): Promise<void> {
    memory.share = share;
    await cluster.advance(3_000);
  }
  /** Unlike a long `advance`, this skips no tick. */
  async function live(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 1_000) await cluster.advance(1_000);
  }
  return Object.assign(cluster, { fill, live });
}

async function isAccepted(write: Promise<unknown>): Promise<boolean> {
  try {
    await write;
    return true;
  } catch (error) {
    assert.equal(codeOf(error), 'MEMORY_FULL');
    return false;
  }
}

async function causesIn(cluster: TestCluster): Promise<string[]> {
  return (await cluster.node('a').explain()).findings.map(({ cause }) => cause);
}

test('accepted runs go on with their calls and children, until the reserve is used up (slow)', async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('a'));
  const order = defineWorkflow('order', async (flow) => {
    await flow.call('pay', bank.commands.deposit, payment);
    return await flow.child('page', page, false);
  });
  await flows.start(order, undefined, { id: 'accepted' });
  await flows.start('ask', undefined, { id: 'accepted' });
  await cluster.fill(0.86);
  flows.work([order, page], quiet);
  await cluster.advance(3_000);
  assert.equal((await flows.inspect(order, 'accepted'))?.status, 'ready');

  await cluster.fill(0.83);
  assert.equal(await flows.result(order, 'accepted'), 100_000);
  const refused = { code: 'MEMORY_FULL' };
  await assert.rejects(flows.start(order, undefined), refused);
  await assert.rejects(flows.signal(order, 'accepted', 'go', 1), refused);
  await assert.rejects(cluster.node('b').service(bank).deposit(payment), refused);
  await cluster.node('a').service(payroll).pay();
  await cluster.node('a').service(payroll).order(300);
  await cluster.advance(3_000);
  assert.equal(await cluster.node('a').service(bank).balance('ada'), 1, 'other messages wait');
  assert.equal(await flows.inspect('sent', '0'), undefined);
  // The answer to a call comes behind those starts.
  flows.work([
    defineWorkflow('ask', (flow) => flow.call('count', payroll.commands.count, undefined)),
  ]);
  assert.equal(await flows.result('ask', 'accepted', { timeoutMs: 20_000 }), 7);
  await flows.close();
});

test("a worker in the full node's process takes few runs, until the node has room (slow)", async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('c'));
  const slow = defineWorkflow('slow', (flow) => flow.step('hang', () => new Promise(() => {})));
  for (let count = 0; count < 5; count++) await flows.start(slow, undefined);
  await cluster.fill(0.83);
  flows.work([slow], quiet);
  await cluster.advance(3_000);
  assert.equal((await flows.counts())[0]?.running, 1);
  await cluster.fill(0.7);
  assert.equal((await flows.counts())[0]?.running, 5);
  // Large runs are held back for as long as there is little room.
  const large = defineWorkflow('large', async (flow, hangs: boolean) => {
    await flow.step('fetch', () => 'x'.repeat(250_000));
    if (hangs) await flow.step('hang', () => new Promise(() => {}));
  });
  flows.work([large], quiet);
  for (let count = 0; count < 20; count++) await flows.run(large, false);
  for (let count = 0; count < 5; count++) await flows.start(large, true);
  await cluster.advance(1_000);
  assert.equal((await flows.counts())[0]?.running, 2);
  await cluster.fill(0.1);
  assert.equal((await flows.counts())[0]?.running, 5);
  await flows.close({ timeoutMs: 0 });
});

test('ended runs stay if something else has filled the memory (slow)', async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('a'));
  flows.work([page], quiet);
  for (let count = 0; count < 32; count++) await flows.run(page, count >= 2).catch(() => {});
  await cluster.fill(0.83);
  for (let seconds = 0; seconds < 20; seconds++) await cluster.advance(1_000);
  assert.equal((await flows.list()).length, 32);
  assert.ok(!(await causesIn(cluster)).includes('runs-dropped'));
  await flows.close();
});

for (const status of ['completed', 'failed'] as const)
  test(`a quota that ${status} runs have filled frees itself, without a worker (slow)`, async () => {
    const options = { nodes: 1, machines, quotaBytes: 2_000_000, checkpointBytes: 200_000 };
    await using cluster = await testCluster(options);
    const flows = openWorkflows(cluster.node());
    const isFailing = status === 'failed';
    const worker = flows.work([page], quiet);
    let count = 0;
    while (await isAccepted(flows.start(page, isFailing, { id: `${count}` }))) {
      await reached({ cluster, flows }, [page, `${count++}`], status);
      await cluster.advance(200);
    }
    await worker.stop();
    await until(cluster, async () => {
      await cluster.advance(1_000);
      return await isAccepted(cluster.node().service(bank).deposit(payment));
    });
    assert.equal(await flows.inspect(page, '0'), undefined);
    await flows.start(page, isFailing, { id: '0' });
    const [counts] = await flows.counts();
    assert.deepEqual([counts?.ready, (counts?.[status] ?? 0) > 0], [0, true]);
    assert.ok((await causesIn(cluster)).includes('runs-dropped'));
    await flows.close();
  });

test('unsettled runs keep within the quota of a follower, and stop no other service (slow)', async () => {
  await using cluster = await testCluster({ nodes: 3, machines });
  await cluster.restart('c', { quotaBytes: 3_000_000, checkpointBytes: 200_000 });
  const flows = openWorkflows(cluster.node('a'));
  const order = defineWorkflow('order', async (flow, isNeeded: boolean) => {
    const large = (): string => 'x'.repeat(100_000);
    const undo = (): Promise<void> => Promise.reject(new Error('the provider is down'));
    await flow.step('book', () => (isNeeded ? large() : 'a booking'), { attempts: 1, undo });
    await flow.step('fetch', large);
    await flow.waitFor('never');
  });
  flows.work([order], quiet);
  async function strand(id: string, isNeeded: boolean): Promise<void> {
    await flows.start(order, isNeeded, { id });
    await reached({ cluster, flows }, [order, id], 'waiting');
    await flows.cancel(order, id, { force: true });
    await cluster.advance(1_000);
    await cluster.node('a').service(bank).deposit(payment);
  }
  for (let count = 0; count < 40; count++) await strand(`${count}`, false);
  assert.equal((await flows.list({ unsettled: true })).length, 40);
  assert.equal((await flows.inspect(order, '0'))?.steps[0]?.result, 'a booking');
  await assert.rejects(async () => {
    for (let count = 0; count < 40; count++) await strand(`needed-${count}`, true);
  }, /was not started, because unsettled runs fill their room.*remove them/);
  for (const { id } of await flows.list({ unsettled: true })) await flows.remove(order, id);
  await flows.start(order, false);
  await flows.close();
});

test('unsettled runs stop another service only for a moment, beside runs that fill their room (slow)', async () => {
  const quota = { quotaBytes: 4_000_000, checkpointBytes: 200_000 };
  await using cluster = await testCluster({ nodes: 1, machines, ...quota });
  const flows = openWorkflows(cluster.node());
  const large = (): string => 'x'.repeat(100_000);
  const sleeper = defineWorkflow('sleeper', async (flow) => {
    await flow.step('fetch', large);
    await flow.sleep('long', '30d');
  });
  const order = defineWorkflow('order', async (flow) => {
    const undo = (): Promise<void> => Promise.reject(new Error('the provider is down'));
    await flow.step('book', () => 1, { attempts: 1, undo });
    await flow.step('fetch', large);
    throw new Error('no');
  });
  flows.work([sleeper, order], { concurrency: 1, ...quiet });
  for (let count = 0; count < 40; count++) await flows.start(sleeper, undefined);
  let refusedCount = 0;
  for (let second = 0; second < 240; second++) {
    await isAccepted(flows.start(order, undefined));
    if (!(await isAccepted(cluster.node().service(bank).deposit(payment)))) refusedCount += 1;
    await cluster.advance(1_000);
  }
  assert.ok((await flows.list({ unsettled: true })).length >= 40);
  assert.ok(refusedCount <= 4, `${refusedCount} deposits were refused`);
  await flows.close();
});

test('completed runs that fill a quota for seconds shrink no unsettled run (slow)', async () => {
  const quota = { quotaBytes: 4_000_000, checkpointBytes: 200_000 };
  await using cluster = await testCluster({ nodes: 1, machines, ...quota });
  const flows = openWorkflows(cluster.node());
  const order = defineWorkflow('order', async (flow) => {
    const undo = (): Promise<void> => Promise.reject(new Error('the provider is down'));
    await flow.step('book', () => 1, { attempts: 1, undo });
    await flow.step('fetch', () => 'x'.repeat(100_000));
    throw new Error('no');
  });
  flows.work([order, page], { concurrency: 1, ...quiet });
  const ids = '012345'.split('');
  for (const id of ids) await flows.start(order, undefined, { id });
  await cluster.advance(2_000);
  let refusedCount = 0;
  for (let second = 0; second < 25; second++) {
    for (let count = 0; count < 5; count++)
      if (!(await isAccepted(flows.start(page, false)))) refusedCount += 1;
    await cluster.advance(1_000);
  }
  assert.ok(refusedCount >= 15, `the quota has refused only ${refusedCount} starts`);
  for (let second = 0; second < 15; second++) await cluster.advance(1_000);
  for (const id of ids) await flows.retry(order, id);
  await flows.close();
});

test('accepted runs wait for their room in a quota, and all end (slow)', async () => {
  const options = { nodes: 1, machines, quotaBytes: 1_000_000, checkpointBytes: 200_000 };
  await using cluster = await testCluster(options);
  const flows = openWorkflows(cluster.node());
  const crawl = defineWorkflow('crawl', async (flow) => {
    await flow.step('fetch', () => 'x'.repeat(100_000));
    await flow.sleep('pause', 20_000);
  });
  for (let count = 0; count < 40; count++) await flows.start(crawl, undefined);
  // Until the next tick, the partition has only its first room, which is larger than this quota.
  await cluster.advance(1_000);
  flows.work([crawl], { ...quiet, concurrency: 2 });
  for (let seconds = 0, isOver = false; !isOver; seconds += 2) {
    await cluster.advance(2_000);
    const { ready, running, waiting } = (await flows.counts())[0] ?? assert.fail('none is kept');
    assert.ok(waiting <= 10 && seconds < 600, `${waiting} runs have begun after ${seconds} s`);
    isOver = ready + running + waiting === 0;
  }
  await flows.close();
});

test('a worker keeps the functions of waiting runs only within a share of the heap (slow)', async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('c'));
  const replayed: string[] = [];
  const idle = defineWorkflow('idle', async (flow) => {
    replayed.push(flow.id);
    await flow.step('fetch', () => 'x'.repeat(240_000));
    await flow.waitFor('go');
  });
  flows.work([idle], quiet);
  const ids = ['1', '2', '3', '4', '5', '6'];
  for (const id of ids) {
    await flows.start(idle, undefined, { id });
    await reached({ cluster, flows }, [idle, id], 'waiting');
  }
  replayed.length = 0;
  for (const id of ids) await flows.signal(idle, id, 'go', 1);
  for (const id of ids) await flows.result(idle, id);
  assert.deepEqual([...new Set(replayed)], ['1', '2']);
  await flows.close();
});

test('a peak of the heap shrinks no unsettled run, but a lasting lack of memory does (slow)', async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('a'));
  const order = defineWorkflow('order', async (flow) => {
    await flow.step('book', () => 1, { attempts: 1, undo: () => assert.fail('it is down') });
    await flow.step('fetch', () => 'x'.repeat(200_000));
    throw new Error('no');
  });
  flows.work([order], quiet);
  for (const id of ['1', '2', '3']) await assert.rejects(flows.run(order, undefined, { id }));
  const isWhole = async (): Promise<boolean> =>
    (await flows.inspect(order, '1'))?.steps[1]?.result !== '(dropped to make room)';
  for (const ms of [20_000, 20_000, 60_000]) {
    await cluster.fill(0.1);
    assert.equal(await isWhole(), true);
    await cluster.fill(0.75);
    await cluster.live(ms);
  }
  assert.equal(await isWhole(), false);
  await flows.close();
});

test('the small room of a node that has died of its full memory does not last (slow)', async () => {
  await using cluster = await withGauge();
  const flows = openWorkflows(cluster.node('a'));
  const trial = defineWorkflow('trial', async (flow) => {
    await flow.step('welcome', () => 'x'.repeat(200_000));
    await flow.sleep('trial', '30d');
  });
  flows.work([trial], { ...quiet, concurrency: 1 });
  await flows.start(trial, undefined);
  await cluster.fill(0.82);
  await cluster.crash('c');
  await cluster.live(10_000);
  for (let count = 1; count < 10; count++) await flows.start(trial, undefined);
  const waitingCounts = [];
  for (const ms of [5_000, 20_000]) {
    await cluster.live(ms);
    waitingCounts.push((await flows.counts())[0]?.waiting);
  }
  assert.deepEqual(waitingCounts, [3, 10]);
  await flows.close();
});
