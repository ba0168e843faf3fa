// A call of a service may wait before it is written. Its timeout and its age count from its
// beginning, and its idempotency key takes effect once whatever it has waited for.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clientKeyPrefix } from '../../src/base/client-keys.ts';
import { hashEnd } from '../../src/cluster/hash-ranges.ts';
import { idempotentWriteOptions } from '../../src/http/idempotency.ts';
import { RequestDates } from '../../src/http/request-dates.ts';
import { command, defineMachine, type NodeOptions, query } from '../../src/index.ts';
import type { OwnNode } from '../../src/node/shared/api/node.ts';
import { drawKeyForRetries } from '../../src/node-services/calls/drawn-keys.ts';
import type { MachineKeys } from '../../src/node-services/calls/machine-keys.ts';
import { waitedMsOf, withStartTime } from '../../src/recipes/calls/start-time.ts';
import { openRecipes, type Queue, recipeMachine } from '../../src/recipes/index.ts';
import type { Schema } from '../../src/services/commands/schema.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { codeOf, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { testCluster } from '../support/seeded-cluster.ts';

const sessionMs = 1_000;

function schemaOf<Given, Output>(
  parse: (given: Given) => Output | Promise<Output>,
): Schema<Given, Output> {
  const validate = (given: unknown) => {
    const value = parse(given as Given);
    return value instanceof Promise ? value.then((later: Output) => ({ value: later })) : { value };
  };
  return { '~standard': { version: 1, vendor: 'test', validate } };
}

