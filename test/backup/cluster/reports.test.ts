// `status`, `explain` and `backup check` agree about a deleted record, and a store that hangs.
// Slow: minutes pass in these tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordName, recordsPrefix, sequenceIn } from '../../../src/backup/format.ts';
import { silenceMsMax } from '../../../src/backup/objects.ts';
import { must } from '../../../src/base/assert.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { backupLines } from '../../../src/cli/text/backup.ts';
import { checkBackup } from '../../../src/offline/backup/restorable-times.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { opened, write } from '../../support/backups.ts';
import { backupOf, findingAt, settingsFor } from '../../support/continuous-backups.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import type { NodeCluster } from '../../support/node-cluster.ts';

async function writeSlowly(cluster: NodeCluster, names: string): Promise<void> {
  for (const name of names) {
    await write(cluster, name);
    await cluster.run(2_100);
  }
}

function recordsIn({ objects }: MemoryStore): string[] {
  return [...objects.keys()].filter((name) => name.startsWith(recordsPrefix)).sort();
}

/** Every node names the problem of `backup check`, or none if that finds none. */
async function assertOneStory(cluster: NodeCluster, store: MemoryStore): Promise<boolean> {
  const { problems } = await checkBackup({ from: store });
  for (const nodeId of cluster.nodeIds) {
    const { findings } = await cluster.drive(cluster.node(nodeId).explain());
    const finding = findings.find(({ cause }) => cause === 'backup-damaged');
    const status = backupOf(cluster, nodeId);
    assert.equal(status?.loss, problems[0], nodeId);
    assert.deepEqual(finding?.evidence ?? [], problems, nodeId);
    assert.equal(backupLines(status).join().includes('is damaged'), problems.length > 0, nodeId);
  }
  return problems.length > 0;
}

for (const isListedWhole of [true, false])
  test(`all tell of a deleted record until it is back, with${isListedWhole ? '' : 'out'} a whole listing`, async () => {
    const random = seededRandom(isListedWhole ? 1 : 2);
    const store = memoryStore((call, _moment, name) => {
      if (!isListedWhole && call === 'list' && name === '') throw new Error('it may not be read');
    });
    await using cluster = await opened({ settings: settingsFor(store) });
    await writeSlowly(cluster, 'abcde');
    const name = recordsIn(store)[1 + random.below(3)] ?? '';
    const bytes = must(store.objects.get(name), 'it is listed');
    assert.equal(await assertOneStory(cluster, store), false);
    store.objects.delete(name);
    await cluster.run(30_000);
    assert.equal(await assertOneStory(cluster, store), true);
    // The new shipper finds the loss too, although the newest recovery point no longer needs it.
    await cluster.makeLeader(cluster.node('a').isLeader(0) ? 'b' : 'a', 0);
    await cluster.run(30_000);
    assert.equal(await assertOneStory(cluster, store), true);
    store.objects.set(name, bytes);
    await cluster.run(330_000);
    assert.equal(await assertOneStory(cluster, store), false);
  });

test('the nodes name a deleted newest record, of which a check cannot know', async () => {
  const store = memoryStore();
  await using cluster = await opened({ settings: settingsFor(store) });
  await writeSlowly(cluster, 'abc');
  const newest = recordName(sequenceIn(recordsIn(store)[0] ?? '') ?? 0);
  store.objects.delete(newest);
  await cluster.run(30_000);
  assert.match(await findingAt(cluster), new RegExp(`deleted, put them back up to ${newest}`));
  assert.doesNotMatch(backupLines(backupOf(cluster)).join(), /no recovery point yet/);
});

test('all say in the same words that a store hangs', async (t) => {
  let isHanging = false;
  const store = memoryStore(() => (isHanging ? new Promise(() => {}) : undefined));
  await using cluster = await opened({ settings: settingsFor(store) });
  await writeSlowly(cluster, 'a');
  isHanging = true;
  await cluster.run(32_000);
  const setTimer = systemClock.setTimer.bind(systemClock);
  const waitsMs: number[] = [];
  t.mock.method(systemClock, 'setTimer', (delayMs: number, run: () => void) => {
    waitsMs.push(delayMs);
    return setTimer(0, run);
  });
  const error = await checkBackup({ from: store }).catch((thrown: unknown) => thrown);
  t.mock.restoreAll();
  assert.deepEqual(waitsMs, [silenceMsMax]);
  assert.ok(error instanceof Error);
  for (const nodeId of cluster.nodeIds) {
    assert.equal(backupOf(cluster, nodeId)?.failure, error.message, nodeId);
    assert.ok((await findingAt(cluster, nodeId)).includes(error.message), nodeId);
  }
});
