// Subscriptions of one key, and the reads that many subscriptions share.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { SubscribeOptions } from '../../../src/index.ts';
import { Journals } from '../../../src/node-services/events/journals.ts';
import { pagesPerTurnMax } from '../../../src/node-services/events/live-records.ts';
import { JournalList } from '../../../src/services/memory/journal-list.ts';
import { counted, countersOf, follow, keys, opened, tally } from '../../support/counters.ts';

const counters = countersOf();

test('a key gives its events once and in order through splits and merges, from any cursor (slow)', async () => {
  await using cluster = await opened(counters);
  const { drive, addAll } = cluster;
  const a = cluster.node('a');
  const followed = keys.map((key) => follow(cluster.node('b').subscribe(counters, { key })));
  for (const change of [() => a.splitPartition(1), () => a.mergePartitions(1, 2)]) {
    await addAll(2);
    await drive(change() as Promise<unknown>);
    // The watches have not noticed the change yet, while both partitions go on.
    await addAll(3);
    await cluster.run(1_000);
  }
  const all = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10];
  for (const [at, key] of keys.entries())
    assert.deepEqual(tally(followed[at]?.items ?? []), { [key]: all });
  const items = followed[3]?.items ?? [];
  for (const [at, { cursor: after }] of items.entries()) {
    const rest = follow(a.subscribe(counters, { key: 'key 3', after }));
    await cluster.run(20);
    assert.deepEqual(
      rest.items.map(({ event }) => event.id),
      items.slice(at + 1).map(({ event }) => event.id),
    );
  }
});

test('a key begins with its query, and outlasts the dropped events of other keys (slow)', async () => {
  const forgetful = countersOf({ keptMs: 0, keptBytes: 1_024 });
  await using cluster = await opened(forgetful, { nodes: 1 });
  const node = cluster.node('a');
  const { add, deny } = node.service(forgetful);
  await cluster.drive(add('x'));
  const from = { query: 'one', input: 'x' } as const;
  const { items } = follow(node.subscribe(forgetful, { key: 'x', from, refusals: true }));
  await cluster.run(1);
  await cluster.addAll(10);
  await cluster.drive(Promise.all([add('x'), deny.attempt('y'), deny.attempt('x')]));
  await cluster.run(1);
  assert.deepEqual(
    items.map(({ state, event, refused }) => state?.answer ?? event?.data ?? refused?.key),
    [1, 2, 'x'],
  );
  const wrong: SubscribeOptions[] = [
    { key: 5 as never },
    { key: 'x', consumer: 'mails' },
    { key: 'x', hold: 'report' },
    { key: 'y', from },
    { key: 'x', from: { query: 'all' } },
    { key: 'y', after: items[0]?.cursor },
    { after: items[0]?.cursor },
  ];
  for (const options of wrong)
    await assert.rejects(node.subscribe(forgetful, options as never).next(), {
      code: 'INVALID_OPTION',
    });
});

test('the reads after a write do not grow with the number of subscribers (slow)', async () => {
  let readCount = 0;
  const counting = () => {
    const machine = counters();
    const query = machine.query?.bind(machine);
    return Object.assign(machine, {
      query(request: Uint8Array) {
        readCount += 1;
        return query?.(request);
      },
    });
  };
  await using cluster = await opened(counters, {
    nodes: 1,
    settings: { stateMachine: counting },
  });
  const node = cluster.node('a');
  const subscribed = (key: (at: number) => string | undefined) =>
    Array.from({ length: 50 }, (_, at) => follow(node.subscribe(counters, { key: key(at) })));
  const readers = [...subscribed(() => undefined), ...subscribed(() => 'x')];
  subscribed((at) => `other ${at}`);
  for (let round = 0; round < 3; round++) {
    readCount = 0;
    await cluster.drive(node.service(counters).add('x'));
    await cluster.run(20);
  }
  assert.ok(readCount <= 4, `${readCount} reads`);
  for (const { items } of readers) assert.deepEqual(tally(items), { x: [1, 2, 3] });
});

test('subscribers that share their pages have their own items, pace and end', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const node = cluster.node('a');
  const stop = new AbortController();
  const leaving = follow(node.subscribe(counters, { signal: stop.signal }));
  const [quick, slow] = [follow(node.subscribe(counters)), node.subscribe(counters)];
  const taking = slow.next();
  await cluster.addAll();
  const first = await cluster.drive(taking);
  stop.abort();
  await cluster.addAll(2);
  const rest = follow(slow);
  await cluster.run(1);
  await cluster.addAll();
  await cluster.run(1);
  assert.equal(leaving.error?.code, 'ABORTED');
  assert.deepEqual(tally(quick.items), counted(1, 4));
  assert.deepEqual([first.value, ...rest.items], quick.items);
  assert.notEqual(rest.items.at(-1)?.event, quick.items.at(-1)?.event);
});

