// A running backup finds its damaged objects, frees a full store, and asks little of the store.
// Slow: minutes pass in these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordName } from '../../../src/backup/format.ts';
import { openStore } from '../../../src/backup/stores/open.ts';
import { sleep } from '../../../src/base/sleep.ts';
import { checkBackup } from '../../../src/offline/backup/restorable-times.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { opened, write } from '../../support/backups.ts';
import { backupOf, findingAt, settingsFor, textsAt } from '../../support/continuous-backups.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import type { NodeCluster } from '../../support/node-cluster.ts';

async function writeSlowly(cluster: NodeCluster, names: Iterable<string>): Promise<void> {
  for (const name of names) {
    await write(cluster, name);
    await cluster.run(2_100);
  }
}

for (const [what, isHit] of [
  ['base', (name: string) => name.includes('-p1-')],
  ['layout', (name: string) => name.includes('-layout-')],
  ['earlier record', (name: string) => name === recordName(3)],
] as const) {
  test(`a damaged ${what} is replaced ${what === 'base' ? 'after a restart' : 'in time'}`, async () => {
    const store = memoryStore();
    await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
    const damage = async (): Promise<void> => {
      for (const [name, bytes] of store.objects)
        if (isHit(name)) store.objects.set(name, bytes.with(-1, ~(bytes.at(-1) ?? 0)));
      await assert.rejects(textsAt(store), { code: 'BACKUP_CORRUPT' });
    };
    await write(cluster, 'a');
    await writeSlowly(cluster, 'bcd');
    await cluster.run(20_000);
    await damage();
    if (what === 'base') {
      await cluster.restart('a');
      await cluster.run(20_000);
    } else await cluster.run(150_000);
    assert.deepEqual(await textsAt(store), 'abcd'.split(''));
    assert.equal(await findingAt(cluster), '');
  });
}

test('a full store is freed while a partition without snapshots needs a new base', async () => {
  let basesMax = Infinity;
  // A sweep takes longer than an upload takes to fail.
  const inner = memoryStore((call) =>
    call === 'list' && basesMax < Infinity ? sleep(cluster.time, 50) : undefined,
  );
  const baseCount = (): number =>
    [...inner.objects.keys()].filter((name) => name.includes('-p1-')).length;
  const store: MemoryStore = {
    ...inner,
    putIfAbsent: (name, bytes, call) =>
      // Only the bases are too large for the room that is left.
      name.includes('-p1-') && baseCount() >= basesMax
        ? Promise.reject(new Error('no space left'))
        : inner.putIfAbsent(name, bytes, call),
  };
  const machine = () => ({ apply: () => undefined });
  const settings = settingsFor(store, { keep: '40s' });
  await using cluster: NodeCluster = await opened({ nodes: 1, machine, settings });
  await writeSlowly(cluster, 'abcdefghijklmnop');
  await cluster.close('a');
  // Behind a damaged record, every partition needs a new base.
  store.objects.set([...store.objects.keys()].sort()[0] ?? '', new Uint8Array());
  basesMax = baseCount();
  await cluster.open('a', settingsFor(store, { keep: '10s' }));
  await cluster.run(5_000);
  assert.match(backupOf(cluster)?.failure ?? '', /no space left/);
  await cluster.run(40_000);
  assert.equal(backupOf(cluster)?.failure, undefined);
  const from = memoryStore(undefined, store.objects);
  assert.deepEqual((await checkBackup({ from })).problems, []);
});

test('an idle backup costs less than $1.50 in 30 days', async (t) => {
  let dollars = 0;
  const prices: Record<string, number> = { get: 0.4e-6, list: 5e-6, putIfAbsent: 5e-6 };
  const store = memoryStore((call, moment) => {
    if (moment === 'before') dollars += prices[call] ?? 0;
  });
  await using cluster = await opened({ settings: settingsFor(store) });
  await writeSlowly(cluster, 'ab');
  await cluster.run(70_000);
  dollars = 0;
  await cluster.run(240_000);
  const monthly = (dollars * 30 * 86_400) / 240;
  t.diagnostic(`$${monthly.toFixed(2)}`);
  assert.ok(monthly < 1.5, String(monthly));
});

test('a loss is found in a place that cannot be listed as a whole', async () => {
  const store = memoryStore((call, _moment, name) => {
    if (call === 'list' && name === '') throw new Error('a folder may not be read');
  });
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await writeSlowly(cluster, 'abc');
  await cluster.run(16_000);
  assert.equal(backupOf(cluster)?.failure, undefined);
  store.objects.delete(recordName(3));
  await cluster.run(25_000);
  assert.deepEqual(await textsAt(store), 'abc'.split(''));
});

test('a slash at the end of a bucket path does not make it another place', async () => {
  const credentials = async () => ({ accessKeyId: 'id', secretAccessKey: 'secret' });
  const access = { endpoint: 'http://127.0.0.1:1', credentials };
  const location = 's3://backups/shop/';
  const { title } = await openStore({ location, access, option: 'to', clock: systemClock });
  assert.equal(title, 's3://backups/shop');
});
