// A retry neither forgets a compensation nor repeats a child, and is refused where it could.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { bank, reached, sharedStage, until } from './support.ts';

const stage = sharedStage();
const { deposit, withdraw } = bank.commands;
const unsafe = (message: RegExp): object => ({ details: { refusal: 'RETRY_UNSAFE' }, message });
let isDown = true;
beforeEach(() => {
  isDown = true;
});

const ship = (flow: Flow): Promise<void> =>
  flow.step('ship', () => assert.ok(!isDown, 'the carrier is down'), { attempts: 1 });

const saga = defineWorkflow('saga', async (flow, account: string) => {
  await flow.call('pay', withdraw, { account, cents: 100 });
  try {
    await ship(flow);
  } catch (error) {
    await flow.call('refund', deposit, { account, cents: 100 });
    throw error;
  }
});

async function failedChildOf(workflow: string, id: string): Promise<[string, string]> {
  const { steps } = await reached(stage, [workflow, id], 'failed');
  const [name = '', childId = ''] =
    steps.find(({ kind }) => kind === 'child')?.target?.split('/') ?? [];
  isDown = false;
  return [name, childId];
}

test('a retry after a compensation in a catch needs force, and the run then names it', async () => {
  stage.work(saga);
  await assert.rejects(stage.flows.run(saga, 'ada', { id: 'ada' }));
  isDown = false;
  await assert.rejects(
    stage.flows.retry(saga, 'ada'),
    unsafe(/it has done "refund", which may be/),
  );
  assert.equal(await stage.flows.retry(saga, 'ada', { force: true }), true);
  const { remaining } = await reached(stage, [saga, 'ada'], 'completed');
  assert.deepEqual(remaining, [{ name: 'refund', reason: 'no-undo', target: 'bank.deposit' }]);
});

test('a retry is refused if a step that runs again has decided on a compensation', async () => {
  const deciding = defineWorkflow('deciding', async (flow, account: string) => {
    await flow.call('pay', withdraw, { account, cents: 100 });
    if (await flow.step('reserve', () => !isDown, { undo() {} })) return;
    await flow.call('refund', deposit, { account, cents: 100 });
    throw new Error('sold out');
  });
  stage.work(deciding);
  await assert.rejects(stage.flows.run(deciding, 'bob', { id: 'bob' }));
  await assert.rejects(stage.flows.retry(deciding, 'bob'), unsafe(/"refund"/));
});

test('work that had begun beside the failed step does not keep a run from its retry', async () => {
  const parallel = defineWorkflow('parallel', async (flow, account: string) => {
    const outcomes = await Promise.allSettled([
      ship(flow),
      flow.call('pay', withdraw, { account, cents: 100 }),
    ]);
    if (outcomes[0].status === 'rejected') throw outcomes[0].reason;
  });
  stage.work(parallel);
  await assert.rejects(stage.flows.run(parallel, 'cy', { id: 'cy' }));
  isDown = false;
  await stage.flows.retry(parallel, 'cy');
  await stage.flows.result(parallel, 'cy');
  assert.equal(await stage.balanceOf('cy'), -100);
});

const paying = defineWorkflow('paying', async (flow, account: string) => {
  await flow.call('pay', withdraw, { account, cents: 100 });
  await ship(flow);
});
const checkout = defineWorkflow('checkout', (flow, account: string) =>
  flow.child('paying', paying, account),
);

test('a child is not retried alone, and the retry of its parent resumes it', async () => {
  stage.work(checkout, paying);
  await stage.flows.start(checkout, 'dee', { id: 'dee' });
  const child = await failedChildOf('checkout', 'dee');
  assert.partialDeepStrictEqual((await stage.flows.inspect(checkout, 'dee'))?.remaining, [
    { name: 'paying', reason: 'no-undo' },
  ]);
  await assert.rejects(stage.flows.retry(...child), unsafe(/a child of the run checkout\/dee/));
  await stage.flows.retry(checkout, 'dee');
  assert.deepEqual((await reached(stage, [checkout, 'dee'], 'completed')).remaining, []);
  await reached(stage, child, 'completed');
  assert.equal(await stage.balanceOf('dee'), -100);
});

for (const isCancelled of [false, true])
  test(`the retry of a parent has a child finish its undos, and ${isCancelled ? 'a cancellation stops it there' : 'then go forward'}`, async () => {
    const log: string[] = [];
    const released = Promise.withResolvers<void>();
    const undo = async (): Promise<void> => {
      assert.ok(!isDown, 'the stock is down');
      log.push('release');
      await released.promise;
    };
    const packing = defineWorkflow(`packing-${isCancelled}`, async (flow) => {
      await flow.step('reserve', () => log.push('reserve'), { undo, attempts: 1 });
      await ship(flow);
    });
    const sale = defineWorkflow(`sale-${isCancelled}`, (flow) =>
      flow.child('packing', packing, undefined),
    );
    stage.work(sale, packing);
    const id = await stage.flows.start(sale);
    await failedChildOf(sale.name, id);
    await stage.flows.retry(sale, id);
    await until(stage.cluster, () => log.includes('release'));
    if (isCancelled) await stage.flows.cancel(sale, id);
    await stage.cluster.advance(1_000);
    released.resolve();
    const { remaining } = await reached(stage, [sale, id], isCancelled ? 'cancelled' : 'completed');
    const again = isCancelled ? [] : ['reserve'];
    assert.deepEqual([log, remaining], [['reserve', 'release', ...again], []]);
  });

