// A consumer or hold that has not chosen `whenFull` loses no event: commands are refused instead,
// except for those that it calls itself.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstItemCallsMin } from '../../../src/node-services/calls/handler-calls.ts';
import { handlersFactor } from '../../../src/services/service/journal.ts';
import { follow } from '../../support/counters.ts';
import { earlierRules } from '../../support/earlier-steps.ts';
import { codeOf } from '../../support/node-cluster.ts';
import { outbox, stores, texts } from '../../support/outbox.ts';

type Item = { event?: { data: unknown }; refused?: { input: unknown } };
type Cluster = Awaited<ReturnType<typeof outbox>>;

/** So many of `texts` fill the journal. */
const fullCount = 41;

async function leave(cluster: Cluster, options: object): Promise<void> {
  const ending = new AbortController();
  follow(cluster.node('a').subscribe(cluster.machine, { ...options, signal: ending.signal }));
  await cluster.run(300);
  ending.abort();
  await cluster.run(50);
}

/** @returns the texts that were acknowledged */
async function fill(cluster: Cluster, all = texts(100), name: 'say' | 'deny' = 'say') {
  const call = cluster.node('a').service(cluster.machine)[name];
  const codes = await cluster.drive(Promise.all(all.map((text) => call(text).catch(codeOf))));
  return all.filter((_, at) => codes[at] !== 'STATE_FULL');
}

async function unread(cluster: Cluster, options: object): Promise<unknown> {
  const read = follow(cluster.node('a').subscribe(cluster.machine, options));
  await cluster.run(300);
  return (
    read.error?.code ??
    (read.items as unknown as Item[]).map(({ event, refused }) => event?.data ?? refused?.input)
  );
}

for (const store of stores)
  for (const options of [{ consumer: 'mails' }, { hold: 'mails' }]) {
    const [kind] = Object.keys(options);
    test(`in ${store}, a ${kind} has commands refused, and gets every event`, async () => {
      await using cluster = await outbox({ store });
      await leave(cluster, options);
      const half = await fill(cluster, texts(21));
      assert.deepEqual(await cluster.findings(), ['consumer-stuck warning']);
      const rest = await fill(cluster, texts(100).slice(21));
      assert.equal(half.length + rest.length, fullCount);
      await assert.rejects(cluster.drive(cluster.node('a').service(cluster.machine).say('a')), {
        code: 'STATE_FULL',
        message: /node\.removeConsumer\(service, "mails"\)/,
      });
      assert.deepEqual(await unread(cluster, options), [...half, ...rest]);
      assert.deepEqual(await fill(cluster, ['a']), ['a']);
    });

    test(`in ${store}, a stored ${kind} that does not run is guarded by the leader (slow)`, async (t) => {
      const rules = earlierRules(t);
      await using cluster = await outbox({ store, nodes: 3, rules });
      await leave(cluster, options);
      await leave(cluster, { consumer: 'optional', whenFull: 'drop' });
      const guardStage = () =>
        cluster.seat('a').layers?.replicas.partitions.get(1)?.versionState?.facts._rules?.guard;
      await cluster.restart('a');
      await cluster.run(1_000);
      assert.equal(guardStage(), undefined);
      rules.end();
      for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
      await cluster.run(1_000);
      await cluster.drive(cluster.node('a').checkpoint(1));
      await cluster.restart('a');
      await cluster.until(() => guardStage() === 'applied', 'the replica has its state');
      assert.deepEqual(await fill(cluster), texts(fullCount));
      assert.deepEqual(await unread(cluster, options), texts(fullCount));
      assert.equal((await fill(cluster, texts(30))).length, 30, '"optional" still drops');
      assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
    });
  }

test('a stored consumer that has lost the events of some keys already stops no commands (slow)', async (t) => {
  const rules = earlierRules(t);
  await using cluster = await outbox({ rules });
  const handle = (text: string) => assert.ok(text.startsWith('b'));
  const { ended } = cluster.consume(handle, { attempts: 100, onError() {} });
  const code = ended.catch(codeOf);
  await cluster.run(100);
  for (const text of texts(100, (at) => (at % 2 === 0 ? 'a' : 'b'))) {
    await cluster.send('say', [text]);
    await cluster.run(20);
  }
  assert.equal(await cluster.drive(code), 'CURSOR_GONE');
  await cluster.close('a');
  rules.end();
  await cluster.open('a');
  await cluster.run(500);
  assert.equal(
    (
      await fill(
        cluster,
        texts(100, () => 'b'),
      )
    ).length,
    100,
  );
});

test('refusals are guarded for a consumer that reads them, and a choice to drop stays', async () => {
  await using cluster = await outbox();
  const options = { consumer: 'audit', refusals: true };
  await leave(cluster, options);
  const denied = await fill(cluster, texts(100), 'deny');
  assert.ok(denied.length < 100);
  assert.deepEqual(await unread(cluster, options), denied);

  await using dropping = await outbox();
  await leave(dropping, { ...options, whenFull: 'drop' });
  await leave(dropping, options);
  assert.equal((await fill(dropping)).length, 100);
});

const echoOf = (text: string): string => `z${text}`.padEnd(200, '.');

