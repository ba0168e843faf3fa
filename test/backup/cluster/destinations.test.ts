// A backup that is called current can be restored: what the nodes tell of a place that is emptied,
// exchanged, damaged or not shared, and whose backup they continue.
// Slow: a minute passes in most of these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordName, recordsPrefix, sequenceIn } from '../../../src/backup/format.ts';
import { markLimits } from '../../../src/backup/marks.ts';
import { oldestGeneration } from '../../../src/base/release.ts';
import { metaKeys } from '../../../src/node/shared/formats/meta.ts';
import { listBackup } from '../../../src/offline/backup/restorable-times.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { opened, write } from '../../support/backups.ts';
import {
  backupOf,
  dateOf,
  findingAt,
  lower,
  mountPoint,
  settingsFor,
  textsAt,
} from '../../support/continuous-backups.ts';
import { asGeneration } from '../../support/earlier-version.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const copyOf = ({ objects }: MemoryStore): MemoryStore => memoryStore(undefined, new Map(objects));
const titled = (title: string): MemoryStore => ({ ...memoryStore(), title });
const compacting = { checkpointEntries: 4, trailingEntries: 0 };

/** Each write gets a record of its own. */
async function writeSlowly(cluster: NodeCluster, names: Iterable<string>): Promise<void> {
  for (const name of names) {
    await write(cluster, name);
    await cluster.run(2_100);
  }
}

/** The backup of another cluster with the same members, and so with the same id. */
async function twinBackup(names: string): Promise<MemoryStore> {
  const store = memoryStore();
  await using twin = await opened({ seed: 7, settings: settingsFor(store) });
  await twin.run(333);
  await writeSlowly(twin, names);
  return store;
}

/** Leaves the stopped node as a release would have that remembers nothing of its backup. */
async function forget(cluster: NodeCluster): Promise<void> {
  const wal = cluster.seat('a').disk.attach(systemClock);
  const { meta } = await wal.open({
    damaged: (_, error) => assert.fail(error),
    cut: () => assert.fail(),
  });
  const names = [...meta.keys()].filter((name) => name.startsWith(metaKeys.backup));
  await wal.write({
    writes: [],
    meta: new Map(names.map((name) => [name, undefined])),
    sync: true,
  });
  await wal.close();
}

for (const [what, wrongOf, reason] of [
  ['empty', () => memoryStore(), /is empty, but this cluster has written \d+ records there/],
  ['an older copy', (older: MemoryStore) => older, /has an older copy of the backup/],
  [
    'the shorter backup of a twin',
    () => twinBackup('x'),
    /an older copy of the backup, or another/,
  ],
  [
    'the longer backup of a twin',
    () => twinBackup('uvwxyz'),
    /give this cluster a destination of its own/,
  ],
] as const) {
  test(`a place that is ${what} is told within 30 s, is never written to, and leaves no gap`, async () => {
    const store = memoryStore();
    const place = mountPoint(store);
    await using cluster = await opened({ settings: settingsFor(place, { keep: '10m' }) });
    await writeSlowly(cluster, 'a');
    const wrong = await wrongOf(copyOf(store));
    await writeSlowly(cluster, 'bc');
    const before = new Map(wrong.objects);
    place.mounted = wrong;
    await cluster.run(29_000);
    for (const nodeId of cluster.nodeIds) {
      assert.match(await findingAt(cluster, nodeId), reason, nodeId);
      assert.equal(backupOf(cluster, nodeId)?.newestCutMs, undefined, nodeId);
    }
    await writeSlowly(cluster, 'd');
    const within = dateOf(cluster);
    await cluster.run(6_000);
    for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
    await writeSlowly(cluster, 'ef');
    assert.deepEqual(wrong.objects, before);
    place.mounted = store;
    await cluster.run(8_000);
    for (const nodeId of cluster.nodeIds)
      assert.equal(await findingAt(cluster, nodeId), '', nodeId);
    assert.deepEqual(await textsAt(store, within), 'abcd'.split(''));
    assert.deepEqual(await textsAt(store), 'abcdef'.split(''));
  });

  test(`a place that is ${what} is not adopted for a record that was under way`, async () => {
    const store = memoryStore();
    const place = mountPoint(store);
    let next: MemoryStore | undefined;
    const putIfAbsent: MemoryStore['putIfAbsent'] = (name, ...rest) => {
      if (next && name.startsWith(recordsPrefix)) [place.mounted, next] = [next, undefined];
      return place.putIfAbsent(name, ...rest);
    };
    await using cluster = await opened({ settings: settingsFor({ ...place, putIfAbsent }) });
    await writeSlowly(cluster, 'a');
    const wrong = await wrongOf(copyOf(store));
    await writeSlowly(cluster, 'bc');
    const { size } = wrong.objects;
    next = wrong;
    await writeSlowly(cluster, 'de');
    await cluster.run(25_000);
    assert.ok(wrong.objects.size <= size + 1, 'only that record has reached it');
    for (const nodeId of cluster.nodeIds) assert.notEqual(await findingAt(cluster, nodeId), '');
    place.mounted = store;
    await cluster.run(15_000);
    for (const nodeId of cluster.nodeIds) assert.equal(await findingAt(cluster, nodeId), '');
    assert.deepEqual(await textsAt(store), 'abcde'.split(''));
  });
}

