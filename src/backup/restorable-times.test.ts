// A time is listed exactly if the objects that it needs are there.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lower } from '../../test/support/continuous-backups.ts';
import { memoryStore } from '../../test/support/memory-store.ts';
import {
  newScript,
  objectsOf,
  restoredCount,
  scriptedShipper,
} from '../../test/support/scripted-backup.ts';
import { must } from '../base/assert.ts';
import { checkBackup, listBackup } from '../offline/backup/restorable-times.ts';
import { layoutName, previousLayoutSequence, recordName, stateName } from './format.ts';
import { merge, mergeLimits, newMerging } from './record-merges.ts';
import { noFindings, restorableTimes } from './restorable-times.ts';
import type { Period } from './spans.ts';

/** Sixteen writes, with a new base every few records. */
async function renewed() {
  const [script, store] = [newScript(), memoryStore()];
  using shipper = await scriptedShipper(script, store, 16_000);
  for (let count = 0; count < 16; count++) await shipper.write();
  const head = must(shipper.chain.head, 'it has written');
  const listed = (periods: readonly Period[]): boolean[] =>
    script.timesMs.map((ms) =>
      periods.some(({ fromMs, untilMs }) => fromMs <= ms && ms <= untilMs),
    );
  return { script, store, head, listed };
}

test('whichever objects are gone, the listed times are those of a check (slow)', async (t) => {
  const { script, store, head, listed } = await renewed();
  const compare = async (gone: readonly string[]): Promise<void> => {
    const from = memoryStore(
      undefined,
      new Map([...store.objects].filter(([name]) => !gone.includes(name))),
    );
    const [listing, check] = [await listBackup({ from }), await checkBackup({ from })];
    assert.deepEqual(listed(listing.periods), listed(check.periods), gone.join());
    assert.equal(listing.loss === undefined, !listed(listing.periods).includes(false));
    for (const { fromMs, untilMs } of listing.periods)
      for (const timeMs of [fromMs, untilMs]) await restoredCount(from, timeMs);
  };
  const compareAll = async (): Promise<void> => {
    // In the order of their writing, in which a lifecycle rule deletes them too.
    const names = [...store.objects.keys()].filter((name) => name !== recordName(16));
    for (const [at, name] of names.entries()) {
      await compare([name]);
      await compare(names.slice(0, at));
    }
  };
  await compareAll();
  lower(t, mergeLimits, { blockRecords: 4, wideBlockRecords: 16, graceMs: 0 });
  const merging = newMerging(objectsOf(script, store), assert.fail);
  for (let count = 0; count < 2; count++) await merge(merging, head);
  assert.ok(!store.objects.has(recordName(2)), 'it is merged');
  await compareAll();
});

test('the times of an archived base are not listed, and a check goes on past it', async () => {
  const { script, store, head, listed } = await renewed();
  const archived = [...store.objects.keys()].find((name) => name.includes('-p1-'));
  const refuse = (name: string): void => {
    if (name === archived) throw Object.assign(new Error('no access'), { code: 'EACCES' });
  };
  const probe = async (name: string): Promise<boolean> => refuse(name) === undefined;
  const { periods, lossError } = await restorableTimes(
    { ...objectsOf(script, store), probe },
    head,
  );
  assert.match(lossError?.message ?? '', /-p1-.* cannot be read: no access/);
  const from = memoryStore((_call, _moment, name) => refuse(name), store.objects);
  assert.deepEqual(periods, (await checkBackup({ from })).periods);
  assert.deepEqual([listed(periods)[0], listed(periods).at(-1)], [false, true]);
});

test('a whole backup costs one record and its layouts, and then no read until an object goes', async () => {
  const { script, store, head } = await renewed();
  const read: string[] = [];
  const counting = memoryStore((call, moment, name) => {
    if (call === 'get' && moment === 'before') read.push(name);
  }, store.objects);
  const findings = noFindings();
  const list = () => restorableTimes(objectsOf(script, counting), head, findings);
  await list();
  const layouts = [...store.objects.keys()].filter((name) => name.includes('-layout-'));
  assert.ok(layouts.length > 3);
  assert.ok(read.filter((name) => name.startsWith('records/')).length <= 1);
  read.length = 0;
  assert.deepEqual([(await list()).lossError, read], [undefined, []]);
  store.objects.delete(`${head.bases[0]?.name}/0`);
  assert.match((await list()).lossError?.message ?? '', /is missing/);
});

test('the name of a layout tells the one before, unless an earlier release has made it', () => {
  const old = stateName(7, 'layout-12-d0123456789ab');
  assert.equal(previousLayoutSequence(old), undefined);
  assert.equal(layoutName(9, old, '13'), 'states/000000000009-layout-after-7-13');
  assert.equal(previousLayoutSequence(layoutName(9, old, '13')), 7);
});
