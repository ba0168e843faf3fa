// Merging keeps every record readable: through a crash at any step, beside another shipper and a
// restore, and among damaged objects. The blocks are small here, so that few records fill them.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { bundleCodec, bundleOf, listBundles } from '../../src/backup/bundles.ts';
import { type BackupRecord, recordCodec, recordName } from '../../src/backup/format.ts';
import { type Objects, putObject } from '../../src/backup/objects.ts';
import { type Merging, merge, mergeLimits, newMerging } from '../../src/backup/record-merges.ts';
import { RecordReader } from '../../src/backup/record-reader.ts';
import { deleteBefore, missingObject } from '../../src/backup/retention.ts';
import { spansFromCut } from '../../src/backup/spans.ts';
import { must } from '../../src/base/assert.ts';
import { encode } from '../../src/base/codec.ts';
import { seededRandom } from '../../src/base/random.ts';
import { checkBackup } from '../../src/offline/backup/restorable-times.ts';
import { type MemoryStore, memoryStore } from '../support/memory-store.ts';
import {
  newScript,
  objectsOf,
  restoredCount,
  type Script,
  scriptedShipper,
} from '../support/scripted-backup.ts';
import { sized, testSeed } from '../support/test-size.ts';

function lowerLimits(t: TestContext, more: Partial<typeof mergeLimits> = {}): void {
  const usual = { ...mergeLimits };
  Object.assign(mergeLimits, { blockRecords: 4, wideBlockRecords: 12, recordsMin: 2 }, more);
  t.after(() => Object.assign(mergeLimits, usual));
}

/** A backup of `count` records that was never merged, as an earlier release leaves it. */
async function unmerged(count: number, script = newScript()) {
  const store = memoryStore();
  using shipper = await scriptedShipper(script, store);
  for (let at = 0; at < count; at++) await shipper.write();
  return { script, store, head: must(shipper.chain.head, 'it has written') };
}

function mergingOf(objects: Objects): Merging {
  return newMerging(objects, () => {});
}

/** Enough passes for all that is due, and for the deletions after it. */
async function mergeAll({ clock }: Script, merging: Merging, head: BackupRecord): Promise<void> {
  for (let count = 0; count < 3; count++) {
    await merge(merging, head);
    clock.stall(mergeLimits.graceMs);
  }
}

/** The rows of the bundles, and then the single records. */
function shapeOf({ objects }: MemoryStore): string {
  const names = [...objects.keys()].sort();
  const rows = names.flatMap(
    (name) => /^merged\/0*(\d+)-0*(\d+)/.exec(name)?.slice(1).join('-') ?? [],
  );
  const singles = Array.from({ length: 99 }, (_, at) => at).filter((at) =>
    objects.has(recordName(at)),
  );
  return [...rows, ...singles].join(' ');
}

function bundleName({ objects }: MemoryStore, row: RegExp): string {
  return must(
    [...objects.keys()].find((name) => row.test(name)),
    'the bundle exists',
  );
}

const merged = '1-12 13-16 17 18 19 20 21';

test('blocks are merged and merged again, and their sources stay for a minute', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  const merging = mergingOf(objectsOf(script, store));
  await merge(merging, head);
  script.clock.stall(mergeLimits.graceMs - 1);
  await merge(merging, head);
  assert.match(shapeOf(store), /^1-4 1-12 5-8 9-12 13-16 1 2 3 /);
  script.clock.stall(1);
  await merge(merging, head);
  // Record 20 would complete a block, but must stand in for the newest.
  assert.equal(shapeOf(store), merged);
  for (const [at, timeMs] of script.timesMs.entries())
    if (at > 0) assert.equal(await restoredCount(store, timeMs + 999), at + 1);
  assert.equal(await missingObject(merging.objects, head), undefined);
  store.objects.delete(bundleName(store, /-0+16-/));
  assert.equal(await missingObject(merging.objects, head), recordName(16));
});

test('a crash after any step loses nothing, and the next shipper finishes the work (slow)', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  const crashes: MemoryStore[] = [];
  const watched = memoryStore((call, moment) => {
    if (moment === 'after' && (call === 'putIfAbsent' || call === 'delete'))
      crashes.push(memoryStore(undefined, new Map(store.objects)));
  }, store.objects);
  await mergeAll(script, mergingOf(objectsOf(script, watched)), head);
  assert.equal(crashes.length, 24);
  for (const left of crashes) {
    assert.equal(await restoredCount(left), 21);
    await mergeAll(script, mergingOf(objectsOf(script, left)), head);
    assert.equal(shapeOf(left), merged);
  }
});

test('a restore goes on if its records are merged and deleted at any of its requests (slow)', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  for (let step = 1, isReached = true; isReached; step++) {
    const copy = memoryStore(undefined, new Map(store.objects));
    let count = 0;
    let merging: Promise<void> | undefined;
    const overtaken = memoryStore(async () => {
      if (++count === step) merging = mergeAll(script, mergingOf(objectsOf(script, copy)), head);
      await merging;
    }, copy.objects);
    assert.equal(await restoredCount(overtaken, script.timesMs[18]), 19);
    isReached = merging !== undefined;
  }
});

