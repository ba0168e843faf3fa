// What a continuous backup does when members differ: in their period, or in a state.
// Slow: minutes pass in these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { backupSettings } from '../../../src/backup/options.ts';
import { recordLimits } from '../../../src/backup/records.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { feedLimits, pageTopic } from '../../../src/node/replica/feed/log-pages.ts';
import { surveyTopic } from '../../../src/node-backup/member-survey.ts';
import type { ServeOptions } from '../../../src/server/options/serve.ts';
import { backupOf as optionOf } from '../../../src/server/serve/backup.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { newestRecord } from '../../simulation/models/support/newest-record.ts';
import { objectsOf } from '../../simulation/models/support/restores.ts';
import { opened, write } from '../../support/backups.ts';
import {
  backupOf,
  countsAt,
  dateOf,
  fickleStore,
  settingsFor,
  textsAt,
} from '../../support/continuous-backups.ts';
import { counterCluster, keys } from '../../support/counter-cluster.ts';
import { journal } from '../../support/journal.ts';
import { lowerLimits } from '../../support/lower-limits.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

async function writeFor(cluster: NodeCluster, seconds: number): Promise<void> {
  for (let count = 0; count < seconds / 5; count++) {
    await write(cluster, 'more');
    await cluster.run(5_000);
  }
}

async function firstTimeMs(from: MemoryStore): Promise<number> {
  const objects = objectsOf(from.objects);
  return (await newestRecord(objects))?.spans[0]?.fromMs ?? assert.fail('no cut is listed');
}

async function keepEvidence(cluster: NodeCluster, nodeId: string): Promise<readonly string[]> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  return findings.find(({ cause }) => cause === 'backup-keep-unclear')?.evidence ?? [];
}

test('the longest period counts, also while its member is down, until all have a shorter one', async () => {
  const store = memoryStore();
  await using cluster = await opened({ settings: settingsFor(store, { keep: '10s' }) });
  await cluster.restart('c', settingsFor(store, { keep: '36h' }));
  await writeFor(cluster, 10);
  const firstMs = await firstTimeMs(store);
  await cluster.crash('c');
  for (const nodeId of 'ab') await cluster.restart(nodeId);
  await writeFor(cluster, 30);
  assert.equal(await firstTimeMs(store), firstMs);
  for (const nodeId of 'ab') {
    assert.equal(backupOf(cluster, nodeId)?.keep, '1 day 12 hours');
    assert.ok((await keepEvidence(cluster, nodeId)).includes('node c has 1 day 12 hours'));
  }
  await cluster.open('c');
  await writeFor(cluster, 15);
  assert.ok((await firstTimeMs(store)) > firstMs);
  assert.deepEqual([backupOf(cluster)?.keep, await keepEvidence(cluster, 'a')], ['10 seconds', []]);
});

test('nothing is deleted while a member has never told its period', async () => {
  const store = memoryStore();
  await using cluster = await opened({ settings: { tickMs: 100, electionTicks: 5 } });
  await write(cluster, 'first');
  await cluster.crash('c');
  for (const nodeId of 'ab') await cluster.restart(nodeId, settingsFor(store, { keep: '10s' }));
  await writeFor(cluster, 5);
  const firstMs = await firstTimeMs(store);
  await writeFor(cluster, 25);
  assert.equal(await firstTimeMs(store), firstMs);
  // A member without the option asks for no period.
  await cluster.open('c');
  await writeFor(cluster, 15);
  assert.ok((await firstTimeMs(store)) > firstMs);
});

test('a member that has not told its period is reported ten minutes after it has joined', async () => {
  const settings = { ...settingsFor(memoryStore()), tickMs: 500 };
  await using cluster = nodeCluster({ nodes: 2, firstMembers: 1, settings });
  await cluster.open('a');
  await cluster.run(600_000);
  const joining = cluster.begin('b', { join: [cluster.seat('a').endpoint], joinAs: 'none' });
  await cluster.drive(joining);
  cluster.seat('b').layers?.peers.topicHandlers.delete(surveyTopic.name);
  await cluster.run(590_000);
  assert.deepEqual(await keepEvidence(cluster, 'a'), []);
  await cluster.run(20_000);
  assert.match((await keepEvidence(cluster, 'a')).join(), /node b has not told its period/);
});

