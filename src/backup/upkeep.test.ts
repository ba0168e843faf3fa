// Old cuts are deleted only while the newest one can be restored, and a failure is only logged.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Hazard, memoryStore } from '../../test/support/memory-store.ts';
import { newScript, restoredCount, scriptedShipper } from '../../test/support/scripted-backup.ts';
import { recordName } from './format.ts';
import { freeSpace } from './upkeep.ts';

const minuteMs = 60_000;

/** Twelve records, one a minute, of which those of four minutes are to be kept. */
async function overdue(hazard?: Hazard) {
  const [script, store] = [newScript(), memoryStore(hazard)];
  const shipper = await scriptedShipper(script, store, 4 * minuteMs);
  for (let count = 0; count < 12; count++) await shipper.write(minuteMs);
  return { script, store, shipper, [Symbol.dispose]: () => shipper[Symbol.dispose]() };
}

test('a full store is freed of the cuts beyond `keep`, and of no others', async () => {
  using backup = await overdue();
  const { script, store, shipper } = backup;
  await freeSpace(shipper.chain);
  assert.ok(!store.objects.has(recordName(5)));
  for (const count of [9, 12])
    assert.equal(await restoredCount(store, script.timesMs[count - 1]), count);
  assert.deepEqual(script.told, []);
});

test('while the newest recovery point lacks an object, no older cut is given up or deleted', async () => {
  using backup = await overdue();
  const { script, store, shipper } = backup;
  const { chain } = shipper;
  const piece = `${chain.bases.get(1)?.name}/0`;
  store.objects.delete(piece);
  await freeSpace(chain);
  shipper.keepUp();
  await script.clock.run(minuteMs);
  assert.deepEqual([chain.retentionFloor, store.objects.has(recordName(1))], [undefined, true]);
  assert.deepEqual(script.told, [piece, piece, piece], 'a sweep runs eight times within `keep`');
});

test('a sweep that fails is tried three times and logged, and the next one succeeds', async () => {
  let failureCount = 0;
  using backup = await overdue((call) => {
    if (call === 'list' && failureCount > 0 && failureCount-- > 0) throw new Error('it is away');
  });
  const { script, store, shipper } = backup;
  failureCount = 3;
  shipper.keepUp();
  await script.clock.run(3 * minuteMs);
  assert.deepEqual([script.told, store.objects.has(recordName(5))], [['backup-not-swept'], false]);
});

test('an empty place is left alone', async () => {
  const script = newScript();
  using shipper = await scriptedShipper(script, memoryStore());
  shipper.keepUp();
  await freeSpace(shipper.chain);
  await script.clock.run(minuteMs);
  assert.deepEqual(script.told, []);
});