for (const [size, smallBytesMax] of [
  ['small', 100_000],
  ['large', 1],
] as const) {
  test(`a ${size} record is written again if the volume was away just for that write`, async (t) => {
    lower(t, markLimits, { smallBytesMax });
    const bare = memoryStore();
    let awayCount = 0;
    const store = memoryStore();
    const to: MemoryStore = {
      ...store,
      putIfAbsent(name, ...rest) {
        const isAway = name.startsWith(recordsPrefix) && awayCount-- > 0;
        return (isAway ? bare : store).putIfAbsent(name, ...rest);
      },
    };
    await using cluster = await opened({ nodes: 1, settings: settingsFor(to) });
    await writeSlowly(cluster, 'a');
    awayCount = 1;
    await writeSlowly(cluster, 'bc');
    await cluster.run(25_000);
    assert.equal(bare.objects.size, 1);
    assert.equal(backupOf(cluster)?.failure, undefined);
    assert.deepEqual(await textsAt(store), 'abc'.split(''));
    store.objects.clear();
    await cluster.run(12_000);
    assert.match(await findingAt(cluster), /is empty/);
  });
}

test('a record that is damaged during the next write does not stop the backup', async () => {
  let isArmed = false;
  const store = memoryStore((call, moment, name) => {
    if (!isArmed || call !== 'putIfAbsent' || moment !== 'after') return;
    if (!name.startsWith(recordsPrefix)) return;
    isArmed = false;
    store.objects.get(recordName((sequenceIn(name) ?? 0) - 1))?.fill(0);
  });
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  isArmed = true;
  await writeSlowly(cluster, 'cd');
  await cluster.run(25_000);
  const { size } = store.objects;
  await writeSlowly(cluster, 'e');
  assert.deepEqual([isArmed, store.objects.size > size], [false, true]);
});

for (const titles of ['sss', 'abc']) {
  test(`nodes with a directory each, with the titles ${titles}, tell that, and begin one backup`, async () => {
    const stores = titles.split('').map(titled);
    await using cluster = nodeCluster();
    const { nodeIds } = cluster;
    await cluster.drive(
      Promise.all(stores.map((to, at) => cluster.begin(nodeIds[at] ?? '', settingsFor(to)))),
    );
    await writeSlowly(cluster, 'ab');
    const shipper = await cluster.leader(0);
    const [other = ''] = cluster.followers(shipper);
    assert.match(
      await findingAt(cluster, shipper),
      /not all nodes see the backup.*\non node .* is empty/,
    );
    assert.match(await findingAt(cluster, other), /is empty.*that all nodes share it/);
    assert.equal(backupOf(cluster, other)?.newestCutMs, undefined);
    await cluster.crash(shipper);
    await writeSlowly(cluster, 'cd');
    assert.equal(stores.filter(({ objects }) => objects.size > 0).length, 1);
  });
}

test('a node that has been down since before the backup began does not begin it again', async () => {
  const place = mountPoint(memoryStore());
  await using cluster = await opened({ settings: { ...settingsFor(place), backup: undefined } });
  await cluster.close('c');
  for (const nodeId of 'ab') await cluster.restart(nodeId, settingsFor(place));
  await writeSlowly(cluster, 'a');
  place.mounted = memoryStore();
  // It hears nothing of the backup before it ships.
  cluster.network.dropWhen(
    ({ from, frame }) =>
      from === 'c' &&
      frame.items.some((item) => item.kind === 'call' && item.topic === 'backup-progress'),
  );
  await cluster.open('c', settingsFor(place));
  await cluster.makeLeader('c', 0);
  await cluster.run(4_000);
  assert.match(await findingAt(cluster, 'c'), /is empty, but/);
  assert.equal(place.mounted.objects.size, 0);
});

