// Consumers with a handler: attempts, counts of deliveries, failed events, several keys at a time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { sleep } from '../../../src/base/sleep.ts';
import { deliveryLimits } from '../../../src/services/service/deliveries.ts';
import { follow } from '../../support/counters.ts';
import { outbox, stores, texts } from '../../support/outbox.ts';

const roomy = { bytesMax: 1_048_576 };
const hang = (): Promise<never> => new Promise(() => {});
const ofKey = (seen: readonly string[], key: string): string[] =>
  seen.filter((text) => text.startsWith(key));

function failAt(...bad: string[]): (text: string) => void {
  return (text) => {
    if (bad.includes(text)) throw new Error('rejected', { cause: text });
  };
}

test('a failed event waits twice as long each time, and holds back only its own key (slow)', async () => {
  await using cluster = await outbox();
  const timesMs: number[] = [];
  const errors: unknown[] = [];
  const { seen } = cluster.consume(
    (text, attempt) => {
      if (text === 'a1') timesMs.push(cluster.time.monotonicMs());
      if (attempt < 4) failAt('a1')(text);
    },
    { backoff: '200ms', onError: (error) => errors.push(error) },
  );
  await cluster.run(50);
  await cluster.send('say', ['a1', 'a2', 'b1']);
  await cluster.run(100);
  await cluster.send('say', ['b2', 'a3']);
  await cluster.run(1_600);
  assert.deepEqual(seen, ['a1#1', 'b1#1', 'b2#1', 'a1#2', 'a1#3', 'a1#4', 'a2#1', 'a3#1']);
  const waits = timesMs.slice(1).map((ms, at) => Math.floor((ms - (timesMs[at] ?? 0)) / 100));
  assert.deepEqual([waits, errors.length], [[2, 4, 8], 3]);
  const [status] = await cluster.drive(cluster.node('a').consumers(cluster.machine));
  assert.equal(status?.pendingSinceMs, undefined);
});

for (const store of stores)
  test(`in ${store}, attempts and failed events outlast splits, merges and restarts, and a retry reaches one consumer${store === 'SQLite' ? ' (slow)' : ''}`, async () => {
    await using cluster = await outbox({ store, nodes: 3 });
    const { drive, machine } = cluster;
    const options = { attempts: 3, backoffMs: 400 };
    const keys = 'abcdef'.split('');
    const bad = keys.map((key) => `${key}1`);
    const first = cluster.consume(failAt(...bad), options);
    await cluster.run(50);
    await cluster.send('say', [...bad, ...keys.map((key) => `${key}2`)]);
    await cluster.run(50);
    await drive(cluster.node('a').splitPartition(1));
    await cluster.until(() => first.seen.length === 12, 'the second attempts');
    await first.stop();
    await drive(cluster.node('a').mergePartitions(1, 2));
    await drive(cluster.node('a').checkpoint(1));
    await cluster.restart('b');
    const second = cluster.consume(failAt(...bad), { ...options, nodeId: 'b' });
    await cluster.until(() => second.seen.length === 12, 'the last attempts');
    await second.stop();
    for (const key of keys)
      assert.deepEqual(
        ofKey([...first.seen, ...second.seen], key),
        ['1#1', '1#2', '1#3', '2#1'].map((rest) => key + rest),
      );

    const node = cluster.node('c');
    await drive(node.splitPartition(1));
    const failed = await drive(node.failedEvents(machine, 'mails'));
    assert.deepEqual(
      failed.map(({ event, attempt, error }) => `${event?.data} ${attempt} ${error}`).sort(),
      bad.map((text) => `${text} 3 Error: rejected; caused by ${text}`),
    );
    assert.deepEqual(await drive(node.failedEvents(machine, 'mails', { limit: 1 })), [failed[0]]);
    assert.deepEqual(await cluster.findings(), ['events-failed warning']);

    const other = follow(node.subscribe(machine, { from: 'now' }));
    const { items } = follow(node.subscribe(machine, { consumer: 'mails' }));
    await cluster.run(50);
    const [retried, ...rest] = failed.map(({ id }) => id) as [string, ...string[]];
    assert.equal(await drive(node.retryFailedEvent(machine, 'mails', retried)), true);
    assert.equal(await drive(node.retryFailedEvent(machine, 'mails', retried)), false);
    for (const id of rest) assert.ok(await drive(node.removeFailedEvent(machine, 'mails', id)));
    await cluster.run(50);
    assert.deepEqual([items.map(({ event }) => event), other.items], [[failed[0]?.event], []]);
    assert.deepEqual(await cluster.findings(), []);
    assert.equal((await drive(node.verify(1))).outcome, 'equal');
  });

test('handlers run for several keys at a time, in all partitions together, and for one key in order (slow)', async () => {
  await using cluster = await outbox({ partitions: 2, journal: roomy });
  const busy = new Set<string>();
  let busyMax = 0;
  const { seen } = cluster.consume(
    async (text) => {
      assert.ok(!busy.has(text.charAt(0)));
      busyMax = Math.max(busyMax, busy.add(text.charAt(0)).size);
      await sleep(cluster.time, 90);
      busy.delete(text.charAt(0));
    },
    { concurrency: 4 },
  );
  await cluster.run(50);
  const all = texts(64, (at) => 'abcdefgh'.charAt(at % 8));
  await cluster.send('say', all);
  await cluster.run(1_900);
  assert.equal(busyMax, 4);
  for (const key of 'abcdefgh')
    assert.deepEqual(
      ofKey(seen, key),
      ofKey(all, key).map((text) => `${text}#1`),
    );
});

