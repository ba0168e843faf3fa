// A backup goes on being swept and restored when its store is full, or one object is damaged.

import assert from 'node:assert/strict';
import { chmod } from 'node:fs/promises';
import { test } from 'node:test';
import { recordName } from '../../src/backup/format.ts';
import { storeFailed } from '../../src/backup/objects.ts';
import { encryptedStore } from '../../src/backup/stores/encryption.ts';
import { openSource } from '../../src/offline/backup/open-backup.ts';
import { checkBackup, listBackup } from '../../src/offline/backup/restorable-times.ts';
import { memoryStore } from '../support/memory-store.ts';
import { lacks } from '../support/needs.ts';
import { newScript, restoredCount, scriptedShipper } from '../support/scripted-backup.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const hourMs = 3_600_000;

test('cuts beyond keep are deleted within a minute, although no record can give them up', async () => {
  const [script, store] = [newScript(), memoryStore()];
  // No record is written after these, as in a full store.
  using shipper = await scriptedShipper(script, store, 8 * hourMs);
  for (let count = 0; count < 20; count++) await shipper.write(hourMs);
  shipper.keepUp();
  await script.clock.run(59_999);
  assert.ok(store.objects.has(recordName(2)), 'a record gets the time to give them up first');
  await script.clock.run(1);
  assert.ok(!store.objects.has(recordName(2)));
  for (let count = 13; count <= 20; count++)
    assert.equal(await restoredCount(store, script.timesMs[count - 1]), count);
  await shipper.write();
  assert.deepEqual((await checkBackup({ from: store })).problems, []);
});

test('no damaged record keeps old cuts from being given up and deleted (slow)', async () => {
  for (let damaged = 1; damaged <= 16; damaged++) {
    const [script, store] = [newScript(), memoryStore()];
    using shipper = await scriptedShipper(script, store, 8 * hourMs);
    for (let count = 0; count < 20; count++) await shipper.write(hourMs);
    store.objects.set(recordName(damaged), Buffer.of());
    shipper.keepUp();
    for (let count = 0; count < 3; count++) await shipper.write(hourMs);
    assert.ok(!store.objects.has(recordName(2)), `record ${damaged}`);
    assert.equal(await restoredCount(store), 23);
  }
});

test('each damaged record loses exactly the times that a check leaves out (slow)', async () => {
  const [script, store] = [newScript(), memoryStore()];
  // With this `keep`, the base is renewed every few records.
  using shipper = await scriptedShipper(script, store, 16_000);
  for (let count = 0; count < 16; count++) await shipper.write();
  for (let damaged = 3; damaged <= 16; damaged++) {
    const from = memoryStore(
      undefined,
      new Map(store.objects).set(recordName(damaged), Buffer.of()),
    );
    const { periods, problems } = await checkBackup({ from });
    assert.equal(problems.length, 1);
    const lost: number[] = [];
    for (const [at, timeMs] of script.timesMs.entries()) {
      const isListed = periods.some(({ fromMs, untilMs }) => fromMs <= timeMs && timeMs <= untilMs);
      if (isListed) assert.equal(await restoredCount(from, timeMs), at + 1);
      else lost.push(at + 1);
    }
    assert.equal(lost[0], damaged);
    assert.ok(lost.length <= 6, `record ${damaged} has cost ${lost.join()}`);
  }
});

test('below damaged newest records, a restore names the last sound cut, also with a key', async () => {
  const [script, store, key] = [newScript(), memoryStore(), '0f'.repeat(32)];
  using shipper = await scriptedShipper(script, encryptedStore(store, key));
  for (let count = 0; count < 6; count++) await shipper.write();
  const fifth = store.objects.get(recordName(5)) ?? Buffer.of();
  // The change in the id of the key looks like another key.
  store.objects.set(recordName(6), Buffer.of()).set(recordName(5), fifth.with(9, ~(fifth[9] ?? 0)));
  const place = { from: store, key };
  const at = new Date(script.timesMs[3] ?? 0);
  await assert.rejects(openSource(place), {
    code: 'BACKUP_CORRUPT',
    message: new RegExp(`is cut short; restore the last intact one, with --at ${at.toISOString()}`),
  });
  assert.equal((await openSource({ ...place, at })).timeMs, at.getTime());
  const { periods, damage } = await listBackup(place);
  assert.deepEqual(
    [periods.at(-1)?.untilMs, damage],
    [at.getTime(), `${recordName(6)} is cut short`],
  );
});

test('a directory that may not be read is not called empty', {
  skip: lacks('POSIX', 'a user other than root'),
}, async (t) => {
  const from = temporaryDirectory(t);
  await chmod(from, 0);
  const listing = listBackup({ from });
  await Promise.allSettled([listing]);
  await chmod(from, 0o700);
  await assert.rejects(listing, {
    code: 'BACKUP_STORE_FAILED',
    message: /EACCES.*run as that user/,
  });
});

test('the error for a read-only place says how a sandbox is opened', () => {
  const cause = Object.assign(new Error('read-only file system'), { code: 'EROFS' });
  assert.match(storeFailed({ title: '/mnt' }, cause.message, cause).message, /ReadWritePaths=/);
});