test('a cluster begins in a new place once all nodes name it, and can go back to the old one', async () => {
  const [first, second] = [titled('first'), titled('second')];
  await using cluster = await opened({ settings: settingsFor(first) });
  await writeSlowly(cluster, 'a');
  await cluster.restart('a', settingsFor(second));
  await cluster.makeLeader('a', 0);
  await writeSlowly(cluster, 'b');
  assert.match(await findingAt(cluster), /second is empty, but .* records to first/);
  for (const nodeId of 'bc') await cluster.restart(nodeId, settingsFor(second));
  await writeSlowly(cluster, 'cd');
  assert.deepEqual(await textsAt(second), 'abcd'.split(''));
  for (const nodeId of 'abc') await cluster.restart(nodeId, settingsFor(first));
  await writeSlowly(cluster, 'ef');
  assert.deepEqual(await textsAt(first), 'abcdef'.split(''));
  for (const nodeId of cluster.nodeIds) assert.equal(await findingAt(cluster, nodeId), '');
});

test('a member that is too old does not keep a backup from beginning in a new place', async () => {
  const [first, second] = [titled('first'), titled('second')];
  await using cluster = await opened({ settings: settingsFor(first) });
  await writeSlowly(cluster, 'a');
  const transport = asGeneration(oldestGeneration - 1, cluster.network.transport());
  await cluster.restart('c', { transport });
  for (const nodeId of 'ab') await cluster.restart(nodeId, settingsFor(second));
  await cluster.run(10_000);
  assert.equal(backupOf(cluster)?.failure, undefined);
  assert.deepEqual(await textsAt(second), ['a']);
});

for (const [what, ownNames, twinNames] of [
  ['with longer, compacted logs', 'ab', 'x'.repeat(30)],
  ['that is as empty as the owner', '', ''],
] as const) {
  test(`a twin ${what} writes nothing to the backup, and deletes nothing`, async () => {
    const store = memoryStore();
    await using owner = await opened({ nodes: 1, settings: settingsFor(store) });
    await owner.run(3_000);
    await writeSlowly(owner, ownNames);
    const before = new Map(store.objects);
    await using twin = nodeCluster({ seed: 7, nodes: 1, settings: compacting });
    await twin.open('a');
    for (const name of twinNames) await write(twin, name);
    await twin.run(555);
    await twin.restart('a', settingsFor(store, { keep: '10s' }));
    await twin.run(15_000);
    assert.match(await findingAt(twin), /another cluster with the same members/);
    assert.deepEqual(store.objects, before);
  });
}

test('a cluster that starts again on empty disks never continues the lost backup', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store, { keep: '10s' }) });
  await writeSlowly(cluster, 'abc');
  await cluster.crash('a');
  const before = new Map(store.objects);
  await cluster.seat('a').disk.wipe();
  await cluster.open('a', compacting);
  await writeSlowly(cluster, 'stuvwxyz');
  assert.match(await findingAt(cluster), /is from before its data was deleted/);
  assert.deepEqual(store.objects, before);
});

test('a record whose answer was lost is known as its own, after a crash and without the log', async () => {
  let isAway = false;
  let isArmed = false;
  const store = memoryStore((call, moment, name) => {
    isAway ||=
      isArmed && call === 'putIfAbsent' && moment === 'after' && name.startsWith(recordsPrefix);
    if (isAway) throw new Error('connection reset');
  });
  const settings = { ...settingsFor(store, { heldBytesMax: 1_024 }), ...compacting };
  await using cluster = await opened({ nodes: 1, settings });
  await writeSlowly(cluster, 'a');
  isArmed = true;
  const long = Array.from({ length: 12 }, (_, at) => `${at} `.repeat(500));
  await writeSlowly(cluster, long);
  await cluster.crash('a');
  [isArmed, isAway] = [false, false];
  await cluster.open('a');
  await cluster.run(5_000);
  assert.deepEqual(await textsAt(store), ['a', ...long]);
});