test('subscriptions that catch up take turns, and each reads past other keys in few pages (slow)', async (t) => {
  const roomy = countersOf({ keptBytes: 2 ** 24 });
  await using cluster = await opened(roomy, { nodes: 1 });
  const node = cluster.node('a');
  const { add, flood } = node.service(roomy);
  const readers = Array.from({ length: 10 * pagesPerTurnMax }, (_, at) => `reader ${at}`);
  for (let round = 0; round < 3; round++) await cluster.drive(flood('other'));
  await cluster.drive(Promise.all(readers.map((key) => add(key))));

  let turn = 0;
  const defer = cluster.time.defer.bind(cluster.time);
  t.mock.method(cluster.time, 'defer', (callback: () => void) =>
    defer(() => {
      turn += 1;
      callback();
    }),
  );
  const spans: number[] = [];
  const recordsOfKey = Reflect.get(JournalList.prototype, 'recordsOfKey');
  const pageCounts = new Map<number, number>();
  t.mock.method(
    JournalList.prototype,
    'recordsOfKey',
    function* (this: JournalList, ...given: [string, number, number]) {
      pageCounts.set(turn, (pageCounts.get(turn) ?? 0) + 1);
      spans.push(given[2] - given[1]);
      yield* recordsOfKey.apply(this, given);
    },
  );
  const followed = readers.map((key) => follow(node.subscribe(roomy, { key })));
  await cluster.until(() => followed.every(({ items }) => items.length > 0), 'their events');
  assert.equal(Math.max(...spans), 4_096);
  assert.ok(spans.length <= 3 * readers.length, `${spans.length} pages`);
  assert.ok(Math.max(...pageCounts.values()) <= pagesPerTurnMax, [...pageCounts].join(' '));

  // Once they are up to date, they no longer wait in groups: each asks for the very next turn.
  pageCounts.clear();
  await cluster.drive(Promise.all(readers.map((key) => add(key))));
  await cluster.until(() => followed.every(({ items }) => items.length > 1), 'their next events');
  assert.deepEqual(new Set(pageCounts.values()), new Set([1]));
});

test('a subscription from now does not wait behind those that catch up (slow)', async (t) => {
  const roomy = countersOf({ keptBytes: 2 ** 24 });
  await using cluster = await opened(roomy, { nodes: 1 });
  const node = cluster.node('a');
  await cluster.drive(node.service(roomy).add('first'));
  // Each turn takes 10 ms, as in a busy process, so the others need two seconds.
  t.mock.method(cluster.time, 'defer', (callback: () => void) => {
    cluster.time.setTimer(10, callback);
  });
  for (let at = 0; at < 100 * pagesPerTurnMax; at++)
    follow(node.subscribe(roomy, { key: `reader ${at}` }));
  const options = [{ from: 'now' }, { from: 'now', key: 'new' }] as const;
  const followed = options.map((each) => follow(node.subscribe(roomy, each)));
  await cluster.run(100);
  await cluster.drive(node.service(roomy).add('new'));
  await cluster.run(200);
  assert.deepEqual(
    followed.map(({ items }) => items.length),
    [1, 1],
  );
});

test('subscriptions that resume begin in groups, and those from now begin at once (slow)', async (t) => {
  const roomy = countersOf({ keptBytes: 2 ** 24 });
  await using cluster = await opened(roomy, { nodes: 1 });
  const node = cluster.node('a');
  const first = follow(node.subscribe(roomy));
  await cluster.drive(node.service(roomy).add('first'));
  await cluster.until(() => first.items.length > 0, 'a cursor');
  const readers = Array.from({ length: 10 * pagesPerTurnMax }, (_, at) => `reader ${at}`);
  const reads = t.mock.method(Journals.prototype, 'read');
  /** How many of the readers have asked for their positions before the next turn. */
  async function begunCount(options: object): Promise<number> {
    reads.mock.resetCalls();
    for (const key of readers) follow(node.subscribe(roomy, { key, ...options }));
    await setImmediate();
    const count = reads.mock.callCount();
    await cluster.run(100);
    return count;
  }
  for (const options of [{ after: first.items[0]?.cursor, from: 'now' }, { from: 'oldest' }, {}])
    assert.ok((await begunCount(options)) <= pagesPerTurnMax);
  assert.equal(await begunCount({ from: 'now' }), readers.length);
});

test('a subscription that has begun reads while later ones still wait to begin (slow)', async (t) => {
  const roomy = countersOf({ keptBytes: 2 ** 24 });
  await using cluster = await opened(roomy, { nodes: 1 });
  const node = cluster.node('a');
  const [groupCount, turnMs] = [20, 10];
  const readers = Array.from({ length: groupCount * pagesPerTurnMax }, (_, at) => `reader ${at}`);
  await cluster.drive(Promise.all(readers.map((key) => node.service(roomy).add(key))));
  t.mock.method(cluster.time, 'defer', (callback: () => void) => {
    cluster.time.setTimer(turnMs, callback);
  });
  const followed = readers.map((key) => follow(node.subscribe(roomy, { key })));
  // In one queue, beginning and reading would take two turns for each group.
  await cluster.run(1.5 * groupCount * turnMs);
  assert.equal(followed.filter(({ items }) => items.length > 0).length, readers.length);
});
