// Named consumers and holds: where they go on, what they keep, and several nodes that run one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { command, defineMachine } from '../../../src/index.ts';
import { consumerCountMax } from '../../../src/services/service/consumers.ts';
import { counted, countersOf, follow, keys, opened, tally } from '../../support/counters.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

const counters = countersOf({ keptMs: 0, keptBytes: 0, bytesMax: 8_192 });
const mails = { consumer: 'mails' };
const gone = (reason: string): object => ({ code: 'CURSOR_GONE', details: { reason } });

test('a consumer holds its events through splits, merges and restarts, and goes on where it was (slow)', async () => {
  await using cluster = await opened(counters);
  const { drive, addAll } = cluster;
  const first = cluster.node('a').subscribe(counters, mails);
  const next = first.next();
  await cluster.run(50);
  await addAll();
  const done = [(await drive(next)).value];
  // The second item is not acknowledged, because the loop ends while it has that item.
  await drive(first.next());
  await drive(first.return());
  await drive(cluster.node('a').splitPartition(1));
  await addAll();
  await drive(cluster.node('a').mergePartitions(1, 2));
  await drive(cluster.node('a').checkpoint(1));
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await addAll();
  const node = cluster.node('b');
  const [status] = await drive(node.consumers(counters));
  assert.ok(status?.name === 'mails' && status.pendingSinceMs && !status.isOvertaken);
  const { items } = follow(node.subscribe(counters, mails));
  await cluster.run(100);
  assert.deepEqual(tally([...(done as typeof items), ...items]), counted(1, 3));
  assert.deepEqual(await drive(node.consumers(counters)), [
    { ...status, pendingSinceMs: undefined },
  ]);
  await assert.rejects(drive(node.subscribe(counters).next()), gone('dropped'));
  assert.equal((await drive(node.verify(1))).outcome, 'equal');
});

test('nodes that run one consumer share its events, and one takes over from another that hangs (slow)', async () => {
  await using cluster = await opened(counters, { partitions: 2 });
  const handled: Parameters<typeof tally>[0][number][] = [];
  const busy = new Set<string>();
  let hangCount = 0;
  const runs = cluster.nodeIds.map((nodeId) =>
    follow(cluster.node(nodeId).subscribe(counters, { ...mails, leaseMs: 1_000 }), async (item) => {
      if (hangCount-- > 0) await new Promise(() => {});
      assert.ok(!busy.has(item.event.key));
      busy.add(item.event.key);
      // A page takes longer than the lease.
      await sleep(cluster.time, 150);
      busy.delete(item.event.key);
      handled.push(item);
    }),
  );
  await cluster.run(50);
  await cluster.addAll(3);
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.until(() => handled.length === 24, 'all are handled');
  await cluster.run(100);
  hangCount = 1;
  await cluster.addAll();
  await cluster.run(800);
  assert.equal(handled.length, 24);
  await cluster.run(1_600);
  assert.deepEqual(tally(handled), counted(1, 4));
  assert.deepEqual(
    runs.flatMap(({ error }) => error ?? []),
    [],
  );
});

test('beyond bytesMax a consumer that may drop is overtaken and holds nothing, and writes go on', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const { drive } = cluster;
  const node = cluster.node('a');
  follow(node.subscribe(counters, { ...mails, whenFull: 'drop' }), () => new Promise(() => {}));
  await cluster.run(50);
  await cluster.addAll(20);
  assert.equal((await drive(node.consumers(counters)))[0]?.isOvertaken, true);
  await assert.rejects(drive(node.subscribe(counters, { ...mails, from: 'now' }).next()), {
    ...gone('dropped'),
    message: /"mails".*remove the consumer/,
  });
  await drive(node.removeConsumer(counters, 'mails'));
  const again = follow(node.subscribe(counters, { ...mails, from: 'oldest' }));
  await cluster.run(10);
  await cluster.addAll();
  await cluster.run(10);
  assert.deepEqual(tally(again.items), counted(21, 21));
  await drive(node.removeConsumer(counters, 'mails'));
  await cluster.run(10);
  assert.deepEqual(
    [again.error?.details, await drive(node.consumers(counters))],
    [{ reason: 'removed' }, []],
  );
});