for (const [end, keep, idleMs] of [
  ['a write', '7d', 0],
  ['a base', '10s', 8_000],
] as const) {
  test(`a backup that nobody remembers and that ends with ${end} is continued if the logs agree`, async () => {
    const store = memoryStore();
    await using cluster = await opened({ nodes: 1, settings: settingsFor(store, { keep }) });
    await writeSlowly(cluster, 'abc');
    await cluster.run(idleMs);
    await cluster.close('a');
    await forget(cluster);
    await cluster.open('a');
    await writeSlowly(cluster, 'd');
    assert.deepEqual(await textsAt(store), 'abcd'.split(''));
    assert.equal((await listBackup({ from: store })).periods.length, 1);
  });
}

for (const [what, isLost] of [
  ['a base', (name: string) => name.includes('-p1-')],
  ['the layout', (name: string) => name.includes('-layout-')],
  ['an earlier record', (name: string) => name === recordName(3)],
] as const) {
  test(`the loss of ${what} is repaired within 30 s, also while nothing is written`, async () => {
    const store = memoryStore();
    await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
    await write(cluster, 'a');
    await writeSlowly(cluster, 'bcd');
    const lose = (): void => {
      for (const name of store.objects.keys()) if (isLost(name)) store.objects.delete(name);
    };
    lose();
    await assert.rejects(textsAt(store), { code: 'BACKUP_CORRUPT' });
    await cluster.run(25_000);
    assert.deepEqual(await textsAt(store), 'abcd'.split(''));
    assert.equal(await findingAt(cluster), '');
    await cluster.close('a');
    lose();
    await cluster.open('a');
    await cluster.run(4_000);
    assert.deepEqual(await textsAt(store), 'abcd'.split(''));
  });
}

test('no cut is called current while a lost base is being replaced', async () => {
  let isSlow = false;
  const store = memoryStore((_call, _moment, name) =>
    isSlow && name.includes('-p1-') ? new Promise(() => {}) : undefined,
  );
  await using cluster = await opened({ settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  for (const name of store.objects.keys()) if (name.includes('-p1-')) store.objects.delete(name);
  isSlow = true;
  await cluster.run(25_000);
  for (const nodeId of cluster.nodeIds) {
    assert.match(await findingAt(cluster, nodeId), /is damaged: states\S+ is missing/, nodeId);
    assert.equal(backupOf(cluster, nodeId)?.newestCutMs, undefined, nodeId);
  }
});

test('a backup goes on behind its damaged last records', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'a');
  const sound = dateOf(cluster);
  await writeSlowly(cluster, 'bc');
  for (const name of [...store.objects.keys()].sort().slice(0, 2))
    store.objects.set(name, new Uint8Array());
  await writeSlowly(cluster, 'def');
  assert.equal(await findingAt(cluster), '');
  assert.deepEqual(await textsAt(store), 'abcdef'.split(''));
  assert.deepEqual(await textsAt(store, sound), ['a']);
});

test('a store that denies access leaves the age, and the newest recovery point, as they were', async () => {
  let isDenied = false;
  const store = memoryStore(() => {
    if (isDenied) throw Object.assign(new Error('denied'), { code: 'EACCES' });
  });
  await using cluster = await opened({ settings: settingsFor(store) });
  await writeSlowly(cluster, 'a');
  await cluster.run(40_000);
  const cutMs = backupOf(cluster)?.newestCutMs;
  isDenied = true;
  await cluster.run(12_000);
  for (const nodeId of cluster.nodeIds) {
    const { ageMs = 0, newestCutMs, isRefused } = backupOf(cluster, nodeId) ?? {};
    assert.deepEqual([newestCutMs, isRefused], [cutMs, true]);
    assert.ok(ageMs >= 12_000 && ageMs <= 24_000, String(ageMs));
  }
});

test('a node whose store hangs stops believing the shipper', async () => {
  const store = memoryStore();
  let isHanging = false;
  const own = memoryStore(() => (isHanging ? new Promise(() => {}) : undefined), store.objects);
  await using cluster = await opened({ settings: settingsFor(store) });
  await cluster.restart('c', settingsFor(own));
  await cluster.makeLeader('a', 0);
  await writeSlowly(cluster, 'a');
  isHanging = true;
  await cluster.run(30_000);
  assert.match(await findingAt(cluster, 'c'), /may lack the writes of the last/);
  assert.equal(await findingAt(cluster, 'b'), '');
});