/** A cluster whose members all know of a repair. Node a ships. */
async function repaired(store: MemoryStore): Promise<NodeCluster> {
  const cluster = await counterCluster({ settings: settingsFor(store) });
  await cluster.makeLeader('a', 0);
  await cluster.drive(cluster.node('b').rebuild(1, { nodeId: 'c', from: 'b' }));
  await cluster.run(10_000);
  return cluster;
}

test('repairs are not sent again to members that know them, but every change is', async (t) => {
  const store = memoryStore();
  await using cluster = await repaired(store);
  const { mock } = t.mock.method(surveyTopic, 'answer');
  await cluster.run(10_000);
  assert.equal(mock.callCount(), 0);

  const { size } = store.objects;
  await cluster.drive(cluster.node('b').rebuild(1, { nodeId: 'c', from: 'b' }));
  await cluster.run(10_000);
  assert.ok(store.objects.size > size, 'the base is replaced');
  await cluster.restart('c', settingsFor(store, { keep: '30d' }));
  await cluster.run(10_000);
  assert.equal(backupOf(cluster, 'b')?.keep, '30 days');
});

test('a period that may have been meant in a longer unit is ambiguous, and no other', async () => {
  const ambiguityOf = async (backupKeep: string): Promise<boolean> => {
    const option = optionOf({ backupTo: '/backup', backupKeep } as ServeOptions) ?? assert.fail();
    return (await backupSettings(option, systemClock)).keepAmbiguity !== undefined;
  };
  for (const keep of ['6M', '6 M', '1.5M', '6M15d', '30', '3600', '86399'])
    assert.equal(await ambiguityOf(keep), true, keep);
  for (const keep of ['6m', '6MIN', '1H30M', '30s', '30D', '60000MS', '86400'])
    assert.equal(await ambiguityOf(keep), false, keep);
});

test('a node with an ambiguous period starts, says how it reads, and deletes nothing', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store, { keep: '0.2M' }) });
  await writeFor(cluster, 5);
  const firstMs = await firstTimeMs(store);
  await writeFor(cluster, 30);
  assert.equal(await firstTimeMs(store), firstMs);
  assert.match(backupOf(cluster)?.keep ?? '', /^everything, .* reads as 12 seconds/);
  assert.match((await keepEvidence(cluster, 'a')).join(), /M may mean months/);
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'backup-keep-unclear'));
});

for (const repair of ['rebuild', 'rebuild and crash', 'removal'])
  test(`after a ${repair}, an idle cluster's newest recovery point has its state`, async () => {
    const store = memoryStore();
    const settings = settingsFor(store);
    await using cluster = await counterCluster({ settings: { ...settings, backup: undefined } });
    await cluster.countAll('b');
    // Only the first shipper has the option, so the base is copied from its wrong state.
    await cluster.restart('a', settings);
    await cluster.converge();
    for (const key of keys) cluster.machine('a', 1).counts.set(key, 9);
    await cluster.makeLeader('a', 0);
    await cluster.run(5_000);
    for (const nodeId of 'bc') await cluster.restart(nodeId, settings);
    await cluster.makeLeader('b', 0);
    await cluster.run(5_000);
    const restored = async (): Promise<number[]> => [
      ...new Set(await countsAt(store, dateOf(cluster))),
    ];
    assert.deepEqual(await restored(), [9]);
    if (repair === 'removal') await cluster.drive(cluster.node('a').leave());
    else await cluster.drive(cluster.node('b').rebuild(1, { nodeId: 'a', from: 'b' }));
    if (repair === 'rebuild and crash')
      await Promise.all(['a', 'b'].map((id) => cluster.restart(id, settings)));
    await cluster.run(15_000);
    assert.deepEqual(await restored(), [1]);
    const { size } = store.objects;
    await cluster.run(10_000);
    assert.equal(store.objects.size, size, 'the new base stays');
  });

/** Node a ships, and its replica stops at the second batch of entries. */
async function withFailingShipper(store: MemoryStore): Promise<NodeCluster> {
  const cluster = await opened({
    settings: settingsFor(store),
    machine(nodeId) {
      const machine = journal();
      const apply: typeof machine.apply = (entries) => {
        assert.ok(nodeId !== 'a' || machine.entries.length === 0, 'this replica fails');
        return machine.apply(entries);
      };
      return { ...machine, apply };
    },
  });
  await cluster.makeLeader('a', 0);
  await cluster.makeLeader('b', 1);
  return cluster;
}