test(`two shippers that merge at once lose nothing, seed ${testSeed} (slow)`, async (t) => {
  lowerLimits(t, { graceMs: 0 });
  const { script, store, head } = await unmerged(21);
  const random = seededRandom(testSeed);
  for (let round = 0; round < sized(10, 500); round++) {
    const shared = memoryStore(async () => {
      for (let turns = random.below(8) === 0 ? random.below(2_000) : 0; turns > 0; turns--)
        await Promise.resolve();
    }, new Map(store.objects));
    const mergeAs = (own: BackupRecord) =>
      mergeAll(script, mergingOf(objectsOf(script, shared)), own);
    const deposed = { ...head, sequence: 6 + random.below(16) };
    const [count] = await Promise.all([restoredCount(shared), mergeAs(head), mergeAs(deposed)]);
    assert.deepEqual([count, await restoredCount(shared)], [21, 21]);
    await mergeAs(head);
    assert.equal(shapeOf(shared), merged);
  }
});

test('a late record under a merged number is never read, and is deleted', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  const objects = objectsOf(script, store);
  await mergeAll(script, mergingOf(objects), head);
  await putObject(objects, recordName(7), recordCodec, { ...head, sequence: 7 });
  assert.equal(await restoredCount(store), 21);
  await mergeAll(script, mergingOf(objects), head);
  assert.equal(shapeOf(store), merged);
});

test('a bundle that the store has damaged replaces nothing', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  const told: unknown[] = [];
  const merging = newMerging(objectsOf(script, store), ({ details }) => told.push(details.file));
  await merge(merging, head);
  const damaged = [/1-0+12-/, /-0+16-/].map((row) => bundleName(store, row));
  for (const name of damaged) store.objects.set(name, Buffer.of(1));
  await mergeAll(script, merging, head);
  assert.deepEqual(told, damaged);
  assert.equal(shapeOf(store), '1-4 1-12 5-8 9-12 13-16 13 14 15 16 17 18 19 20 21');
  assert.equal(await restoredCount(store), 21);
});

test('a bundle with other records than its name says is damaged', async () => {
  const { script, store, head } = await unmerged(1);
  const objects = objectsOf(script, store);
  const records = [encode(recordCodec, head)];
  for (const [fromSequence, throughSequence, message] of [
    [5, 5, /it has the number 1/],
    [6, 7, /has 1 records/],
  ] as const) {
    await putObject(
      objects,
      bundleOf({ fromSequence, throughSequence }, 1).name,
      bundleCodec,
      records,
    );
    await assert.rejects(new RecordReader(objects).get(fromSequence), { message });
  }
});

test('a bundle keeps its name and its bytes', async () => {
  const objects = objectsOf(newScript(), memoryStore());
  const bundle = bundleOf({ fromSequence: 6, throughSequence: 7 }, 3);
  const records = [Uint8Array.of(7, 8), Uint8Array.of(9)];
  assert.equal(bundle.name, 'merged/000000000006-000000000007-3');
  assert.equal(Buffer.from(encode(bundleCodec, records)).toString('hex'), '020207080109');
  for (const name of [bundle.name, 'merged/other', 'merged/000000000002-000000000001-3'])
    await putObject(objects, name, bundleCodec, records);
  assert.deepEqual(await listBundles(objects), [bundle]);
});

test('a lost record is left out and told, and costs only the times that need it', async (t) => {
  lowerLimits(t);
  const { script, store } = await unmerged(21);
  store.objects.set(recordName(10), Buffer.of());
  using shipper = await scriptedShipper(script, store);
  shipper.keepUp();
  await script.clock.run(3 * mergeLimits.graceMs);
  assert.equal(shapeOf(store), '1-9 11-12 13-16 10 17 18 19 20 21');
  assert.deepEqual(script.told, [recordName(10)]);
  for (let count = 2; count <= 9; count++)
    assert.equal(await restoredCount(store, script.timesMs[count - 1]), count);
  await assert.rejects(restoredCount(store, script.timesMs[9]), { code: 'BACKUP_CORRUPT' });
  assert.equal((await checkBackup({ from: store })).periods.at(-1)?.untilMs, script.timesMs[8]);
});

test('a damaged bundle is told when its turn comes to be merged again', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(21);
  const merging = mergingOf(objectsOf(script, store));
  await mergeAll(script, merging, { ...head, sequence: 10 });
  store.objects.set(bundleName(store, /-0+8-/), Buffer.of());
  assert.equal(await merge(merging, head), 8);
  assert.equal(await restoredCount(store, script.timesMs[3]), 4);
});

