// The versions of a service that a restore names are those of the stored state and log.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { restoreBackup } from '../../src/offline/backup/restore.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { type MemoryStore, memoryStore } from '../support/memory-store.ts';
import { nodeDisk } from '../support/node-disk.ts';
import { countedCluster, deploy, v2 } from '../support/versioned-machines.ts';

async function versionsIn(from: MemoryStore) {
  const wal = nodeDisk().attach(systemClock);
  return (await restoreBackup({ from, wal, nodeId: 'a', members: ['a'] })).versions;
}

test('a switch between a cut and its snapshot leaves a state of the new version', async () => {
  const reachable = Promise.withResolvers<void>();
  const to = memoryStore(() => reachable.promise);
  await using cluster = await countedCluster({ nodes: 1 });
  await deploy(cluster, v2, { backup: { to } });
  await cluster.drive(cluster.node('a').service(v2).reset({ key: 'k' }));
  reachable.resolve();
  await cluster.run(3_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 2, newest: 2 }]);
});

test('a switch after the snapshot needs both versions', async () => {
  const to = memoryStore();
  await using cluster = await countedCluster({ nodes: 1, settings: { backup: { to } } });
  await cluster.run(2_000);
  await deploy(cluster, v2);
  await cluster.run(3_000);
  assert.deepEqual(await versionsIn(to), [{ machine: 'stateMachine', oldest: 1, newest: 2 }]);
});
