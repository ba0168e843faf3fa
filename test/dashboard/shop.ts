// An application with something for every page: services, workflows and queues, in which runs,
// jobs, messages and events have failed.

import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { command, defineMachine, type KommanderNode } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { until } from '../support/until.ts';

export const markup = '<img src=x onerror=alert(1)>';
/** Has all that means something in an address. */
export const oddId = `eu/../ü?a=1&b#50% ${markup}`;

const stock = defineMachine({
  name: 'stock',
  initial: () => ({ isOpen: false, reserved: [] as string[] }),
  commands: {
    open(state) {
      state.isOpen = true;
    },
    plan: command({ key: (key: string) => key }, (state, key, { setTimer }) => {
      state.isOpen = false;
      for (const id of 'abc') setTimer(key + id, { afterMs: 0 }, 'restock', key);
    }),
    restock: command({ key: (key: string) => key }, ({ isOpen }) => {
      if (!isOpen) throw new Error('the warehouse is closed');
    }),
    reserve: (state, item: string, { refuse }) =>
      state.isOpen ? state.reserved.push(item) : refuse('CLOSED'),
  },
});

const carts = defineMachine({
  name: 'carts',
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    addItem: command({ key: (id: string) => id }, (state, id, context) => {
      state.set(id, (state.get(id) ?? 0) + 1);
      context.emit('added', { id, note: null });
      context.send(stock.commands.reserve, id);
      context.setTimer(id, { afterMs: 3_600_000 }, 'clear', id);
    }),
    clear: command({ key: (id: string) => id }, (state, id) => state.delete(id)),
    [markup]: command({ key: () => '' }, () => {}),
  },
});

export const machines = { carts, stock, workflows: workflowMachine, background: recipeMachine };

interface ShopOptions {
  /** Of each kind. */
  readonly failedCount: number;
  /** For pictures: how long a step takes. */
  readonly stepMs?: number;
}

export async function openShop(node: KommanderNode, { failedCount, stepMs = 0 }: ShopOptions) {
  const [flows, recipes] = [openWorkflows(node), openRecipes(node)];
  const world = { isBroken: true, mailed: [] as string[] };
  const work = async <Result>(result: Result, length = 1): Promise<Result> =>
    stepMs === 0 ? result : pause(length * stepMs, result);
  function charge(): string {
    const cause = Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' });
    const error = new Error('the payment provider did not answer', { cause });
    if (world.isBroken) throw Object.assign(error, { status: 503 });
    return 'ch_8143';
  }
  const invoice = defineWorkflow('invoice', (flow, cents: number) =>
    flow.step('render', () => work({ number: 2_041, cents }), { undo() {} }),
  );
  const checkout = defineWorkflow('checkout', async (flow, order: { cents: number }) => {
    await flow.step('reserve seats', () => work(['F12', 'F13']), { undo: () => work(undefined) });
    await flow.child('invoice', invoice, order.cents, { undo: true });
    const backoff = 2 * stepMs;
    await flow.step('charge card', () => work(0, 2).then(charge), { attempts: 3, backoff });
    await flow.waitFor('shipped', { timeout: '14d' });
  });
  const payout = defineWorkflow('payout', async (flow, isCareless: boolean) => {
    try {
      await flow.step('transfer', charge, { attempts: 1 });
    } catch (error) {
      if (isCareless) await flow.step('refund', () => {});
      throw error;
    }
  });
  const album = defineWorkflow('album', async (flow, count: number) => {
    const photos = Array.from({ length: count }, (_, at) => at);
    await flow.map(photos, (at) => flow.step(`resize ${at}`, () => at), { concurrency: 100 });
    await flow.waitFor('approved');
  });
  flows.work([checkout, invoice, payout, album], { onError() {} });

  const ids = Array.from({ length: failedCount }, (_, at) => String(1_001 + at));
  const order = { cents: 12_900, coupon: null, seats: 2, customer: 'ada@example.com' };
  const mails = recipes.queue<object>('mails');
  const stop = new AbortController();
  const consuming = node.consume(
    carts,
    ({ event }) => {
      assert.ok(!world.isBroken, `the mail server has refused ${markup}`);
      world.mailed.push(event.key);
    },
    { consumer: 'mailer', attempts: 1, concurrency: 20, signal: stop.signal, onError() {} },
  );
  for (let from = 0; from < ids.length; from += 200)
    await Promise.all(
      ids.slice(from, from + 200).map(async (id) => {
        await node.service(carts).addItem(`cart-${id}`);
        await mails.push(
          { to: `customer-${id}@example.com`, template: 'receipt' },
          { attempts: 1 },
        );
        await (await mails.take()).fail('Error: 451 try again later\n    at send (mailer.ts:12:9)');
        await assert.rejects(flows.run(payout, false, { id: `payout-${id}` }));
      }),
    );
  await assert.rejects(flows.run(payout, true, { id: 'payout-refunded' }));
  for (const id of [oddId, 'order-17']) await assert.rejects(flows.run(checkout, order, { id }));
  await until('the events and messages have failed', async () => {
    const limit = 1_000;
    const lists = [
      node.failedEvents(carts, 'mailer', { limit }),
      node.failedMessages(stock, { limit }),
    ];
    return (await Promise.all(lists)).every(
      ({ length }) => length === Math.min(limit, failedCount),
    );
  });
  return {
    flows,
    recipes,
    mails,
    world,
    workflows: { checkout, payout, album },
    async [Symbol.asyncDispose]() {
      stop.abort();
      await Promise.all([consuming, flows.close(), recipes.close()]);
    },
  };
}