test('a parent takes the result of a child that was retried with force', async () => {
  stage.work(checkout, paying);
  await stage.flows.start(checkout, 'eve', { id: 'eve' });
  const child = await failedChildOf('checkout', 'eve');
  await stage.flows.retry(...child, { force: true });
  await stage.flows.result(...child);
  await stage.flows.retry(checkout, 'eve');
  await stage.flows.result(checkout, 'eve');
  assert.equal(await stage.balanceOf('eve'), -100);
});

test('a child that has left effects and is gone starts again only with force', async () => {
  stage.work(checkout, paying);
  await stage.flows.start(checkout, 'fay', { id: 'fay' });
  await stage.flows.remove(...(await failedChildOf('checkout', 'fay')));
  for (const _ of [1, 2]) {
    await stage.flows.retry(checkout, 'fay');
    await assert.rejects(
      stage.flows.result(checkout, 'fay'),
      /may have left effects, and is no longer kept/,
    );
  }
  assert.equal(await stage.balanceOf('fay'), -100);
  await stage.flows.retry(checkout, 'fay', { force: true });
  await stage.flows.result(checkout, 'fay');
});

test('a child whose input has changed starts again only if it has left nothing', async () => {
  const inputs: number[] = [];
  const clean = defineWorkflow('clean', async (flow, seat: number) => {
    await flow.step('note', () => inputs.push(seat), { undo: () => inputs.pop() });
    await ship(flow);
  });
  const untidy = defineWorkflow('untidy', async (flow, _seat: number) => {
    await flow.step('mail', () => {});
    await ship(flow);
  });
  let seatCount = 0;
  const seating = defineWorkflow('seating', async (flow, isClean: boolean) => {
    const seat = await flow.step('reserve', () => ++seatCount, { undo() {} });
    await flow.child('ticket', isClean ? clean : untidy, seat);
  });
  stage.work(seating, clean, untidy);
  for (const isClean of [true, false])
    await assert.rejects(stage.flows.run(seating, isClean, { id: `${isClean}` }));
  isDown = false;
  await stage.flows.retry(seating, 'true');
  await stage.flows.result(seating, 'true');
  assert.deepEqual(inputs, [3]);
  await assert.rejects(stage.flows.retry(seating, 'false'), /"mail" in the child "ticket"/);
});

test('a parent is not retried if its child has compensated in a catch', async () => {
  const outer = defineWorkflow('outer', (flow, account: string) =>
    flow.child('saga', saga, account),
  );
  stage.work(outer, saga);
  await assert.rejects(stage.flows.run(outer, 'gil', { id: 'gil' }));
  await assert.rejects(
    stage.flows.retry(outer, 'gil'),
    unsafe(/its child "saga" cannot be retried: .*"refund"/),
  );
});

test('a retry resumes what the forced cancellation of a child has stopped below it', async () => {
  const { flows } = stage;
  const seat = defineWorkflow('forced-seat', (flow) => flow.waitFor('chosen'));
  const leg = defineWorkflow('forced-leg', (flow) => flow.child('seat', seat, undefined));
  const trip = defineWorkflow('forced-trip', (flow) => flow.child('leg', leg, undefined));
  const idOf = async (workflow: string) => (await flows.list({ workflow }))[0]?.id ?? 'none';
  stage.work(seat, leg, trip);
  const id = await flows.start(trip);
  await stage.cluster.advance(1_000);
  await flows.cancel(leg, await idOf(leg.name), { force: true });
  await stage.cluster.advance(1_000);
  await reached(stage, [trip, id], 'failed');
  await flows.retry(trip, id);
  const { id: seatId } = await reached(stage, [seat, await idOf(seat.name)], 'waiting');
  await flows.signal(seat, seatId, 'chosen', '12A');
  assert.equal(await flows.result(trip, id), '12A');
});

test('a child that was undone runs its race again, and does not get the abort of the loser', async () => {
  const { flows } = stage;
  let isRepaired = false;
  const quote = defineWorkflow('raced-quote', (flow) =>
    Promise.race([
      flow.step('near', () => (isRepaired ? new Promise(() => {}) : 'near'), { undo() {} }),
      flow.step('far', () => (isRepaired ? 'far' : new Promise(() => {}))),
    ]),
  );
  const order = defineWorkflow('raced-order', async (flow) => {
    const chosen = await flow.child('quote', quote, undefined, { undo: true });
    await flow.step('ship', () => assert.ok(isRepaired), { attempts: 1 });
    return chosen;
  });
  stage.work(quote, order);
  const id = await flows.start(order);
  await reached(stage, [order, id], 'failed');
  isRepaired = true;
  await flows.retry(order, id);
  assert.equal(await flows.result(order, id), 'far');
});