test('a bundle and a pass have their bounds, and large records stay as they are', async (t) => {
  lowerLimits(t, { bytesMax: 3_000, blocksMax: 1 });
  for (const [entryBytes, shape] of [
    [1_000, '1-3 4-4 5-6 7-8 9 10 11 12 13 14'],
    [2_000, '1-2 3-3 5-5 4 6 7 8 9 10 11 12 13 14'],
  ] as const) {
    const { script, store, head } = await unmerged(14, { ...newScript(), entryBytes });
    const merging = mergingOf(objectsOf(script, store));
    await merge(merging, head);
    assert.equal(merging.throughSequence, 4);
    await mergeAll(script, merging, { ...head, sequence: 10 });
    assert.equal(shapeOf(store), shape);
    assert.equal(await restoredCount(store), 14);
  }
});

test('a bundle that reaches beyond another does not replace it', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(10);
  const objects = objectsOf(script, store);
  const reader = new RecordReader(objects);
  for (const sequences of [
    [1, 2, 3, 4, 5, 6],
    [5, 6, 7, 8],
  ]) {
    const row = { fromSequence: Math.min(...sequences), throughSequence: Math.max(...sequences) };
    const records = await Promise.all(sequences.map((sequence) => reader.getEncoded(sequence)));
    await putObject(objects, bundleOf(row, 1).name, bundleCodec, records);
  }
  await mergeAll(script, mergingOf(objects), head);
  assert.equal(shapeOf(store), '1-6 5-8 9 10');
});

test('a deposed shipper deletes none of the records that it takes for the newest', async (t) => {
  lowerLimits(t);
  const { script, store, head } = await unmerged(10);
  const objects = objectsOf(script, store);
  await merge(mergingOf(objects), head);
  await mergeAll(script, mergingOf(objects), { ...head, sequence: 9 });
  assert.equal(shapeOf(store), '1-4 5-8 5 6 7 8 9 10');
});

test('merging begins with what the first kept cut needs', async (t) => {
  lowerLimits(t);
  const [script, store] = [newScript(), memoryStore()];
  using shipper = await scriptedShipper(script, store, 16_000);
  for (let count = 0; count < 14; count++) await shipper.write();
  const { objects, head = assert.fail() } = shipper.chain;
  const { neededSequence } = await new RecordReader(objects).get(10);
  await deleteBefore(objects, 10);
  const spans = spansFromCut(head.spans, { sequence: 10, timeMs: 0 });
  assert.equal(await merge(mergingOf(objects), { ...head, spans }), undefined);
  assert.ok(neededSequence > 1 && neededSequence < 10);
  assert.equal((await listBundles(objects))[0]?.fromSequence, neededSequence);
});

test('a wide bundle stays within its block and its bound, and a settled pass is free', async (t) => {
  lowerLimits(t, { wideBlockRecords: 16 });
  const { script, store, head } = await unmerged(34, { ...newScript(), entryBytes: 1_000 });
  for (const [bytesMax, shape] of [
    [100_000, '1-16 17-32 33 34'],
    [15_000, '1-12 13-16 17-28 29-32 33 34'],
  ] as const) {
    mergeLimits.bytesMax = bytesMax;
    let callCount = 0;
    const counted = memoryStore(() => {
      callCount += 1;
    }, new Map(store.objects));
    const merging = mergingOf(objectsOf(script, counted));
    await mergeAll(script, merging, head);
    callCount = 0;
    await merge(merging, head);
    assert.deepEqual([shapeOf(counted), callCount], [shape, 0]);
  }
});

test('a shipper logs once that it has found a bundle damaged', async (t) => {
  lowerLimits(t);
  const { script, store } = await unmerged(21);
  using shipper = await scriptedShipper(script, store);
  shipper.keepUp();
  await script.clock.run(mergeLimits.graceMs / 2);
  store.objects.set(bundleName(store, /-0+16-/), Buffer.of(1));
  await script.clock.run(4 * mergeLimits.graceMs);
  assert.equal(shapeOf(store), '1-12 13-16 13 14 15 16 17 18 19 20 21');
  assert.deepEqual(script.told, ['backup-not-merged']);
});

test('a backup that is put into the place at any step is not touched (slow)', async (t) => {
  lowerLimits(t);
  const [own, foreign] = [await unmerged(21), await unmerged(21, newScript('other'))];
  for (let step = 1, isReached = true; isReached; step++) {
    const objects = new Map(own.store.objects);
    let count = -Infinity;
    const store = memoryStore((call, moment) => {
      // No look can stop a write or a deletion that is already under way.
      if (moment === 'after' || call === 'putIfAbsent' || call === 'delete') return;
      if (++count !== step) return;
      objects.clear();
      for (const [name, bytes] of foreign.store.objects) objects.set(name, bytes);
    }, objects);
    using shipper = await scriptedShipper(own.script, store);
    count = 0;
    shipper.keepUp();
    await own.script.clock.run(2 * mergeLimits.graceMs);
    isReached = count >= step;
    if (isReached)
      assert.deepEqual([...objects.keys()], [...foreign.store.objects.keys()], `${step}`);
  }
});
