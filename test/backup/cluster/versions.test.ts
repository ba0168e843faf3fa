// The versions of a service that a restore names are those of the stored state and log.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { nodeDisk } from '../../support/node-disk.ts';
import { countedCluster, deploy, v2 } from '../../support/versioned-machines.ts';

async function versionsIn(from: MemoryStore) {
  const wal = nodeDisk().attach(systemClock);
  return (await restoreBackup({ from, wal, nodeId: 'a', members: ['a'] })).versions;
}

test('a switch between a cut and its snapshot leaves a state of the new version (slow)', async () => {
  const reachable = Promise.withResolvers<void>();
  const to = memoryStore(() => reachable.promise);
  await using cluster = await countedCluster({ nodes: 1 });
  await deploy(cluster, v2, { backup: { to } });
  await cluster.drive(cluster.node('a').service(v2).reset({ key: 'k' }));
  reachable.resolve();
  await cluster.run(3_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 2, newest: 2 }]);
});

test('after a switch, the old version counts as needed until the backup has new snapshots (slow)', async () => {
  let isSlow = false;
  const uploaded = Promise.withResolvers<void>();
  const to = memoryStore((call, _moment, name) =>
    isSlow && call === 'putIfAbsent' && name.includes('-p1-') ? uploaded.promise : undefined,
  );
  const settings = { tickMs: 100, backup: { to, keep: '20s' } };
  await using cluster = await countedCluster({ nodes: 1, settings });
  const needs = async (): Promise<unknown> => {
    const [machine] = (await cluster.drive(cluster.node('a').upgradeStatus())).machines ?? [];
    return [machine?.neededVersion, machine?.backupNeededVersion];
  };
  await cluster.run(3_000);
  isSlow = true;
  await deploy(cluster, v2);
  await cluster.run(5_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 1, newest: 2 }]);
  assert.deepEqual(await needs(), [1, 1]);
  // Nothing is written from here on.
  uploaded.resolve();
  await cluster.run(6_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 2, newest: 2 }]);
  assert.deepEqual(await needs(), [2, 1]);
  await cluster.run(30_000);
  assert.deepEqual(await needs(), [2, 2]);
});

test('a shipper without a replica of a partition learns of its switch (slow)', async () => {
  const to = memoryStore();
  await using cluster = await countedCluster({ settings: { tickMs: 100, backup: { to } } });
  await cluster.makeLeader('b', 1);
  await cluster.drive(cluster.node('a').setMembers({ a: 'none' }, { partitions: [1] }));
  await cluster.run(3_000);
  await deploy(cluster, v2);
  await cluster.makeLeader('a', 0);
  await cluster.run(8_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 2, newest: 2 }]);
  const [machine] = (await cluster.drive(cluster.node('b').upgradeStatus())).machines ?? [];
  assert.equal(machine?.backupNeededVersion, 1);
});

// A rolling deployment both switches the version and restarts the shipper.
test('a shipper that takes over renews an outdated snapshot right after its first cut (slow)', async () => {
  let uploadCount = 0;
  let stalled: Promise<void> | undefined;
  const to = memoryStore((call, _moment, name) => {
    if (call !== 'putIfAbsent' || !name.includes('-p1-')) return undefined;
    uploadCount += 1;
    return stalled;
  });
  await using cluster = await countedCluster({ settings: { tickMs: 100, backup: { to } } });
  await cluster.run(3_000);
  stalled = new Promise(() => {});
  await deploy(cluster, v2);
  await cluster.makeLeader('a', 0);
  await cluster.run(5_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 1, newest: 2 }]);
  [uploadCount, stalled] = [0, undefined];
  await cluster.makeLeader('b', 0);
  await cluster.run(1_000);
  assert.ok(uploadCount > 0, 'the upload has begun');
  await cluster.run(3_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 2, newest: 2 }]);
});