for (const needsBase of [false, true])
  test(`a stopped replica of the shipper does not stop ${needsBase ? 'a new base' : 'the entries'}`, async () => {
    let isAway = needsBase;
    const store = memoryStore(() => assert.ok(!isAway));
    await using cluster = await withFailingShipper(store);
    for (const name of ['one', 'two', 'three']) {
      await cluster.drive(cluster.node('b').replicate(1, 'put', Buffer.from(name)));
      await cluster.run(2_000);
    }
    isAway = false;
    await cluster.run(10_000);
    assert.equal(backupOf(cluster, 'b')?.shipper, 'a');
    assert.deepEqual(await textsAt(store), ['one', 'two', 'three']);
  });

test('pages that are fetched ahead from a peer give each entry once, whatever their sizes', async (t) => {
  lowerLimits(t, feedLimits, { pageBytesMax: 1_000 });
  const store = memoryStore();
  await using cluster = await withFailingShipper(store);
  await cluster.run(3_000);
  const random = seededRandom(1);
  const texts = Array.from({ length: 400 }, (_, at) =>
    String(at).padEnd(at % 100 < 60 ? random.below(20) : random.below(600)),
  );
  const node = cluster.node('b');
  await cluster.drive(node.replicate(1, 'put', Buffer.from('first')));
  await cluster.drive(
    Promise.all(texts.map((each) => node.replicate(1, 'put', Buffer.from(each)))),
  );
  await cluster.run(5_000);
  assert.deepEqual(await textsAt(store), ['first', ...texts]);
  assert.ok(!cluster.seat('a').observed.some(({ name }) => name === 'backup-gap'));
});

for (const [what, cutCount, recordBytes] of [
  ['many short cuts', 20, recordLimits.bytes],
  ['one cut that fills many records', 1, 6_000],
] as const)
  test(`a backup fetches several pages at a time, and each entry about once: ${what}`, async (t) => {
    lowerLimits(t, feedLimits, { pageBytesMax: 1_000 });
    lowerLimits(t, recordLimits, { bytes: recordBytes });
    const served = { entryCount: 0, openCount: 0, openCountMax: 0 };
    const answer = pageTopic.answer.bind(pageTopic);
    t.mock.method(pageTopic, 'answer', async (...call: Parameters<typeof answer>) => {
      served.openCountMax = Math.max(served.openCountMax, ++served.openCount);
      const page = await answer(...call);
      served.openCount -= 1;
      if (page.kind === 'page') served.entryCount += page.entries.length;
      return page;
    });
    const store = fickleStore();
    await using cluster = await withFailingShipper(store);
    await cluster.run(3_000);
    const put = (text: string) => cluster.node('b').replicate(1, 'put', Buffer.from(text));
    await cluster.drive(put('first'));
    store.isAway = true;
    const texts = Array.from({ length: 300 }, (_, at) => String(at).padEnd(200));
    const cutLength = texts.length / cutCount;
    for (let at = 0; at < texts.length; at += cutLength) {
      await cluster.drive(Promise.all(texts.slice(at, at + cutLength).map(put)));
      await cluster.run(1_000);
    }
    store.isAway = false;
    await cluster.run(10_000);
    assert.deepEqual(await textsAt(store), ['first', ...texts]);
    assert.ok(served.entryCount < 1.25 * texts.length, `${served.entryCount} entries were fetched`);
    assert.ok(served.openCountMax > 1);
  });

test('once replicas are found to differ, the base is copied from the majority', async () => {
  const store = fickleStore();
  store.isAway = true;
  await using cluster = await counterCluster({ settings: settingsFor(store) }, (machine) => ({
    ...machine,
    stateDigest: () => Buffer.from([...machine.counts.values()].join()),
  }));
  await cluster.makeLeader('a', 0);
  await cluster.countAll('b');
  await cluster.run(10_000);
  for (const key of keys) cluster.machine('a', 1).counts.set(key, 9);
  store.isAway = false;
  await cluster.run(10_000);
  assert.ok((await countsAt(store, dateOf(cluster))).includes(9));
  assert.equal((await cluster.drive(cluster.node('b').verify(1))).outcome, 'different');
  await cluster.run(10_000);
  assert.deepEqual(new Set(await countsAt(store, dateOf(cluster))), new Set([1]));
});
