// A continuous backup has no needless gap: not after an outage of its store, whoever ships in the
// end, and not while a split or merge pauses a range.
// Slow: a minute passes in most of these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordLimits } from '../../../src/backup/records.ts';
import { memoryLimits } from '../../../src/node-backup/memory.ts';
import { answerLimits } from '../../../src/node-backup/progress-exchange.ts';
import { checkBackup, listBackup } from '../../../src/offline/backup/restorable-times.ts';
import { opened, write } from '../../support/backups.ts';
import {
  backupOf,
  countsAt,
  dateOf,
  fickleStore,
  findingAt,
  lower,
  settingsFor,
  textsAt,
} from '../../support/continuous-backups.ts';
import { type CounterCluster, counterCluster, keys } from '../../support/counter-cluster.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, text } from '../../support/node-cluster.ts';

/** Writes once a second. @returns the time before each write */
async function writeFor(cluster: NodeCluster, seconds: number): Promise<Date[]> {
  const times: Date[] = [];
  for (let count = 0; count < seconds; count++) {
    times.push(dateOf(cluster));
    await write(cluster, 'x');
    await cluster.run(1_000);
  }
  return times;
}

test('an outage can be restored after a lost shipper, a restart of all, and a shipper that was down', async (t) => {
  lower(t, answerLimits, { indexesMax: 3 });
  const store = fickleStore();
  await using cluster = await opened({ settings: settingsFor(store) });
  await cluster.makeLeader('a', 0);
  await cluster.run(3_000);
  store.isAway = true;
  const times = await writeFor(cluster, 40);
  await cluster.crash('a');
  await cluster.seat('a').disk.wipe();
  times.push(...(await writeFor(cluster, 10)));
  for (const nodeId of 'bc') await cluster.close(nodeId);
  for (const nodeId of 'bc') await cluster.open(nodeId);
  times.push(...(await writeFor(cluster, 10)));
  for (const nodeId of 'bc') assert.ok((backupOf(cluster, nodeId)?.ageMs ?? 0) >= 59_000, nodeId);
  store.isAway = false;
  await cluster.run(5_000);
  assert.equal((await listBackup({ from: store })).periods.length, 1);
  for (const count of [5, 38, 45, 55]) {
    const { length } = await textsAt(store, times[count]);
    assert.ok(length === count || length === count - 1, `${length} of ${count}`);
  }
});

test('a crash or a full disk while the cuts of an outage are being written loses none of them', async (t) => {
  lower(t, recordLimits, { cutsMax: 4 });
  let putsLeft = Infinity;
  const store = memoryStore((call, moment) => {
    if (call === 'putIfAbsent' && moment === 'before' && putsLeft-- <= 0) throw new Error('away');
  });
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await cluster.run(3_000);
  putsLeft = 0;
  const times = await writeFor(cluster, 50);
  putsLeft = 2;
  await writeFor(cluster, 4);
  const { disk } = cluster.seat('a');
  disk.fill();
  await cluster.driveFailure(cluster.node('a').replicate(1, 'put', text('y'), { timeoutMs: 900 }));
  putsLeft = 1;
  await cluster.run(3_000);
  disk.makeRoom();
  await cluster.run(2_000);
  await writeFor(cluster, 2);
  await cluster.crash('a');
  putsLeft = Infinity;
  await cluster.open('a');
  await cluster.run(3_000);
  assert.deepEqual((await checkBackup({ from: store })).problems, []);
  for (const count of [3, 20, 45]) {
    const { length } = await textsAt(store, times[count]);
    assert.ok(length === count || length === count - 1, `${length} of ${count}`);
  }
});

test('the last writes before a close are cut, although the store is away', async () => {
  const store = fickleStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await cluster.run(3_000);
  store.isAway = true;
  await writeFor(cluster, 3);
  await cluster.run(300);
  await write(cluster, 'last');
  await cluster.close('a');
  const closed = dateOf(cluster);
  await cluster.run(60_000);
  store.isAway = false;
  await cluster.open('a');
  await cluster.run(3_000);
  assert.deepEqual(await textsAt(store, closed), ['x', 'x', 'x', 'last']);
  assert.equal((await listBackup({ from: store })).periods.length, 1);
});

