// `flow.waitForAny` takes the oldest of several signals, and relies on nothing that a runtime or a
// compiler could hide.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { testCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  type Flow,
  openWorkflows,
  workflowMachine,
} from '../../src/workflows/index.ts';
import { compiled } from './compiled.ts';
import { reached, sharedStage, withoutHooks } from './support.ts';

const stage = sharedStage();
const hourMs = 3_600_000;
let count = 0;

type Cart = (flow: Flow, reserve: () => unknown) => Promise<unknown>;

const cartSource = `async (flow, reserve) => {
  const seen = [];
  const next = async (turn) => await flow.waitForAny('turn ' + turn, ['add', 'remove', 'end']);
  for (let turn = 0; ; turn++) {
    const { signal, data } = await next(turn);
    if (signal === 'end') return seen;
    seen.push(signal + data);
    await flow.step('reserve ' + turn, reserve);
  }
}`;

for (const way of ['as written', 'compiled', 'without hooks'])
  for (const sent of ['before its start', 'during a step'])
    test(`a loop ${way} gets the signals that were sent ${sent}, in their order`, async (t) => {
      if (way === 'without hooks') withoutHooks(t);
      const { flows } = stage;
      const body = await compiled<Cart>(cartSource, way === 'compiled' ? 'es2016' : 'esnext');
      const stock = Promise.withResolvers<void>();
      const cart = defineWorkflow(`cart-${++count}`, (flow) => body(flow, () => stock.promise));
      const id = await flows.start(cart);
      if (sent === 'during a step') stage.work(cart);
      const names = ['add', 'remove', 'misspelt', 'remove', 'add', 'end', 'add'];
      for (const [at, name] of names.entries()) await flows.signal(cart, id, name, at);
      stock.resolve();
      stage.work(cart);
      const { result, unreadSignals, steps } = await reached(stage, [cart, id], 'completed');
      assert.deepEqual(result, ['add0', 'remove1', 'remove3', 'add4']);
      assert.deepEqual(unreadSignals, ['misspelt', 'add']);
      assert.partialDeepStrictEqual(steps.at(-1), { name: 'turn 4', target: 'end' });
      assert.ok(
        steps.every(({ status }) => status === 'done'),
        'no wait is left open',
      );
    });

test('a wait that has timed out takes nothing, and the next history gets the signal (slow)', async () => {
  const { flows, cluster } = stage;
  const charging = Promise.withResolvers<void>();
  const monthly = defineWorkflow('monthly', async (flow, month: number) => {
    const got = await flow.waitForAny<{ cancel: string }>('month', ['cancel'], { timeout: '1h' });
    if (got !== undefined) return `${month} ${got.data}`;
    await flow.step('charge', () => charging.promise);
    return flow.continueAsNew(month + 1);
  });
  stage.work(monthly);
  const id = await flows.start(monthly, 1);
  await cluster.advance(hourMs + 1_000);
  await flows.signal(monthly, id, 'cancel', 'too dear');
  await cluster.advance(1_000);
  assert.deepEqual((await flows.inspect(monthly, id))?.unreadSignals, ['cancel']);
  charging.resolve();
  assert.equal(await flows.result(monthly, id), '2 too dear');
});

test('the signals that came before a Date are read, however late the worker is (slow)', async () => {
  const { flows, cluster } = stage;
  const auction = defineWorkflow('auction', async (flow, end: Date) => {
    const bids: unknown[] = [];
    for (;;) {
      const bid = await flow.waitForAny(`bid ${bids.length}`, ['bid'], { timeout: end });
      if (bid === undefined) return bids;
      bids.push(bid.data);
    }
  });
  const end = new Date((cluster.node().clock?.wallMs() ?? 0) + hourMs);
  const id = await flows.start(auction, end);
  for (const bid of [1, 2, 3]) await flows.signal(auction, id, 'bid', bid);
  await cluster.advance(2 * hourMs);
  await flows.signal(auction, id, 'bid', 4);
  stage.work(auction);
  const { result, unreadSignals } = await reached(stage, [auction, id], 'completed');
  assert.deepEqual([result, unreadSignals], [[1, 2, 3], ['bid']]);
});

