// A journal that fills up: what is dropped, what is refused, who is told, and when a journal of an
// earlier release gets the present rules.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { thresholds } from '../../../src/base/thresholds.ts';
import { follow } from '../../support/counters.ts';
import { earlierRules, storeStepsAs, withFirstJournal } from '../../support/earlier-steps.ts';
import { outbox, stores, texts } from '../../support/outbox.ts';

type Cluster = Awaited<ReturnType<typeof outbox>>;

/** Opens the consumer `mails`, which then does not run. */
async function leaveConsumer(cluster: Cluster, options = {}): Promise<void> {
  const ending = new AbortController();
  const all = { consumer: 'mails', signal: ending.signal, ...options };
  follow(cluster.node('a').subscribe(cluster.machine, all));
  await cluster.run(300);
  ending.abort();
}

async function mailsOf(cluster: Cluster): Promise<unknown> {
  const mails = follow(cluster.node('a').subscribe(cluster.machine, { consumer: 'mails' }));
  await cluster.run(200);
  return mails.error?.code ?? mails.items.map(({ event }) => event.data);
}

for (const store of stores) {
  test(`in ${store}, refusals push out only refusals (slow)`, async () => {
    await using cluster = await outbox({ store, journal: { keptBytes: 1_024 } });
    const node = cluster.node('a');
    await cluster.send('say', ['a1']);
    await cluster.send('deny', texts(100));
    await cluster.send('say', ['a2']);
    assert.deepEqual(await mailsOf(cluster), ['a1', 'a2']);
    const all = follow(node.subscribe(cluster.machine, { refusals: true }));
    const kept = follow(node.subscribe(cluster.machine, { refusals: true, from: 'oldest' }));
    await cluster.run(50);
    assert.equal(all.error?.code, 'CURSOR_GONE');
    assert.ok(kept.items.length > 1 && kept.items.length < 12);
  });

  test(`in ${store}, a consumer may have commands refused and timers held instead of losing events (slow)`, async () => {
    await using cluster = await outbox({ store });
    const { drive, machine } = cluster;
    await leaveConsumer(cluster, { whenFull: 'refuse' });
    await drive(cluster.node('a').checkpoint(1));
    const { say } = (await cluster.restart('a')).service(machine);
    await cluster.send('later', ['timed']);
    const all = texts(41);
    await cluster.send('say', all);
    await assert.rejects(drive(say('a')), { code: 'STATE_FULL', message: /"mails"/ });
    await cluster.run(50);
    const index = cluster.lastIndex();
    await cluster.run(1_000);
    assert.equal(cluster.lastIndex(), index);
    assert.deepEqual(await cluster.findings(), ['consumer-stuck critical']);
    assert.deepEqual(await mailsOf(cluster), [...all, 'timed']);
    await drive(say('a'));
  });

  test(`in ${store}, a consumer is a finding, a metric and a log event before it is overtaken, and after`, async () => {
    await using cluster = await outbox({ store });
    const node = cluster.node('a');
    const fullness = () => node.metrics().find(({ name }) => name.endsWith('consumer.fullness'));
    await leaveConsumer(cluster, { whenFull: 'drop' });
    await cluster.send('say', texts(10));
    await cluster.send('deny', texts(20));
    assert.deepEqual(await cluster.findings(), []);
    await cluster.send('say', texts(1));
    await cluster.run(1_000);
    const attributes = { 'node.id': 'a', machine: 'stateMachine', consumer: 'mails' };
    assert.deepEqual(fullness()?.points, [{ attributes, value: 1_100 / 4_096 }]);
    assert.match(node.report().findings[0]?.summary ?? '', /"mails".*does not keep up/);
    await cluster.send('say', texts(40));
    assert.deepEqual(await cluster.findings(), ['consumer-overtaken critical']);
    await cluster.run(1_000);
    assert.deepEqual(
      cluster.seat('a').observed.flatMap(({ name }) => (name.startsWith('consumer-') ? name : [])),
      ['consumer-stuck', 'consumer-overtaken'],
    );
    await cluster.drive(node.removeConsumer(cluster.machine, 'mails'));
    assert.deepEqual([await cluster.findings(), fullness()?.points], [[], []]);
  });
}

test('a consumer is stuck when one event has waited for long, also in a partition without writes (slow)', async () => {
  await using cluster = await outbox({
    journal: { keptBytes: 1_024 },
    settings: { tickMs: 2_000, proposalTimeoutMs: 60_000 },
  });
  const items = cluster.node('a').subscribe(cluster.machine, { consumer: 'mails' });
  await cluster.send('say', ['a1']);
  await cluster.drive(items.next().then(() => items.return()));
  await cluster.run(thresholds.consumerDelayMs - 10_000);
  assert.deepEqual(await cluster.findings(), []);
  await cluster.run(10_000);
  assert.deepEqual(await cluster.findings(), ['consumer-stuck warning']);
});

/** A cluster whose log begins with the first format of the journal, and has a consumer. */
async function firstFormatCluster(t: TestContext): Promise<Cluster> {
  const end = storeStepsAs(t, withFirstJournal);
  // The step that guards consumers would convert the journal at once.
  const cluster = await outbox({ nodes: 3, rules: earlierRules(t) });
  await leaveConsumer(cluster);
  end();
  for (const nodeId of 'abc') await cluster.restart(nodeId);
  await cluster.leader(1);
  return cluster;
}

function formatOf(cluster: Cluster): unknown {
  return cluster.seat('a').layers?.replicas.partitions.get(1)?.versionState?.facts._rules?.journal;
}

test('a journal in the first format is converted for a consumer with attempts (slow)', async (t) => {
  await using cluster = await firstFormatCluster(t);
  assert.notEqual(formatOf(cluster), 'applied');
  const { seen } = cluster.consume(() => {}, { consumer: 'new', from: 'now' });
  await cluster.run(700);
  await cluster.send('say', ['a2']);
  await cluster.until(() => seen.length > 0, 'the consumer runs');
  assert.deepEqual([seen, formatOf(cluster)], [['a2#1'], 'applied']);
  assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
});

test('in the first format, refusals push events out of the journal, also in a replay (slow)', async (t) => {
  await using cluster = await firstFormatCluster(t);
  const end = storeStepsAs(t, (step) => (step.kind === 'journal' ? undefined : step));
  await cluster.send('say', ['a1']);
  for (let round = 0; round < 3; round++) {
    await cluster.send('deny', texts(20));
    await cluster.run(100);
  }
  assert.equal(await mailsOf(cluster), 'CURSOR_GONE');
  end();
  await cluster.restart('a');
  await cluster.leader(1);
  assert.equal(await mailsOf(cluster), 'CURSOR_GONE');
  assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
});

test('a journal in the first format stays as it is, until refusals crowd it (slow)', async (t) => {
  await using cluster = await firstFormatCluster(t);
  await cluster.send('say', ['a1']);
  await cluster.send('deny', texts(1));
  await cluster.run(300);
  assert.notEqual(formatOf(cluster), 'applied');
  for (let round = 0; round < 3; round++) {
    await cluster.send('deny', texts(20));
    await cluster.run(100);
  }
  assert.deepEqual([await mailsOf(cluster), formatOf(cluster)], [['a1'], 'applied']);
});
