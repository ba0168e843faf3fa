// When a consumer loses events, on whole nodes: only if those that it has not handled exceed the
// journal. `sweeps.test.ts` tries the same rule on generated logs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sweepLimits } from '../../../src/services/service/journal-sweep.ts';
import { follow } from '../../support/counters.ts';
import { storeStepsAs } from '../../support/earlier-steps.ts';
import { lowerLimits } from '../../support/lower-limits.ts';
import { outbox, stores, texts } from '../../support/outbox.ts';

type Cluster = Awaited<ReturnType<typeof outbox>>;

const otherKeys = (at: number): string => 'bcdefgh'.charAt(at % 7);

/** Sends ten texts at a time, and lets the consumers keep up. @returns the codes of the failures */
async function trickle(cluster: Cluster, all: readonly string[]): Promise<Set<unknown>> {
  const { say } = cluster.node('a').service(cluster.machine);
  const codes = new Set<unknown>();
  for (let at = 0; at < all.length; at += 10) {
    const calls = all.slice(at, at + 10).map((text) => say(text));
    for (const call of await cluster.drive(Promise.allSettled(calls)))
      if (call.status === 'rejected') codes.add((call.reason as { code: string }).code);
    await cluster.run(100);
  }
  return codes;
}

/** Runs a consumer that fails at the key `a` until it is mended. */
async function failingConsumer(cluster: Cluster, options = {}) {
  const state = { isMended: false, handled: [] as string[], error: undefined as unknown };
  const handle = (text: string): void => {
    if (text.startsWith('a') && !state.isMended) throw new Error('rejected');
    state.handled.push(text);
  };
  const all = { attempts: 100, backoffMs: 200, onError() {}, ...options };
  cluster.consume(handle, all).ended.catch((error: unknown) => {
    state.error = (error as { code: string }).code;
  });
  await cluster.run(100);
  return state;
}

for (const store of stores) {
  for (const whenFull of ['drop', 'refuse'] as const)
    test(`in ${store}, with '${whenFull}', one failing event stops neither its consumer nor commands (slow)`, async () => {
      await using cluster = await outbox({ store, nodes: 3 });
      const node = cluster.node('a');
      const consumer = await failingConsumer(cluster, { whenFull });
      await cluster.send('say', ['a1']);
      const others = texts(200, otherKeys);
      assert.deepEqual(await trickle(cluster, [...others, 'a2']), new Set());
      assert.deepEqual([consumer.error, consumer.handled.length], [undefined, others.length]);

      // The journal has a hole now, of which other readers must learn.
      const all = follow(node.subscribe(cluster.machine));
      const ofKey = follow(node.subscribe(cluster.machine, { key: 'a' }));
      await cluster.run(100);
      assert.equal(all.error?.code, 'CURSOR_GONE');
      assert.deepEqual(
        ofKey.items.map(({ event }) => event.data),
        ['a1', 'a2'],
      );
      consumer.isMended = true;
      await cluster.until(() => consumer.handled.includes('a2'), 'the next attempt', 10_000);
      assert.deepEqual(consumer.handled.slice(others.length), ['a1', 'a2']);
      assert.equal((await cluster.drive(node.verify(1))).outcome, 'equal');
    });

  test(`in ${store}, the events of a failing key that exceed the journal do end its consumer, or have commands refused (slow)`, async () => {
    const mixed = texts(200, (at) => (at % 2 === 0 ? 'a' : otherKeys(at)));
    await using dropping = await outbox({ store });
    const ended = await failingConsumer(dropping, { whenFull: 'drop' });
    assert.deepEqual(await trickle(dropping, mixed), new Set());
    await dropping.until(() => ended.error !== undefined, 'the end', 10_000);
    assert.equal(ended.error, 'CURSOR_GONE');

    await using refusing = await outbox({ store });
    const guarded = await failingConsumer(refusing, { whenFull: 'refuse' });
    assert.deepEqual(await trickle(refusing, mixed), new Set(['STATE_FULL']));
    guarded.isMended = true;
    await refusing.run(10_000);
    assert.deepEqual([guarded.error, await trickle(refusing, ['b'])], [undefined, new Set()]);
    assert.ok(guarded.handled.filter((text) => text.startsWith('a')).length > 40);
  });

  test(`in ${store}, a merge keeps the backlogs of both sides, and the usual limit returns (slow)`, async () => {
    await using cluster = await outbox({ store, partitions: 2 });
    const { drive, machine } = cluster;
    const node = cluster.node('a');
    const candidates = 'abcdefghijklmnop'.split('');
    const keys = [1, 2].map((id) => candidates.find((key) => node.partitionOf(key) === id) ?? '');
    const backlog = texts(60, (at) => keys[at % 2] ?? '');
    async function whileAbsent(work: () => Promise<unknown>): Promise<number | string> {
      const before = cluster.consume(() => {}, { whenFull: 'drop' });
      await cluster.run(200);
      await before.stop();
      await work();
      const { items, error } = await readAll();
      return error?.code ?? items.length;
    }
    async function readAll() {
      const ending = new AbortController();
      const read = follow(node.subscribe(machine, { consumer: 'mails', signal: ending.signal }));
      await cluster.run(1_000);
      const result = { ...read };
      ending.abort();
      return result;
    }
    const merged = await whileAbsent(async () => {
      await trickle(cluster, backlog);
      await drive(node.mergePartitions(1, 2));
      await trickle(cluster, texts(10));
    });
    assert.equal(merged, 70);
    assert.equal(await whileAbsent(() => trickle(cluster, backlog)), 'CURSOR_GONE');
  });
}

