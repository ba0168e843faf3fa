// What `GET /v1/backup/times` tells, and how often it asks the store.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { renameSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { directoryStore } from '../../src/backup/stores/directory.ts';
import type { HttpContext } from '../../src/http/group.ts';
import {
  type BackupTimesJson,
  backupTimesKeptMs,
  getBackupTimes,
  type KeepsBackupTimes,
} from '../../src/http/operators/backup-times.ts';
import { listBackup } from '../../src/offline/index.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { portCluster } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { machines } from './shop.ts';

test('the times are those of the store, kept for a while, and none of another cluster', async (t) => {
  const to = path.join(temporaryDirectory(t), 'backups');
  let status: object;
  {
    await using cluster = await portCluster({
      a: { machines: { stock: machines.stock }, backup: { to } },
    });
    const node = cluster.node('a');
    await until('there is a cut', async () => node.status().backup?.newestCutMs !== undefined);
    status = node.status();
  }
  let nowMs = 0;
  const served = {
    node: { status: () => status },
    backup: { to: directoryStore(to) },
    clock: Object.create(systemClock, { monotonicMs: { value: () => nowMs } }) as object,
    closing: t.signal,
  } as object as KeepsBackupTimes;
  async function periodsAfter(ms: number): Promise<BackupTimesJson['periods']> {
    nowMs += ms;
    await getBackupTimes(served, {} as HttpContext);
    return (await served.backupTimes?.reading)?.periods ?? assert.fail('it was read');
  }
  const { periods } = await listBackup({ from: to });
  assert.deepEqual(await periodsAfter(0), periods);
  const own = status;
  status = { ...own, clusterId: 'another' };
  assert.deepEqual(await periodsAfter(backupTimesKeptMs - 1), periods);
  assert.deepEqual(await periodsAfter(1), []);
  status = own;
  renameSync(to, `${to}-moved`);
  assert.deepEqual(await periodsAfter(backupTimesKeptMs), []);
});
