// What a continuous backup costs after more than a week of virtual time: its objects, and the
// requests of a restore and of a check. The soak has one write a second throughout. Otherwise only
// three hours have that pace, and the rest has one write in ten minutes.
// Slow: it writes and merges more than 10,000 records.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { statesPrefix } from '../../src/backup/format.ts';
import { checkBackup, listBackup } from '../../src/offline/backup/restorable-times.ts';
import { memoryStore } from '../support/memory-store.ts';
import { newScript, restoredCount, scriptedShipper } from '../support/scripted-backup.ts';
import { sized } from '../support/test-size.ts';

const [hourMs, dayMs] = [3_600_000, 86_400_000];
const keepMs = 7 * dayMs;
const [objectsMax, requestsMax] = [10_000, 500];

test('a week has at most 10,000 objects, and a restore needs at most 500 requests', async (t) => {
  let requestCount = 0;
  const store = memoryStore((call, moment, name) => {
    if (moment === 'before' && !(call === 'get' && name.startsWith(statesPrefix))) requestCount++;
  });
  const script = newScript();
  const { clock, timesMs } = script;
  using shipper = await scriptedShipper(script, store, keepMs);
  shipper.keepUp();
  const most = { objects: 0, restoreRequests: 0 };
  const restore = async (index: number, lateMs = 0): Promise<void> => {
    requestCount = 0;
    assert.equal(await restoredCount(store, (timesMs[index - 1] ?? 0) + lateMs), index);
    most.restoreRequests = Math.max(most.restoreRequests, requestCount);
  };

  // The bases are renewed after each day, so the longest logs are just before that.
  const endMs = 8 * dayMs - 60_000;
  const busyFromMs = sized(endMs - 3 * hourMs, 0);
  while (clock.monotonicMs() < endMs) {
    await shipper.write(Math.max(1_000, Math.min(600_000, busyFromMs - clock.monotonicMs())));
    most.objects = Math.max(most.objects, store.objects.size);
    // Here the most records and small bundles wait for their turn.
    if (timesMs.length % 4_096 === 4_095 && clock.monotonicMs() > endMs - 3 * hourMs)
      await restore(timesMs.length - 1, 999);
  }
  const firstIndex = timesMs.findLastIndex((timeMs) => timeMs <= clock.wallMs() - keepMs) + 1;
  for (const share of [0, 0.07, 0.43, 0.999])
    await restore(Math.floor(firstIndex + share * (timesMs.length - firstIndex)), 999);
  await restore(timesMs.length);
  requestCount = 0;
  const { problems, cutCount } = await checkBackup({ from: store });
  t.diagnostic(JSON.stringify({ writes: timesMs.length, ...most, checkRequests: requestCount }));

  assert.deepEqual([problems, script.told], [[], []]);
  assert.ok(cutCount > objectsMax, 'without merging, these records would exceed both limits');
  assert.ok(most.objects <= objectsMax, `${most.objects} objects`);
  assert.ok(most.restoreRequests <= requestsMax, `${most.restoreRequests} requests`);
  assert.ok(requestCount <= requestsMax, `a check has made ${requestCount} requests`);
  const { periods } = await listBackup({ from: store });
  assert.equal(periods.length, 1);
  assert.ok((periods[0]?.fromMs ?? 0) > clock.wallMs() - keepMs - 2 * hourMs, 'old cuts are gone');
});
