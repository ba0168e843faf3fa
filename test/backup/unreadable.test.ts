// A backup that cannot be read is not current, and no snapshot in use gets older than `keep`.
// Slow: minutes pass in these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordName } from '../../src/backup/format.ts';
import { markLimits } from '../../src/backup/marks.ts';
import { KommanderError } from '../../src/base/errors.ts';
import { checkBackup, listBackup } from '../../src/offline/backup/restorable-times.ts';
import { opened, write } from '../support/backups.ts';
import { backupOf, findingAt, lower, settingsFor, textsAt } from '../support/continuous-backups.ts';
import { type MemoryStore, memoryStore } from '../support/memory-store.ts';
import type { NodeCluster } from '../support/node-cluster.ts';

const failures = {
  archived: () =>
    new KommanderError('it is archived', {
      code: 'BACKUP_STORE_FAILED',
      details: { reason: 'it is archived', status: 403 },
    }),
  'on a bad sector': () => new Error('it is on a bad sector'),
};

/** A store that lists all its objects, and fails to give those that `isHit` chooses. */
function refusing(failure: () => Error = failures.archived) {
  const store: MemoryStore & { isHit(name: string): boolean } = {
    ...memoryStore((call, _moment, name) => {
      if (call === 'get' && store.isHit(name)) throw failure();
    }),
    isHit: () => false,
  };
  return store;
}

/** What a restore gives that gets none of the objects which the store refuses. */
function readableTexts(store: ReturnType<typeof refusing>): Promise<readonly string[]> {
  const objects = new Map([...store.objects].filter(([name]) => !store.isHit(name)));
  return textsAt(memoryStore(undefined, objects));
}

async function writeSlowly(cluster: NodeCluster, texts: string): Promise<void> {
  for (const text of texts) {
    await write(cluster, text);
    await cluster.run(2_100);
  }
}

const isBase = (name: string): boolean => name.includes('-p1-');
const baseCount = ({ objects }: MemoryStore): number => [...objects.keys()].filter(isBase).length;

for (const [state, failure] of Object.entries(failures))
  for (const [what, isChosen] of [
    ['base', isBase],
    ['layout', (name: string) => name.includes('-layout-')],
    ['record', (name: string) => name === recordName(3)],
  ] as const)
    test(`a ${what} that is ${state} is reported and replaced`, async () => {
      const store = refusing(failure);
      await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
      await writeSlowly(cluster, 'abcd');
      const hit = [...store.objects.keys()].filter(isChosen);
      store.isHit = (name) => hit.includes(name);
      await assert.rejects(readableTexts(store), { code: 'BACKUP_CORRUPT' });
      await cluster.run(30_000);
      const event = cluster.seat('a').observed.find(({ name }) => name === 'backup-damaged');
      assert.match(String(event?.fields?.error), new RegExp(`cannot be read: it is ${state}`));
      assert.deepEqual(await readableTexts(store), 'abcd'.split(''));
      assert.equal(await findingAt(cluster), '');
    });

test('a new shipper replaces a layout that is archived', async () => {
  const store = refusing();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  const hit = [...store.objects.keys()].filter((name) => name.startsWith('states/'));
  store.isHit = (name) => hit.includes(name);
  await cluster.restart('a');
  await cluster.run(8_000);
  assert.deepEqual(await readableTexts(store), 'ab'.split(''));
});

test('a store that gives no base back gets one more, and is not current until it does', async () => {
  const store = refusing();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  store.isHit = isBase;
  await cluster.run(15_000);
  for (let count = 0; count < 12; count++) {
    await cluster.run(7_000);
    assert.equal(backupOf(cluster)?.newestCutMs, undefined);
    assert.match(await findingAt(cluster), /it is archived/);
  }
  assert.equal(baseCount(store), 2);
  store.isHit = () => false;
  await cluster.run(5_000);
  assert.equal(await findingAt(cluster), '');
});

test('a store that lists, but gives nothing, is not current and gets no new base', async (t) => {
  // The checks of the place only list a large record, and so notice nothing.
  lower(t, markLimits, { smallBytesMax: 0 });
  const store = refusing();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  store.isHit = () => true;
  await cluster.run(60_000);
  assert.match(await findingAt(cluster), /it is archived/);
  assert.ok((backupOf(cluster)?.ageMs ?? 0) > 40_000);
  store.isHit = () => false;
  await cluster.run(5_000);
  assert.deepEqual([await findingAt(cluster), baseCount(store)], ['', 1]);
});

for (const [kind, more] of [
  ['snapshots', {}],
  ['logs', { machine: () => ({ apply: () => undefined }) }],
] as const)
  test(`idle ${kind} are renewed once per keep, so that a lifecycle rule finds nothing`, async () => {
    const keepMs = 40_000;
    const storedMs = new Map<string, number>();
    let nowMs = 0;
    const store = memoryStore((call, _moment, name) => {
      if (call === 'putIfAbsent') storedMs.set(name, nowMs);
    });
    const settings = settingsFor(store, { keep: keepMs });
    await using cluster = await opened({ nodes: 1, settings, ...more });
    await write(cluster, 'a');
    for (; nowMs < 5 * keepMs; nowMs += 5_000) {
      await cluster.run(5_000);
      for (const name of store.objects.keys())
        assert.ok(nowMs - (storedMs.get(name) ?? 0) < 3 * keepMs, name);
    }
    assert.equal([...storedMs.keys()].filter(isBase).length, 5);
    assert.equal((await listBackup({ from: store })).periods.length, 1);
    assert.deepEqual((await checkBackup({ from: store })).problems, []);
    if (kind === 'snapshots') assert.deepEqual(await textsAt(store), ['a']);
  });

test('the time for which a cluster was stopped counts towards a renewal', async () => {
  const store = memoryStore();
  const settings = settingsFor(store, { keep: '40s' });
  await using cluster = await opened({ nodes: 1, settings });
  await cluster.run(3_000);
  await cluster.close('a');
  await cluster.run(40_000);
  await cluster.open('a');
  await cluster.run(12_000);
  assert.equal(baseCount(store), 2);
});