test('while commands are refused, further attempts cause no sweep (slow)', async (t) => {
  lowerLimits(t, sweepLimits, { stepBytes: 500 });
  await using cluster = await outbox();
  await failingConsumer(cluster, { whenFull: 'refuse', backoffMs: 10_000, leaseMs: 3_000 });
  await trickle(
    cluster,
    texts(200, (at) => (at % 2 === 0 ? 'a' : otherKeys(at))),
  );
  await cluster.run(1_000);
  const index = cluster.lastIndex();
  await cluster.run(12_000);
  // The claim is renewed about once a second.
  assert.ok(cluster.lastIndex() - index < 20, `${cluster.lastIndex() - index} entries`);
});

test('the retry of a dead letter is no event that a projection could miss (slow)', async () => {
  await using cluster = await outbox();
  const { drive, machine } = cluster;
  const node = cluster.node('a');
  const consumer = await failingConsumer(cluster, { attempts: 1 });
  const projection = follow(node.subscribe(machine, { hold: 'report' }));
  await cluster.send('say', ['a1']);
  await cluster.run(500);
  consumer.isMended = true;
  const [failed] = await drive(node.failedEvents(machine, 'mails'));
  await drive(node.retryFailedEvent(machine, 'mails', failed?.id ?? ''));
  await cluster.run(30_000);
  // This entry drops the retry.
  await drive(node.removeConsumer(machine, 'report'));
  const resumed = follow(node.subscribe(machine, { after: projection.items[0]?.cursor }));
  await cluster.run(100);
  await cluster.send('say', ['b1']);
  await cluster.run(100);
  assert.deepEqual(
    [consumer.handled, resumed.error, resumed.items.map(({ event }) => event.data)],
    [['a1', 'b1'], undefined, ['b1']],
  );
});

test('a journal begins to sweep only once it is large (slow)', async (t) => {
  const kinds = new Set<string>();
  storeStepsAs(t, (step) => {
    kinds.add(step.kind);
    return step;
  });
  await using cluster = await outbox({ journal: { keptBytes: 4_096 } });
  await cluster.send('say', texts(5));
  await cluster.run(500);
  assert.ok(!kinds.has('sweep'));
  await cluster.send('say', texts(1));
  await cluster.run(500);
  assert.ok(kinds.has('sweep'));
});