for (const store of stores)
  test(`in ${store}, the calls of two handlers pass the full journal, and no other call does (slow)`, async () => {
    await using cluster = await outbox({ store, nodes: 3 });
    const outage = Promise.withResolvers<void>();
    const errors: unknown[] = [];
    const consumers = ['b', 'c'].map((nodeId) => {
      const { say } = cluster.node(nodeId).service(cluster.machine);
      const handle = async (text: string) => {
        await outage.promise;
        if (text.startsWith('a')) await say(echoOf(text), { idempotencyKey: nodeId + text });
      };
      return cluster.consume(handle, {
        nodeId,
        consumer: nodeId,
        onError: (it) => errors.push(it),
      });
    });
    await cluster.run(300);
    assert.equal((await fill(cluster)).length, fullCount);
    const beside = cluster.node('b').service(cluster.machine).say('a');
    await assert.rejects(cluster.drive(beside), { code: 'STATE_FULL' });
    outage.resolve();
    await cluster.until(() => consumers.every(({ seen }) => seen.length >= 3 * fullCount), 'all');
    assert.deepEqual(errors, []);
    assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
  });

test('the calls of a handler pass only up to a multiple of the limit, and only while it runs', async () => {
  await using cluster = await outbox();
  const { say } = cluster.node('a').service(cluster.machine);
  await leave(cluster, { hold: 'report' });
  await fill(cluster);
  const resumed = Promise.withResolvers<void>();
  let [late, passedCount] = [undefined as Promise<unknown> | undefined, 0];
  const { seen } = cluster.consume(async (text) => {
    late ??= resumed.promise.then(() => say(text).catch(codeOf));
    if (seen.length !== 2) return;
    resumed.resolve();
    assert.equal(await late, 'STATE_FULL');
    for (const each of texts(1_000)) if (!(await say(each).catch(codeOf))) passedCount += 1;
  });
  await cluster.until(() => seen.length > 2, 'the second event');
  assert.equal(fullCount + passedCount, Math.ceil((handlersFactor * 4_096) / 100));
});

for (const options of [{ consumer: 'mails' }, { hold: 'mails' }])
  test(`the calls of a loop over a ${Object.keys(options)[0]} pass, and few of the code that began it`, async () => {
    await using cluster = await outbox();
    const { say } = cluster.node('a').service(cluster.machine);
    await leave(cluster, options);
    await fill(cluster);
    const handled: string[] = [];
    const outage = Promise.withResolvers<void>();
    async function loop(): Promise<void> {
      for await (const { event } of cluster.node('a').subscribe(cluster.machine, options)) {
        if (event.data.startsWith('a')) await say(echoOf(event.data));
        if (handled.push(event.data) === fullCount) return;
        await outage.promise;
      }
    }
    const looping = loop();
    await cluster.run(300);
    assert.equal((await fill(cluster)).length, firstItemCallsMin - 1);
    outage.resolve();
    await cluster.drive(looping);
    assert.deepEqual(handled, texts(fullCount));
    assert.deepEqual(await fill(cluster, ['a']), []);
  });

for (const store of stores)
  test(`in ${store}, a call that was refused for the full journal runs once when its key returns (slow)`, async () => {
    await using cluster = await outbox({ store, nodes: 3 });
    const pay = (nodeId: string, options = {}, text = 'paid') =>
      cluster
        .node(nodeId)
        .service(cluster.machine)
        .say(text, { idempotencyKey: 'payment', ...options })
        .catch(codeOf);
    const numbered = { idempotencyKey: 'till', sequence: 0 };
    await leave(cluster, { consumer: 'mails' });
    await fill(cluster);
    for (const nodeId of 'abc') {
      assert.equal(await cluster.drive(pay(nodeId)), 'STATE_FULL');
      cluster.time.jumpWall(nodeId === 'c' ? 0 : 301_000);
      await cluster.run(5_000);
    }
    assert.equal(await cluster.drive(pay('a', numbered)), 'STATE_FULL');
    const { seen } = cluster.consume(() => {});
    await cluster.run(500);
    assert.equal(await cluster.drive(pay('a')), 'STATE_FULL', 'as for a delayed attempt');
    cluster.time.jumpWall(301_000);
    await cluster.run(5_000);
    assert.equal(await cluster.drive(pay('a', {}, 'other')), 'IDEMPOTENCY_KEY_REUSED');
    const retries = () =>
      cluster.drive(
        Promise.all([...cluster.nodeIds, ...cluster.nodeIds].map((nodeId) => pay(nodeId))),
      );
    assert.deepEqual([...(await retries()), ...(await retries())], Array(12).fill(undefined));
    assert.equal(await cluster.drive(pay('a', numbered)), 'STATE_FULL');
    await cluster.run(500);
    assert.deepEqual(seen.slice(fullCount), ['paid#1']);
  });

test('a loop that needs many calls for its first item passes when it is begun again, and plain reading marks nothing', async () => {
  await using cluster = await outbox();
  const node = cluster.node('a');
  const { say } = node.service(cluster.machine);
  await leave(cluster, { hold: 'report' });
  await fill(cluster);
  await cluster.drive(node.subscribe(cluster.machine, { hold: 'report' }).next());
  assert.deepEqual(await fill(cluster, ['a']), []);
  async function handleFirst(): Promise<void> {
    for await (const _ of node.subscribe(cluster.machine, { hold: 'report' })) {
      for (const text of texts(3 * firstItemCallsMin)) await say(text);
      return;
    }
  }
  for (const code of ['STATE_FULL', 'STATE_FULL', undefined])
    assert.equal(await cluster.drive(handleFirst().catch(codeOf)), code);
});

test('a stored hold that has lost events is guarded when it begins anew (slow)', async (t) => {
  const rules = earlierRules(t);
  await using cluster = await outbox({ rules });
  await leave(cluster, { hold: 'report' });
  assert.equal((await fill(cluster)).length, 100);
  await cluster.close('a');
  rules.end();
  await cluster.open('a');
  await cluster.run(500);
  await leave(cluster, { hold: 'report', from: 'now' });
  assert.equal((await fill(cluster)).length, fullCount);
});
