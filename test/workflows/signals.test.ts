// Signals keep their order, and none is lost to a race, in whichever way a loop is written.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { taskLimits } from '../../src/workflows/worker/invocation.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { reached, sharedStage, until } from './support.ts';

const stage = sharedStage();
const hourMs = 3_600_000;
let count = 0;

type Reserve = (at: number) => Promise<unknown>;

const carts: Record<string, (flow: Flow, reserve: Reserve) => Promise<string[]>> = {
  async 'begins new waits in each turn'(flow, reserve) {
    const items: string[] = [];
    for (let at = 0; ; at++) {
      const item = await Promise.race([
        flow.waitFor(`checkout ${at}`, { signal: 'checkout' }).then(() => undefined),
        flow.waitFor<string>(`add ${at}`, { signal: 'add' }),
        flow.sleep(`idle ${at}`, '1h30m').then(() => undefined),
      ]);
      if (item === undefined) return items;
      await reserve(at);
      items.push(item);
    }
  },
  async 'keeps the wait that has lost'(flow, reserve) {
    const items: string[] = [];
    const checkout = flow.waitFor('checkout').then(() => undefined);
    await flow.step('load', () => {});
    for (let at = 0; ; at++) {
      const item = await Promise.race([
        flow.waitFor<string>(`add ${at}`, { signal: 'add' }),
        checkout,
      ]);
      if (item === undefined) return items;
      await reserve(at);
      items.push(item);
    }
  },
  async 'sets a flag'(flow, reserve) {
    const cart = { items: [] as string[], isOpen: true };
    const checkout = flow.waitFor('checkout').then(() => {
      cart.isOpen = false;
    });
    for (let at = 0; cart.isOpen; at++) {
      const item = await Promise.race([
        checkout,
        flow.waitFor<string>(`add ${at}`, { signal: 'add' }),
      ]);
      if (item === undefined) continue;
      await reserve(at);
      cart.items.push(item);
    }
    return cart.items;
  },
  async 'races a kept wait against a function'(flow, reserve) {
    const unserved = defineWorkflow('unserved', async () => {});
    await Promise.race([flow.child('stays open', unserved, undefined), flow.sleep('deadline', 1)]);
    const items: string[] = [];
    const checkout = flow.waitFor('checkout').then(() => undefined);
    const next = async (at: number) => await flow.waitFor<string>(`add ${at}`, { signal: 'add' });
    for (let at = 0; ; at++) {
      const item = await Promise.race([next(at), checkout]);
      if (item === undefined) return items;
      await reserve(at);
      items.push(item);
    }
  },
  async 'waits in functions of its own'(flow, reserve) {
    const items: string[] = [];
    const next = async (signal: string, at: number) => ({
      signal,
      data: await flow.waitFor<string>(`${signal} ${at}`, { signal }),
    });
    for (let at = 0; ; at++) {
      const { signal, data } = await Promise.race([next('checkout', at), next('add', at)]);
      if (signal === 'checkout') return items;
      await reserve(at);
      items.push(data);
    }
  },
};

for (const [style, body] of Object.entries(carts))
  for (const sent of ['before its start', 'during a step', 'while it has no worker'])
    test(`a cart that ${style} gets all that was sent ${sent}`, async () => {
      const { flows } = stage;
      const stock = Promise.withResolvers<void>();
      const cart = defineWorkflow(`cart-${++count}`, (flow) =>
        body(flow, (at) => flow.step(`reserve ${at}`, () => stock.promise)),
      );
      const id = await flows.start(cart);
      if (sent !== 'before its start') {
        const worker = stage.work(cart);
        await reached(stage, [cart, id], 'waiting');
        if (sent !== 'during a step') await worker.stop();
      }
      for (const item of ['apple', 'bread', 'cheese']) await flows.signal(cart, id, 'add', item);
      await flows.signal(cart, id, 'checkout');
      await flows.signal(cart, id, 'add', 'too late');
      stock.resolve();
      stage.work(cart);
      const { result, unreadSignals } = await reached(stage, [cart, id], 'completed');
      assert.deepEqual([result, unreadSignals], [['apple', 'bread', 'cheese'], ['add']]);
    });