test('a hold keeps the events after a cursor, and the cursor decides', async () => {
  await using cluster = await opened(counters, { nodes: 1, partitions: 2 });
  const node = cluster.node('a');
  const options = { hold: 'search', from: { query: 'all' } } as const;
  const slow = follow(
    node.subscribe(counters, options),
    ({ state }) => state?.isFirst || new Promise(() => {}),
  );
  await cluster.run(50);
  await cluster.addAll(3);
  const { items } = follow(node.subscribe(counters, { ...options, after: slow.items[1]?.cursor }));
  await cluster.run(10);
  assert.deepEqual(tally(items), counted(1, 3));
  await cluster.drive(node.service(counters).add(keys[0] as string));
  const fresh = await cluster.drive(
    node.subscribe(counters, { ...options, after: undefined }).next(),
  );
  assert.equal(fresh.value?.state?.isFirst, true);
  await assert.rejects(
    cluster.drive(node.subscribe(counters, { consumer: 'search', from: 'now' }).next()),
    { code: 'INVALID_ARGUMENT', message: /in use as a hold/ },
  );
});

test('a machine has a limited number of consumers', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const node = cluster.node('a');
  const ending = new AbortController();
  const errors = Array.from({ length: consumerCountMax + 1 }, (_, at) =>
    follow(node.subscribe(counters, { consumer: `c${at}`, signal: ending.signal })),
  );
  await cluster.run(10);
  assert.deepEqual(
    errors.flatMap(({ error }) => error?.code ?? []),
    ['TOO_MANY_CONSUMERS'],
  );
  assert.equal((await cluster.drive(node.consumers(counters))).length, consumerCountMax);
});

test('a consumer waits for the version that has events, and its entries are no commands (slow)', async () => {
  const initial = () => new Map<string, number>();
  const plain = defineMachine({ initial, keyed: true, apply: (_state, _command: number) => {} });
  const next = defineMachine({
    ...{ version: 2, previous: plain, initial, keyed: true },
    commands: {
      say: command({ key: (key: string) => key }, (_state, _key, { emit }) => emit('said', 1)),
    },
  });
  await using cluster = nodeCluster({ settings: { stateMachine: plain } });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(100);
  const node = await cluster.restart('a', { stateMachine: next });
  const { items } = follow(node.subscribe(next, mails));
  await cluster.run(500);
  for (const nodeId of 'bc') await cluster.restart(nodeId, { stateMachine: next });
  await cluster.drive(node.service(next).say('x'));
  const feed = follow(
    node.partition(node.partitionOf('x'), next).entries({ from: 1, onMove() {} }),
  );
  await cluster.run(500);
  assert.deepEqual([tally(items), feed.items.length], [{ x: [1] }, 1]);
  assert.equal((await cluster.drive(node.verify(1))).outcome, 'equal');
  const logged = [...cluster.seats.values()].flatMap(({ observed }) => observed);
  assert.ok(!logged.some(({ name }) => name === 'entry-skipped'));
});

test('a consumer that is aborted at any moment leaves no claim behind', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const node = cluster.node('a');
  const handled: Parameters<typeof tally>[0][number][] = [];
  cluster.seat('a').disk.latencyMs = 2;
  for (let afterMs = 1; afterMs <= 8; afterMs++) {
    const ending = new AbortController();
    const { items } = follow(node.subscribe(counters, { ...mails, signal: ending.signal }));
    await cluster.run(afterMs === 1 ? 20 : afterMs - 1);
    ending.abort();
    await cluster.run(20);
    handled.push(...items);
    await cluster.addAll();
  }
  const { items } = follow(node.subscribe(counters, mails));
  await cluster.run(50);
  assert.deepEqual(tally([...handled, ...items]), counted(1, 8));
});