test('a timeout of 0 only looks whether a signal has come', async () => {
  const polling = defineWorkflow('polling', async (flow) => [
    await flow.waitForAny('first', ['stop'], { timeout: 0 }),
    await flow.waitForAny('second', ['stop'], { timeout: 0 }),
  ]);
  const id = await stage.flows.start(polling);
  await stage.flows.signal(polling, id, 'stop', 7);
  stage.work(polling);
  assert.deepEqual(await stage.flows.result(polling, id), [{ signal: 'stop', data: 7 }, undefined]);
});

test('wrong arguments fail the run, and say what is expected', async () => {
  const tooMany = Array.from({ length: 101 }, (_, at) => `${at}`);
  const mistakes: [RegExp, ...unknown[]][] = [
    [/a list of 1 to 100 names/, 'add'],
    [/a list of 1 to 100 names/, []],
    [/a list of 1 to 100 names/, tooMany],
    [/timeout .* must be a Date, or milliseconds/, ['add'], { timeout: new Date(Number.NaN) }],
    [/option signal .* is unknown/, ['add'], { signal: 'add' }],
  ];
  const wrong = defineWorkflow('wrong', (flow, at: number) =>
    flow.waitForAny('turn', ...((mistakes[at] ?? []).slice(1) as [never])),
  );
  stage.work(wrong);
  for (const [at, [message]] of mistakes.entries())
    await assert.rejects(stage.flows.run(wrong, at), { code: 'WORKFLOW_FAILED', message });
});

test('a deployment must not turn a waitFor into a waitForAny of the same name', async () => {
  const before = defineWorkflow('turned', (flow) => flow.waitFor('answer'));
  stage.work(before);
  await reached(stage, [before, await stage.flows.start(before)], 'waiting');
  const after = defineWorkflow('turned', (flow) => flow.waitForAny('answer', ['answer']));
  const misfits = await stage.flows.check([after]);
  assert.match(misfits.find((run) => run.workflow === 'turned')?.error ?? '', /needs a new name/);
});

test('a deployment may add a signal to an open wait, but not drop one that has come', async () => {
  const { flows } = stage;
  const version = (...signals: string[]) =>
    defineWorkflow('listed', async (flow) => [
      (await flow.waitForAny('first', signals)).signal,
      (await flow.waitForAny('second', signals)).signal,
    ]);
  const before = stage.work(version('approve', 'escalate'));
  const ids = await Promise.all([1, 2, 3].map(() => flows.start('listed')));
  for (const id of ids) await flows.signal('listed', id, 'escalate');
  await stage.cluster.advance(100);
  await before.stop();
  const misfits = await flows.check([version('approve')]);
  const errors = misfits.filter(({ workflow }) => workflow === 'listed').map(({ error }) => error);
  assert.match(errors.join(), /"first" has got the signal "escalate", which the code no longer/);
  stage.work(version('approve', 'escalate', 'withdraw'));
  await stage.cluster.advance(100);
  for (const id of ids) await flows.signal('listed', id, 'withdraw');
  for (const id of ids)
    assert.deepEqual((await reached(stage, ['listed', id], 'completed')).result, [
      'escalate',
      'withdraw',
    ]);
});

test('it waits for version 3 of the service (slow)', async () => {
  const machines = { workflows: workflowMachine };
  await using cluster = await testCluster({ nodes: 1, machines, holdVersions: { workflows: 2 } });
  const asking = defineWorkflow('asking', (flow) => flow.waitForAny('answer', ['yes', 'no']));
  let flows = openWorkflows(cluster.node());
  flows.work([asking], { onError() {} });
  const id = await flows.start(asking);
  await flows.signal(asking, id, 'no');
  const { error } = await reached({ cluster, flows }, [asking, id], 'stuck');
  assert.match(error ?? '', /^flow.waitForAny needs version 3/);
  await flows.close();

  await cluster.restart('a', { holdVersions: { workflows: 3 } });
  await cluster.advance(5_000);
  flows = openWorkflows(cluster.node());
  flows.work([asking]);
  assert.equal((await flows.result(asking, id))?.signal, 'no');
  await flows.close();
});