for (const isWrapped of [false, true])
  test(`a reminder loop gets the approval that comes between two races, by ${isWrapped ? 'a function' : 'a wait'}`, async () => {
    const approval = defineWorkflow(`approval-${isWrapped}`, async (flow) => {
      const wait = (day: number) => flow.waitFor<string>(`answer ${day}`, { signal: 'answer' });
      const ask = isWrapped ? async (day: number) => await wait(day) : wait;
      for (let day = 1; ; day++) {
        const answer = await Promise.race([ask(day), flow.sleep(`working hours ${day}`, '8h')]);
        if (answer !== undefined) return { answer, day };
        await flow.step(`remind ${day}`, () => {});
        await flow.sleep(`night ${day}`, '16h');
      }
    });
    stage.work(approval);
    const id = await stage.flows.start(approval);
    await stage.cluster.advance(36 * hourMs);
    await stage.flows.signal(approval, id, 'answer', 'yes');
    await stage.cluster.advance(13 * hourMs);
    assert.deepEqual((await reached(stage, [approval, id], 'completed')).result, {
      answer: 'yes',
      day: 3,
    });
  });

type Race = (flow: Flow, at: number) => Promise<unknown>;

const payment: Race = (flow, at) => flow.waitFor(`payment ${at}`, { signal: 'payment' });
const deadline: Race = (flow, at) => flow.sleep(`deadline ${at}`, '1h');
const expiry: Race = (flow, at) => flow.waitFor(`other ${at}`, { timeout: '1h' }).catch(() => {});
const awaiting =
  (inner: Race): Race =>
  async (flow, at) =>
    await inner(flow, at);
const returning =
  (inner: Race): Race =>
  async (flow, at) =>
    inner(flow, at);

for (const [style, contestants] of Object.entries({
  'its sleep is in a function': [payment, awaiting(deadline)],
  'both are awaited in functions': [awaiting(payment), awaiting(deadline)],
  'both are returned by functions': [returning(payment), returning(deadline)],
  'all sleeps are timeouts': [awaiting(payment), awaiting(expiry)],
}))
  test(`a wait that has lost takes no signal during a further sleep, if ${style}`, async () => {
    const dunning = defineWorkflow(`dunning-${++count}`, async (flow) => {
      for (let at = 0; ; at++) {
        const paid = await Promise.race(contestants.map((each) => each(flow, at)));
        if (paid !== undefined) return { paid, at };
        if (style !== 'all sleeps are timeouts') await flow.sleep(`grace ${at}`, '1h');
        else await flow.waitFor(`grace ${at}`, { timeout: '1h' }).catch(() => {});
      }
    });
    stage.work(dunning);
    const id = await stage.flows.start(dunning);
    await stage.cluster.advance(1.5 * hourMs);
    await stage.flows.signal(dunning, id, 'payment', 30);
    await stage.cluster.advance(hourMs);
    assert.deepEqual((await stage.flows.inspect(dunning, id))?.result, { paid: 30, at: 1 });
  });

type Month = (flow: Flow, at: number, listener: Promise<unknown>) => Promise<unknown>;

const months: [style: string, month: Month][] = [
  ['races it', (flow, at, listener) => Promise.race([listener, deadline(flow, at)])],
  ['sleeps in a function', awaiting(deadline)],
  ['sleeps after a catch', awaiting(expiry)],
  ['sleeps two functions deep', awaiting(awaiting(deadline))],
];

