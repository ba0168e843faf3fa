// An idempotency key is remembered for `sessionMs`, and is then forgotten, however often the
// nodes restart or are replaced, and whatever their wall clocks say. A day has two seconds here.
// Slow: months of deployments.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../src/base/random.ts';
import { counters } from '../../support/counter-cluster.ts';
import { codeOf, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { standbyCluster } from '../../support/standby-cluster.ts';

const dayMs = 2_000;
const sessionMs = 7 * dayMs;
const settings = { sessionMs, tickMs: 20, electionTicks: 5, checkpointEntries: 20 };

const runningIds = ({ seats }: NodeCluster) =>
  [...seats.values()].filter(({ node }) => node !== undefined).map(({ nodeId }) => nodeId);

async function isRepeated(cluster: NodeCluster, idempotencyKey: string, partitionId = 1) {
  const node = cluster.node(runningIds(cluster)[0] ?? '');
  const written = node.replicate(partitionId, 'put', 'key', { idempotencyKey });
  return (await cluster.drive(written)).repeated;
}

/** Writes a key and deploys once a day. */
async function live(cluster: NodeCluster, dayCount: number, deploy: () => Promise<void>) {
  const random = seededRandom(dayCount);
  const keys = new Map<string, number>();
  let forgottenCount = 0;
  for (let day = 0; day < dayCount; day++) {
    keys.set(`day-${day}`, cluster.time.monotonicMs());
    assert.equal(await isRepeated(cluster, `day-${day}`), false);
    await cluster.run(dayMs);
    if (random.below(8) === 0) cluster.time.jumpWall((random.below(200) - 100) * sessionMs);
    await deploy();
    for (const [key, writtenMs] of keys) {
      const age = (cluster.time.monotonicMs() - writtenMs) / sessionMs;
      if (age < 0.8 || (age >= 1 && age < 1.75)) continue;
      assert.equal(await isRepeated(cluster, key), age < 1, `${key} at ${age} of sessionMs`);
      if (age > 1) forgottenCount += Number(keys.delete(key));
    }
  }
  assert.ok(forgottenCount >= dayCount - 14);
}

for (const [nodes, end, isRolling] of [
  [1, 'close', false],
  [1, 'crash', false],
  [3, 'close', false],
  [3, 'crash', true],
] as const) {
  test(`keys expire in time if ${nodes} nodes ${end} ${isRolling ? 'in turn' : 'at once'} every day`, async () => {
    await using cluster = nodeCluster({ nodes, settings });
    await cluster.openAll();
    await live(cluster, 60, async () => {
      // The test's disk loses all that came after the last sync.
      await cluster.drive(cluster.node('a').replicate(1, 'put', 'sync'));
      for (const nodeId of cluster.nodeIds) {
        await cluster[end](nodeId);
        if (isRolling) await cluster.drive((await cluster.open(nodeId)).waitForReady());
      }
      if (!isRolling) await cluster.openAll();
    });
  });
}

test('keys expire in time if a machine is replaced every day', async () => {
  await using cluster = await standbyCluster({
    nodes: 33,
    partitions: 1,
    settings: { ...settings, voters: 3, removeAfterMs: 1_000, trailingEntries: 0 },
  });
  const spares = cluster.nodeIds.slice(3);
  await live(cluster, spares.length, async () => {
    const [oldest = '', other = ''] = runningIds(cluster);
    const next = spares.shift() ?? '';
    await cluster.open(next, { join: [cluster.seat(other).endpoint] });
    await cluster.ready(next);
    await cluster.close(oldest);
  });
});

test('the target of a split does not take the ages of later entries of its source', async () => {
  await using cluster = nodeCluster({ settings: { sessionMs: dayMs }, machine: counters });
  await cluster.openAll();
  await isRepeated(cluster, 'first');
  // As a replica that lags, and has learned this from its peers.
  for (const { layers } of cluster.seats.values()) {
    const atMs = cluster.time.monotonicMs() - dayMs;
    layers?.replicas.sessionWork.marks.set(1, [{ index: 1_000, stamp: 0, atMs }]);
  }
  await cluster.drive(cluster.node('a').splitPartition(1));
  await isRepeated(cluster, 'second', 2);
  await cluster.run(0.9 * dayMs);
  assert.equal(await isRepeated(cluster, 'second', 2), true);
  assert.equal(await isRepeated(cluster, 'first', 2), false);
});

test('a log that has lost its end does not give the ages of lost entries to new ones', async () => {
  await using cluster = nodeCluster({ nodes: 1, settings: { sessionMs: dayMs } });
  await cluster.openAll();
  await isRepeated(cluster, 'first');
  const atMs = cluster.time.monotonicMs() - dayMs;
  cluster.seat('a').layers?.replicas.sessionWork.marks.set(1, [{ index: 1_000, stamp: 0, atMs }]);
  await cluster.close('a');
  await cluster.openAll();
  await isRepeated(cluster, 'second');
  await cluster.run(0.9 * dayMs);
  assert.equal(await isRepeated(cluster, 'second'), true);
});

test('explain warns before the table is full, and the advice of the error makes room', async () => {
  await using cluster = nodeCluster({ settings: { sessionMs, sessionsMax: 10 } });
  await cluster.openAll();
  const warningCount = async () =>
    (await cluster.drive(cluster.node('b').explain())).findings.filter(
      ({ cause }) => cause === 'sessions-filling',
    ).length;
  for (let count = 1; count <= 10; count++) {
    await isRepeated(cluster, `key-${count}`);
    assert.equal(await warningCount(), Number(count >= 9));
  }
  await assert.rejects(isRepeated(cluster, 'more'), /lower sessionMs/);
  await cluster.run(2 * dayMs);
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId, { sessionMs: dayMs });
  await cluster.run(dayMs / 2);
  assert.equal(await isRepeated(cluster, 'more').catch(codeOf), false);
  assert.equal(await warningCount(), 0);
});
