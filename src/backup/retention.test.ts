// Retention gives up only cuts that are old by both clocks, deletes exactly what no kept cut needs,
// and finds every object that the newest recovery point lacks. The records are written by hand.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryStore } from '../../test/support/memory-store.ts';
import { sampleLayout, sampleRecord } from '../../test/support/sample-backup.ts';
import { newScript, objectsOf, scriptedShipper } from '../../test/support/scripted-backup.ts';
import { bundleOf } from './bundles.ts';
import type { Head } from './chain.ts';
import { layoutCodec, recordCodec, recordName, stateName } from './format.ts';
import { putObject } from './objects.ts';
import { deleteBefore, firstCutToKeep, missingObject } from './retention.ts';

const [layout, base] = [stateName(1, 'layout'), stateName(2, 'base')];
const bases = sampleLayout.bases.slice(0, 1).map((it) => ({ ...it, name: base, pieceCount: 11 }));
const pieces = Array.from({ length: 11 }, (_, at) => `${base}/${at}`);
/** Its entries begin in record 5. */
const head: Head = {
  ...{ ...sampleRecord, sequence: 9, neededSequence: 5, layout, bases, nextPartitionId: 3 },
  tails: sampleRecord.tails.map((tail) => ({ ...tail, fromSequence: 5 })),
};

const bundleName = (fromSequence: number, throughSequence: number): string =>
  bundleOf({ fromSequence, throughSequence }, 1).name;

/** A store with the head, its layout and its pieces, and empty objects of these names. */
async function storeWith(names: readonly string[]) {
  const store = memoryStore();
  const objects = objectsOf(newScript(), store);
  await putObject(objects, layout, layoutCodec, { ...sampleLayout, bases });
  await putObject(objects, recordName(9), recordCodec, head);
  for (const name of [...pieces, ...names]) store.objects.set(name, Buffer.of());
  return { objects, stored: store.objects };
}

const needless = [recordName(1), recordName(4), bundleName(1, 4), `${stateName(4, 'old')}/0`];

test('exactly the objects that no cut from the first one on needs are deleted', async () => {
  const needed = [recordName(5), bundleName(4, 5), `${stateName(5, 'new')}/0`, 'states/notes.txt'];
  const { objects, stored } = await storeWith([...needless, ...needed]);
  await deleteBefore(objects, 9);
  assert.deepEqual([...stored.keys()], [layout, recordName(9), ...pieces, ...needed]);
});

test('nothing is deleted if the first record or its layout cannot be read', async () => {
  for (const damaged of [recordName(9), layout]) {
    const { objects, stored } = await storeWith([...needless, damaged]);
    const { size } = stored;
    await deleteBefore(objects, 9);
    assert.equal(stored.size, size, damaged);
  }
});

test('each object that the newest recovery point needs is missed, and no other', async () => {
  const records = [5, 6, 7, 8].map(recordName);
  const { objects, stored } = await storeWith(records);
  assert.equal(await missingObject(objects, head), undefined);
  for (const name of [layout, `${base}/0`, `${base}/10`, recordName(5), recordName(9)]) {
    const rest = new Map([...stored].filter(([each]) => each !== name));
    assert.equal(
      await missingObject({ ...objects, store: memoryStore(undefined, rest) }, head),
      name,
    );
  }
});

test('a bundle stands in for its own records only', async () => {
  const missingWith = async (...names: string[]) =>
    missingObject((await storeWith(names)).objects, head);
  assert.equal(await missingWith(bundleName(3, 6), bundleName(7, 8)), undefined);
  assert.equal(await missingWith(bundleName(1, 2), bundleName(6, 8)), recordName(5));
  assert.equal(await missingWith(bundleName(5, 7)), recordName(8));
});

/** Records 1 to 6, one a second; the last is a second old. Cuts are kept for `keepMs`. */
async function sixRecords(keepMs: number) {
  const [script, store] = [newScript(), memoryStore()];
  using writer = await scriptedShipper(script, store);
  for (let count = 0; count < 6; count++) await writer.write();
  const chain = { ...writer.chain, keepMs, objects: objectsOf(script, store) };
  const floorWith = async (more: Partial<Head> = {}): Promise<number | undefined> => {
    const floor = await firstCutToKeep(chain, { ...(chain.head as Head), ...more });
    assert.equal(floor?.timeMs, floor && script.timesMs[floor.sequence - 1]);
    return floor?.sequence;
  };
  return { clock: script.clock, store, floorWith };
}

test('the first cut to keep is the one that stood for the time `keep` ago', async () => {
  const floors = [];
  for (const keepMs of [1, 1_001, 3_000, 3_001, 5_000, 5_001, 9_000])
    floors.push(await (await sixRecords(keepMs)).floorWith());
  assert.deepEqual(floors, [6, 5, 4, 3, 2, undefined, undefined]);
});

test('a cut is given up only when it is old by the wall clock and by the monotonic one', async () => {
  const { clock, floorWith } = await sixRecords(3_000);
  clock.jumpWall(3_600_000);
  assert.equal(await floorWith(), 4);
  clock.jumpWall(-3_601_000);
  assert.equal(await floorWith(), 3);
});

test('a cut that cannot be restored is never the first to keep', async () => {
  const { floorWith } = await sixRecords(3_000);
  const floorAmong = (...rows: [number, number][]) => {
    const times = { fromMs: 0, throughMs: 0, untilMs: 0 };
    const spans = rows.map(([from, through]) => ({
      ...{ fromSequence: from, throughSequence: through },
      ...times,
    }));
    return floorWith({ spans });
  };
  assert.equal(await floorAmong([1, 2], [5, 6]), 2);
  assert.equal(await floorAmong([1, 2], [4, 6]), 4);
  assert.equal(await floorAmong(), undefined);
});