test('the cuts of a long outage are thinned evenly, so that its beginning gets no gap', async (t) => {
  lower(t, memoryLimits, { cutsMax: 24 });
  const store = fickleStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await cluster.run(3_000);
  store.isAway = true;
  await writeFor(cluster, 64);
  store.isAway = false;
  await cluster.run(5_000);
  const { periods, cutCount } = await checkBackup({ from: store });
  assert.equal(periods.length, 1);
  assert.ok(cutCount <= 28, String(cutCount));
});

test('with a long interval there are few cuts, but no gap, no finding and no late first cut', async () => {
  const store = memoryStore();
  await using cluster = await opened({
    nodes: 1,
    settings: settingsFor(store, { interval: '1m' }),
  });
  await cluster.run(3_000);
  assert.notEqual(backupOf(cluster)?.newestCutMs, undefined);
  await writeFor(cluster, 110);
  assert.ok((backupOf(cluster)?.ageMs ?? 0) > 45_000);
  assert.equal(await findingAt(cluster), '');
  const { periods, cutCount } = await checkBackup({ from: store });
  assert.equal(periods.length, 1);
  assert.ok(cutCount <= 4, String(cutCount));
});

for (const [change, method, slowId] of [
  ['split', 'snapshotRange', 1],
  ['split', 'restoreRange', 1],
  ['split', 'restore', 4],
  ['merge', 'snapshot', 2],
  ['merge', 'restoreRange', 1],
] as const) {
  test(`cuts go on while a ${change} waits for ${method} of partition ${slowId}`, async () => {
    const store = memoryStore();
    let isSlow = false;
    await using cluster: CounterCluster = await counterCluster(
      { partitions: 3, settings: settingsFor(store) },
      (machine, _, partitionId) => ({
        ...machine,
        async [method](...given: unknown[]): Promise<unknown> {
          if (isSlow && partitionId === slowId)
            await new Promise<void>((resolve) => cluster.time.setTimer(12_000, resolve));
          return await Reflect.apply(machine[method] ?? assert.fail, machine, given);
        },
      }),
    );
    await cluster.countAll('a');
    await cluster.run(3_000);
    const node = cluster.node('a');
    const patient = { timeoutMs: 60_000 };
    const count = (key: string): Promise<unknown> =>
      node.route(key).replicate('count', text(key), { ...patient, retry: true });
    const free = keys.find((key) => node.partitionOf(key) === 3) ?? '';
    isSlow = true;
    const changing =
      change === 'split' ? node.splitPartition(1, patient) : node.mergePartitions(1, 2, patient);
    await cluster.run(500);
    const acknowledgedMs = new Map<string, number>();
    const waiting = keys
      .filter((key) => key !== free)
      .map((key) => count(key).then(() => acknowledgedMs.set(key, cluster.time.wallMs())));
    let within = dateOf(cluster);
    for (let second = 1; second <= 30; second++) {
      await cluster.drive(count(free));
      await cluster.run(1_050);
      if (second === 8) within = dateOf(cluster);
      isSlow &&= second < 8;
    }
    await cluster.drive(Promise.all([changing, ...waiting]));
    const { periods, problems } = await checkBackup({ from: store });
    assert.deepEqual([periods.length, problems], [1, []]);
    const then = await countsAt(store, within);
    const countOf = (key: string): number =>
      (acknowledgedMs.get(key) ?? Infinity) < within.getTime() ? 2 : 1;
    assert.deepEqual(
      then,
      keys.map((key) => (key === free ? 9 : countOf(key))),
    );
    assert.deepEqual(
      await countsAt(store, dateOf(cluster)),
      keys.map((key) => (key === free ? 31 : 2)),
    );
  });
}

test('the log of a new partition is held from its first checkpoint on', async () => {
  const store = fickleStore();
  store.isAway = true;
  const settings = { ...settingsFor(store), trailingEntries: 0 };
  await using cluster = await opened({ nodes: 1, settings });
  const node = cluster.node('a');
  for (let count = 0; count < 3; count++) {
    const { partitionId: id } = await cluster.drive(node.createPartition());
    const { index } = await cluster.drive(node.replicate(id, 'put', text('x')));
    await cluster.drive(node.checkpoint(id));
    node.retain(id, index, 'test').release();
  }
});