/** The schema of `payLater` and `totalLater` takes as many milliseconds as `delay.ms` says. */
async function tills(settings: Partial<NodeOptions> = {}) {
  const delay = { ms: 0 };
  const input = schemaOf(
    (amount: number) =>
      new Promise<number>((resolve) => cluster.time.setTimer(delay.ms, () => resolve(amount))),
  );
  const till = defineMachine({
    initial: () => ({ total: 0 }),
    commands: {
      pay: (state, amount: number) => (state.total += amount),
      payLater: command({ input }, (state, amount) => (state.total += amount)),
    },
    queries: { total: ({ total }) => total, totalLater: query({ input }, ({ total }) => total) },
  });
  const cluster: NodeCluster = nodeCluster({
    settings: {
      stateMachine: till,
      tickMs: 25,
      electionTicks: 5,
      sessionMs,
      proposalTimeoutMs: 500,
      ...settings,
    },
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const at = (nodeId: string) => cluster.node(nodeId).service(till);
  await cluster.drive(at('a').pay(0));
  return Object.assign(cluster, {
    delay,
    at,
    /** The result or the code, and the time that the call has taken. */
    async timed(call: Promise<unknown>): Promise<[unknown, number]> {
      const beganMs = cluster.time.monotonicMs();
      const ended = call.catch(codeOf).then((outcome): [unknown, number] => {
        return [outcome, cluster.time.monotonicMs() - beganMs];
      });
      return await cluster.drive(ended);
    },
  });
}

const payment = { idempotencyKey: 'payment-17', timeoutMs: 30_000 };

test('a repetition whose key is forgotten while it asks for the version does not pay again (slow)', async () => {
  await using cluster = await tills();
  await cluster.drive(cluster.at('a').pay(100, payment));
  cluster.isolate(['b']);
  const repetition = cluster.at('b').pay(100, payment).catch(codeOf);
  await cluster.run(2 * sessionMs);
  cluster.network.heal();
  assert.equal(await cluster.drive(repetition), 'SESSION_EXPIRED');
  assert.equal(await cluster.drive(cluster.at('a').total()), 100);
});

test('a repetition whose key is forgotten while its schema runs does not pay again (slow)', async () => {
  await using cluster = await tills();
  await cluster.drive(cluster.at('a').payLater(100, payment));
  cluster.delay.ms = 0.5 * sessionMs;
  assert.equal(await cluster.drive(cluster.at('a').payLater(100, payment)), 100);
  cluster.delay.ms = 1.5 * sessionMs;
  assert.equal((await cluster.timed(cluster.at('a').payLater(100, payment)))[0], 'SESSION_EXPIRED');
  // No key is forgotten during this call, so it is certainly new.
  assert.equal(await cluster.drive(cluster.at('a').payLater(1, { idempotencyKey: 'next' })), 101);
});

/** The monotonic clock of the node stands still, while the others forget the key. */
async function suspend(cluster: NodeCluster, nodeId: string): Promise<void> {
  await cluster.run(10);
  const { clock } = cluster.seat(nodeId);
  clock?.pause({ isSuspended: true });
  await cluster.run(3 * sessionMs);
  cluster.network.heal();
  clock?.resume();
}

test('a repetition whose host is suspended while it asks for the version does not pay again (slow)', async () => {
  await using cluster = await tills({ sessionMs: 2 * sessionMs });
  await cluster.drive(cluster.at('a').pay(100, payment));
  cluster.isolate(['b']);
  const repetition = cluster.at('b').pay(100, payment).catch(codeOf);
  await suspend(cluster, 'b');
  assert.equal(await cluster.drive(repetition), 'SESSION_EXPIRED');
  assert.equal(await cluster.drive(cluster.at('a').total()), 100);
  assert.equal(await cluster.drive(cluster.at('b').pay(1, { idempotencyKey: 'next' })), 101);
});

test('a repetition whose host is suspended while it waits for a leader is not written again (slow)', async () => {
  await using cluster = nodeCluster({ settings: { sessionMs: 2 * sessionMs } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const pay = (nodeId: string) => cluster.node(nodeId).replicate(1, 'pay', '100', payment);
  await cluster.drive(pay('a'));
  cluster.isolate(['b'], 'cut');
  await cluster.run(sessionMs);
  const repetition = pay('b').catch(codeOf);
  await suspend(cluster, 'b');
  assert.equal(await cluster.drive(repetition), 'SESSION_EXPIRED');
});

test('a call whose host is suspended takes effect if no key was forgotten meanwhile (slow)', async () => {
  await using cluster = await tills({ sessionMs: 4 * sessionMs });
  cluster.isolate(['b']);
  const first = cluster.at('b').pay(100, payment);
  await suspend(cluster, 'b');
  assert.equal(await cluster.drive(first), 100);
});

test('the wait of a call of the recipes includes a suspension of its host', () => {
  const clock = virtualClock();
  const options = withStartTime(clock, payment);
  clock.jumpWall(7_000);
  assert.equal(waitedMsOf(clock, options), 7_000);
});

for (const [what, call] of Object.entries<(queue: Queue<string>) => Promise<unknown>>({
  'a delayed push': (queue) => queue.push('mail', { idempotencyKey: 'mail-17', delayMs: 60_000 }),
  'a plain push': (queue) => queue.push('mail', { idempotencyKey: 'mail-17' }),
})) {
  test(`${what} whose key is forgotten while its node is cut off adds no second job (slow)`, async () => {
    await using cluster = await testCluster({ machines: { recipes: recipeMachine }, sessionMs });
    const leaderId = await cluster.leaderOf(recipeMachine);
    const otherId = cluster.nodeIds.find((id) => id !== leaderId) as string;
    await using here = openRecipes(cluster.node(leaderId));
    await using there = openRecipes(cluster.node(otherId));
    await call(here.queue('mails'));
    cluster.isolate(otherId);
    const repetition = call(there.queue('mails')).catch(codeOf);
    await cluster.advance(3 * sessionMs);
    cluster.heal();
    assert.equal(await repetition, 'SESSION_EXPIRED');
    const { ready, delayed } = await here.queue('mails').counts();
    assert.equal(ready + delayed, 1);
  });
}

test('a slow upload takes effect unless its key may have been forgotten meanwhile (slow)', async (t) => {
  const settings = { sessionMs: 4_000 };
  await using cluster = await tills(settings);
  const node: OwnNode = cluster.node('a');
  const clock = cluster.time;
  const dates = new RequestDates({ ...settings, node, clock, closing: t.signal });
  async function upload(idempotencyKey: string): Promise<unknown> {
    const timing = { timeoutMs: undefined, sentMs: clock.wallMs(), arrivedMs: clock.monotonicMs() };
    await cluster.run(2_500);
    const options = idempotentWriteOptions(
      { idempotencyKey },
      { ...settings, node, dates },
      timing,
    );
    return await cluster.drive(cluster.at('a').pay(100, options).catch(codeOf));
  }
  assert.equal(await upload('scan-17'), 100);
  assert.equal(await upload('scan-17'), 100);
  assert.equal(await upload(`${clientKeyPrefix}drawn`), 200, 'this key is younger than its call');
  assert.equal(await cluster.drive(cluster.at('a').pay(100, payment)), 300);
  await cluster.run(1_000);
  assert.equal(await upload(`${clientKeyPrefix}next`), 400);
  assert.equal(await upload(payment.idempotencyKey), 'SESSION_EXPIRED');
});

test('a request counts the age of its key only if the application has given the key', () => {
  const clock = { ...systemClock, monotonicMs: () => 9_000 };
  const beganMs = (idempotencyKey: string) =>
    idempotentWriteOptions(
      { idempotencyKey, ageMs: 4_000 },
      { node: { clock }, sessionMs: 20_000, dates: { admit: () => 500 } },
      { timeoutMs: undefined, sentMs: 0, arrivedMs: 0 },
    )._began?.monotonicMs;
  assert.deepEqual([beganMs('order-17'), beganMs(`${clientKeyPrefix}drawn`)], [4_500, 8_500]);
});

test('the first command with a key outlasts an outage as any other does, and no longer (slow)', async () => {
  await using cluster = await tills({ sessionMs: 300_000 });
  cluster.isolate(['a']);
  const [code, tookMs] = await cluster.timed(cluster.at('a').pay(1, { idempotencyKey: 'lost' }));
  assert.equal(code, 'NO_LEADER');
  assert.ok(tookMs >= 2_900 && tookMs <= 3_050, `${tookMs} ms`);
  const paying = cluster.at('a').pay(1, { idempotencyKey: 'kept' });
  await cluster.run(1_200);
  cluster.network.heal();
  assert.equal(await cluster.drive(paying), 1);
});

test('the timeout and the signal end a call during its schema, and nothing is written (slow)', async () => {
  await using cluster = await tills({ proposalTimeoutMs: 100 });
  const { payLater, totalLater, total } = cluster.at('a');
  cluster.delay.ms = 700;
  assert.deepEqual(await cluster.timed(payLater(1, { timeoutMs: 50 })), ['WAIT_TIMEOUT', 50]);
  assert.deepEqual(await cluster.timed(payLater(1)), ['WAIT_TIMEOUT', 600]);
  assert.deepEqual(await cluster.timed(totalLater(0)), ['WAIT_TIMEOUT', 100]);
  assert.deepEqual(await cluster.timed(payLater(1, { timeoutMs: -1 })), ['INVALID_ARGUMENT', 0]);
  const ending = new AbortController();
  const paying = payLater(1, { signal: ending.signal });
  ending.abort();
  await assert.rejects(paying, { code: 'ABORTED', mayHaveCommitted: false });
  await cluster.run(800);
  assert.equal(await cluster.drive(total()), 0);
});

test('a call has only the rest of its timeout after its schema (slow)', async () => {
  await using cluster = await tills();
  cluster.isolate(['b']);
  cluster.delay.ms = 200;
  for (const call of [cluster.at('b').payLater, cluster.at('b').totalLater]) {
    const [, tookMs] = await cluster.timed(call(1, { timeoutMs: 300 }));
    assert.ok(tookMs >= 300 && tookMs <= 330, `${tookMs} ms`);
  }
});

/** One node with a service whose schema gives an order its id. */
async function shopWith(idOf: () => string) {
  const input = schemaOf((given: { item: string }) => ({ id: idOf(), ...given }));
  const shop = defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: {
      order: command({ input, key: ({ id }) => id }, (orders, { id }) => {
        orders.set(id, (orders.get(id) ?? 0) + 1);
        return id;
      }),
    },
    queries: {
      count: query({ combine: (parts: number[]) => parts.reduce((a, b) => a + b) }, (orders) =>
        [...orders.values()].reduce((a, b) => a + b, 0),
      ),
    },
  });
  const cluster = nodeCluster({ nodes: 1, settings: { stateMachine: shop } });
  await cluster.openAll();
  const node = cluster.node('a');
  const { order, count } = node.service(shop);
  await cluster.drive(count());
  return Object.assign(cluster, {
    count: () => cluster.drive(count()),
    split: (partitionId: number) => node.splitPartition(partitionId),
    orderAll: (prefix: string) =>
      Promise.all(
        Array.from({ length: 12 }, (_, at) =>
          order({ item: 'tea' }, { idempotencyKey: `${prefix}${at}` }).catch(codeOf),
        ),
      ),
  });
}

test('a repetition gets the first result although its schema draws another key (slow)', async () => {
  let drawCount = 0;
  await using cluster = await shopWith(() => `order-${drawCount++}`);
  const before = await cluster.drive(cluster.orderAll('before'));
  assert.equal(drawCount, 12);
  const splitting = cluster.split(1);
  const during: Promise<unknown[]>[] = [];
  for (let step = 0; step < 6; step++) {
    during.push(cluster.orderAll(`during ${step} `));
    await cluster.run(1);
  }
  await cluster.drive(splitting);
  const [after, atOnce] = await cluster.drive(
    Promise.all([cluster.orderAll('after'), cluster.orderAll('after')]),
  );
  assert.deepEqual(atOnce, after);
  await cluster.drive(cluster.split(1));
  assert.deepEqual(await cluster.drive(cluster.orderAll('before')), before);
  assert.deepEqual(await cluster.drive(cluster.orderAll('after')), after);
  for (const [step, first] of during.entries())
    assert.deepEqual(await cluster.drive(cluster.orderAll(`during ${step} `)), await first);
  assert.equal(await cluster.count(), 8 * 12);
});

test('a repetition gets the first result although its schema takes its key from the clock', async () => {
  await using cluster = await shopWith((): string => `order-${cluster.time.wallMs()}`);
  await cluster.drive(cluster.split(1));
  const first = await cluster.drive(cluster.orderAll('a'));
  for (let count = 0; count < 4; count++) {
    await cluster.run(7);
    assert.deepEqual(await cluster.drive(cluster.orderAll('a')), first);
  }
  assert.equal(await cluster.count(), 12);
});

test('a constant default stays the key, and keys that cannot reach the receipt are refused', async () => {
  let ids = ['main'];
  let drawCount = 0;
  await using cluster = await shopWith(() => ids[drawCount++ % ids.length] as string);
  await cluster.drive(cluster.split(1));
  for (let count = 0; count < 2; count++)
    assert.deepEqual(new Set(await cluster.drive(cluster.orderAll('a'))), new Set(['main']));
  assert.equal(await cluster.count(), 12);

  const all = Array.from({ length: 40 }, (_, at) => `id-${at}`);
  ids = all.filter((id) => cluster.node('a').partitionOf(id) === 1).slice(0, 13);
  const outcomes = await cluster.drive(cluster.orderAll('b'));
  const written = outcomes.filter((outcome) => outcome !== 'INVALID_ARGUMENT');
  assert.ok(written.length > 0 && written.length < 12);
  assert.equal(await cluster.count(), 12 + written.length);
});

test('the draws for a receipt in a very narrow range end at their bound', async () => {
  const ranges = [
    { fromHash: 0, endHash: 1, rangeVersion: 1 },
    { fromHash: 1, endHash: hashEnd, rangeVersion: 1 },
  ];
  const keys = { hashOf: Number, ranges: () => ranges } as unknown as MachineKeys;
  let drawCount = 0;
  const drawing = drawKeyForRetries(
    keys,
    { idempotencyKey: '0', first: { input: null, key: '1' } },
    async () => ({ input: null, key: String(1 + ++drawCount) }),
  );
  await assert.rejects(drawing, { code: 'INVALID_ARGUMENT' });
  assert.equal(drawCount, 65_536);
});