test('a slow handler keeps its claim, other keys pass it, and a stop waits for it (slow)', async () => {
  await using cluster = await outbox({ nodes: 3 });
  const options = { concurrency: 2, leaseMs: 1_000 };
  const first = cluster.consume((text) => text === 'a1' && sleep(cluster.time, 4_000), options);
  await cluster.run(50);
  await cluster.send('say', ['a1', 'a2']);
  await cluster.run(50);
  const other = cluster.consume(() => {}, { ...options, nodeId: 'b' });
  await cluster.run(1_500);
  await cluster.send('say', ['b1']);
  await cluster.run(50);
  assert.deepEqual([first.seen, other.seen], [['a1#1', 'b1#1'], []]);
  await first.stop();
  await cluster.run(50);
  assert.deepEqual([first.seen.length, other.seen], [2, ['a2#1']]);
});

test('an event that kills its process fails permanently, and costs others at most two attempts (slow)', async () => {
  await using cluster = await outbox({ journal: { keptBytes: 4_096 } });
  await cluster.send('say', ['a1', 'b1', 'c1']);
  const seen: string[] = [];
  for (let life = 0; life < 5; life++) {
    const own = cluster.consume((text) => text === 'b1' && hang(), { attempts: 4, leaseMs: 1_000 });
    await cluster.run(200);
    await cluster.restart('a');
    await cluster.run(1_000);
    seen.push(...own.seen);
  }
  assert.deepEqual(ofKey(seen, 'b'), ['b1#1', 'b1#2', 'b1#3', 'b1#4']);
  assert.deepEqual(ofKey(seen, 'c'), ['c1#3']);
  const [failed, other] = await cluster.drive(
    cluster.node('a').failedEvents(cluster.machine, 'mails'),
  );
  assert.deepEqual([failed?.event?.data, failed?.attempt, other], ['b1', 4, undefined]);
  assert.match(failed?.error ?? '', /process has died/);
});

test('only so many keys of a partition wait for another attempt, and all go on afterwards (slow)', async () => {
  await using cluster = await outbox({ journal: roomy });
  let isDown = true;
  const { seen } = cluster.consume(() => isDown && Promise.reject(new Error('down')));
  await cluster.run(50);
  const all = texts(deliveryLimits.keyCountMax + 10, (at) => String.fromCharCode(0x100 + at));
  await cluster.send('say', all);
  await cluster.run(500);
  assert.equal(seen.length, deliveryLimits.keyCountMax);
  isDown = false;
  // An answer with so many positions is read in real turns.
  for (let round = 0; round < 20; round++) await cluster.run(50).then(() => setImmediate());
  assert.equal(seen.length, deliveryLimits.keyCountMax + all.length);
  const logged = cluster.seat('a').observed.filter(({ name }) => name === 'consumer-error');
  assert.deepEqual(
    logged.map(({ fields }) => fields),
    [{ consumer: 'mails', error: 'Error: down' }],
  );
});

test('without room for a failed event, it is not dropped but tried again', async () => {
  await using cluster = await outbox({ journal: { bytesMax: 1_024 } });
  const { drive, machine } = cluster;
  const node = cluster.node('a');
  const { seen } = cluster.consume(() => Promise.reject(new Error('x'.repeat(2_000))), {
    attempts: 1,
  });
  await cluster.run(50);
  await cluster.send('say', ['a1', 'a2']);
  await cluster.run(1_500);
  assert.deepEqual(seen, ['a1#1', 'a2#1', 'a2#2']);
  const [first] = await drive(node.failedEvents(machine, 'mails'));
  await drive(node.removeFailedEvent(machine, 'mails', first?.id ?? ''));
  await cluster.run(2_500);
  assert.equal((await drive(node.failedEvents(machine, 'mails')))[0]?.event?.data, 'a2');
});

for (const way of ['subscribe', 'consume'])
  test(`with writes that take longer than a turn, ${way} handles a backlog with two of them (slow)`, async () => {
    const settings = { tickMs: 250, proposalTimeoutMs: 20_000 };
    await using cluster = await outbox({ journal: roomy, settings });
    const opening = cluster.consume(() => {});
    await cluster.run(500);
    await opening.stop();
    await cluster.send('say', texts(100));
    cluster.seat('a').disk.latencyMs = 1_100;
    const firstIndex = cluster.lastIndex();
    const got: readonly unknown[] =
      way === 'consume'
        ? cluster.consume(() => {}).seen
        : follow(cluster.node('a').subscribe(cluster.machine, { consumer: 'mails' })).items;
    await cluster.run(10_000);
    // `consume` begins with a write of its own.
    assert.deepEqual(
      [got.length, cluster.lastIndex() - firstIndex],
      [100, way === 'consume' ? 3 : 2],
    );
    cluster.seat('a').disk.latencyMs = 0;
  });

test('consume refuses wrong options, fails when its consumer is removed, and ends with its node', async () => {
  await using cluster = await outbox();
  const { drive, machine } = cluster;
  const node = cluster.node('a');
  for (const wrong of [{ consumer: undefined }, { attempts: 0 }, { hold: 'h' }, { whenFull: 'x' }])
    await assert.rejects(cluster.consume(() => {}, wrong as never).ended, {
      code: 'INVALID_OPTION',
    });
  await assert.rejects(node.subscribe(machine, { whenFull: 'refuse' }).next(), /needs consumer/);
  await assert.rejects(node.failedEvents(machine, 'mails', { limit: 0 }), /limit/);
  const removed = assert.rejects(cluster.consume(() => {}).ended, { code: 'CURSOR_GONE' });
  const { ended } = cluster.consume(() => {}, { consumer: 'other' });
  await cluster.run(50);
  await drive(node.removeConsumer(machine, 'mails'));
  await drive(removed);
  await drive(Promise.all([node.close(), ended]));
});