for (const [style, month] of months)
  test(`a listener gets its signal beside a loop that ${style}`, async () => {
    const heard: unknown[] = [];
    const subscription = defineWorkflow(`subscription-${++count}`, async (flow) => {
      const listen = async (): Promise<never> => {
        for (let at = 0; ; at++) heard[at] = await payment(flow, at);
      };
      const listener = listen();
      for (let at = 0; ; at++) await month(flow, at, listener);
    });
    stage.work(subscription);
    const id = await stage.flows.start(subscription);
    await stage.cluster.advance(1.5 * hourMs);
    await stage.flows.signal(subscription, id, 'payment', 30);
    await stage.cluster.advance(60_000);
    assert.deepEqual(heard, [30]);
    await stage.flows.cancel(subscription, id);
  });

test('a loop of signals is not held back by a loop of timers beside it', async () => {
  const both = defineWorkflow('both', (flow) => {
    const listen = async (): Promise<unknown> => await flow.waitFor('line 0', { signal: 'line' });
    const tick = async (): Promise<never> => {
      for (let at = 0; ; at++) await flow.sleep(`tick ${at}`, '1h');
    };
    return Promise.race([listen(), tick()]);
  });
  stage.work(both);
  const id = await stage.flows.start(both);
  await stage.cluster.advance(1.5 * hourMs);
  await stage.flows.signal(both, id, 'line', 'hello');
  assert.equal((await reached(stage, [both, id], 'completed')).result, 'hello');
});

test('signals that came before a deadline are read before it, although no worker was there', async () => {
  const auction = defineWorkflow('auction', async (flow) => {
    const bids: number[] = [];
    const end = flow.sleep('end', '1h');
    for (;;) {
      const bid = await Promise.race([
        end,
        flow.waitFor<number>(`bid ${bids.length}`, { signal: 'bid' }),
      ]);
      if (bid === undefined) return bids;
      bids.push(bid);
    }
  });
  const first = stage.work(auction);
  const id = await stage.flows.start(auction);
  await reached(stage, [auction, id], 'waiting');
  await first.stop();
  for (const bid of [1, 2, 3]) await stage.flows.signal(auction, id, 'bid', bid);
  await stage.cluster.advance(2 * hourMs);
  await stage.flows.signal(auction, id, 'bid', 4);
  stage.work(auction);
  assert.deepEqual(await stage.flows.result(auction, id), [1, 2, 3]);
});

test('an unread signal holds back neither a parallel branch nor a race against a step', async () => {
  const log: string[] = [];
  const branches = defineWorkflow('branches', (flow) =>
    Promise.race([
      flow.waitFor('stop'),
      flow.step('long', () => new Promise(() => {})),
      flow
        .waitFor('ping')
        .then(() => flow.step('pong', () => log.push('pong')))
        .then(() => flow.sleep('rest', '30d')),
    ]),
  );
  stage.work(branches);
  const id = await stage.flows.start(branches);
  for (const name of ['misspelt', 'ping']) await stage.flows.signal(branches, id, name);
  await until(stage.cluster, () => log.length > 0);
  await stage.flows.signal(branches, id, 'stop');
  await reached(stage, [branches, id], 'completed');
});

test('a signal with the same name and idempotency key counts once, even after the end', async () => {
  const votes = defineWorkflow('votes', (flow) =>
    Promise.all([
      flow.waitFor('first', { signal: 'vote' }),
      flow.waitFor('second', { signal: 'vote' }),
    ]),
  );
  stage.work(votes);
  const id = await stage.flows.start(votes);
  const vote = (voter: string) =>
    stage.flows.signal(votes, id, 'vote', voter, { idempotencyKey: voter });
  for (const voter of ['ada', 'ada', 'bob']) await vote(voter);
  assert.deepEqual(await stage.flows.result(votes, id), ['ada', 'bob']);
  await vote('bob');
  await assert.rejects(vote('cy'), { details: { refusal: 'RUN_ENDED' } });
});

test('the sleeps that have lost their races do not count as open', async () => {
  const chatty = defineWorkflow('w', async (flow) => {
    for (let at = 0; ; at++)
      await Promise.race([
        flow.waitFor(`${at}`, { signal: 'line' }),
        flow.sleep(`idle ${at}`, '1d'),
      ]);
  });
  const replay = new Replay(chatty, { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] });
  for (let at = 0; at < taskLimits.openMax + 10; at++)
    replay.addEntry({ name: `${at}`, kind: 'signal', state: 'done', size: 0 });
  await replay.advance();
  assert.deepEqual(
    [replay.usageError, replay.receivingWaits()],
    [undefined, { waits: [`${taskLimits.openMax + 10}`] }],
  );
});

test('a kept wait overtakes no signal while a step that began with its race still runs', async () => {
  const { flows } = stage;
  const stock = Promise.withResolvers<void>();
  const cart = defineWorkflow('watched-cart', async (flow) => {
    const items: string[] = [];
    const checkout = flow.waitFor('checkout').then(() => undefined);
    const soldOut = flow.step('watch', () => new Promise<undefined>(() => {}));
    const next = async (at: number) => await flow.waitFor<string>(`add ${at}`, { signal: 'add' });
    for (let at = 0; ; at++) {
      const item = await Promise.race([next(at), checkout, soldOut]);
      if (item === undefined) return items;
      await flow.step(`reserve ${at}`, () => stock.promise);
      items.push(item);
    }
  });
  const id = await flows.start(cart);
  for (const item of ['apple', 'bread', 'cheese']) await flows.signal(cart, id, 'add', item);
  await flows.signal(cart, id, 'checkout');
  stage.work(cart);
  await stage.cluster.advance(100);
  stock.resolve();
  assert.deepEqual(await flows.result(cart, id), ['apple', 'bread', 'cheese']);
});

for (const isHidden of [false, true])
  test(`${isHidden ? 'a function' : 'a wait'} overtakes no signal that is held back from a kept function`, async () => {
    const { flows, cluster } = stage;
    const cart = defineWorkflow(`patient-cart-${isHidden}`, async (flow) => {
      const items: string[] = [];
      const next = async (at: number) => await flow.waitFor<string>(`add ${at}`, { signal: 'add' });
      const wait = flow.waitFor('checkout').then(() => null);
      const checkout = isHidden ? (async () => await wait)() : wait;
      for (let at = 0, added = next(at); ; at++) {
        const item = await Promise.race([added, checkout, awaiting(deadline)(flow, at)]);
        if (item === null) return items;
        if (typeof item === 'string') added = next(items.push(item));
      }
    });
    stage.work(cart);
    const id = await flows.start(cart);
    await cluster.advance(0.5 * hourMs);
    await flows.signal(cart, id, 'add', 'bread');
    await cluster.advance(1.5 * hourMs);
    await flows.signal(cart, id, 'add', 'apple');
    await flows.signal(cart, id, 'checkout');
    await cluster.advance(hourMs);
    assert.deepEqual((await flows.inspect(cart, id))?.result, ['bread', 'apple']);
  });

test('a signal that is held back does not delay a wait that races the whole loop', async () => {
  const { flows, cluster } = stage;
  const dunning = defineWorkflow('stoppable-dunning', (flow) => {
    const stop = flow.waitFor('stop');
    const remind = async (): Promise<never> => {
      for (let at = 0; ; at++) {
        await Promise.race([awaiting(payment)(flow, at), awaiting(deadline)(flow, at)]);
        await flow.sleep(`grace ${at}`, '30d');
      }
    };
    return flow.sleep('at first', 1).then(() => Promise.race([remind(), stop]));
  });
  stage.work(dunning);
  const id = await flows.start(dunning);
  await cluster.advance(1.5 * hourMs);
  await flows.signal(dunning, id, 'payment', 30);
  await flows.signal(dunning, id, 'stop', 'stopped');
  assert.equal((await reached(stage, [dunning, id], 'completed')).result, 'stopped');
});
