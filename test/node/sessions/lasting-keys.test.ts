// Without the option `sessionMs`, an idempotency key that a caller has chosen is remembered for a
// day, while there is room. The library's own sessions end after some minutes.
// Slow: days in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { clientKeyPrefix, serverKeyPrefix } from '../../../src/base/client-keys.ts';
import { countSession } from '../../../src/node/replica/state/sessions.ts';
import { counters } from '../../support/counter-cluster.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const minuteMs = 60_000;
const hourMs = 60 * minuteMs;
const slowTicks = { tickMs: 2_000, electionTicks: 4, proposalTimeoutMs: minuteMs };

async function opened(settings: object = {}, options: object = {}): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes: 1, ...options, settings: { ...slowTicks, ...settings } });
  await cluster.openAll();
  return cluster;
}

async function isRepeated(cluster: NodeCluster, idempotencyKey: string, partitionId = 1) {
  const written = cluster.node('a').replicate(partitionId, 'put', 'key', { idempotencyKey });
  return (await cluster.drive(written)).repeated;
}

const writeKeys = (cluster: NodeCluster, prefix: string, count: number, partitionId = 1) =>
  Promise.all(
    Array.from({ length: count }, (_, at) =>
      cluster.node('a').replicate(partitionId, 'put', 'key', { idempotencyKey: `${prefix}${at}` }),
    ),
  );

const tableOf = (cluster: NodeCluster, partitionId = 1) =>
  cluster.seat('a').layers?.replicas.partitions.get(partitionId)?.sessionTable;

const statusOf = (cluster: NodeCluster, nodeId = 'a') =>
  cluster.node(nodeId).status({ fromPartition: 1, limit: 1 }).partitions[0];

for (const isDeployed of [false, true])
  test(`each key stays for 24 to 29 hours${isDeployed ? ', with a restart every hour' : ''}`, async () => {
    await using cluster = await opened({ checkpointEntries: 20 });
    for (let hour = 0; hour < 40; hour++) {
      assert.equal(await isRepeated(cluster, `hour ${hour}`), false);
      await cluster.run(hourMs - minuteMs);
      if (isDeployed) await cluster.close('a').then(() => cluster.openAll());
      if (hour >= 23) assert.equal(await isRepeated(cluster, `hour ${hour - 23}`), true, `${hour}`);
      assert.ok((statusOf(cluster)?.oldestKeyAgeMs ?? 0) < 29 * hourMs);
    }
    assert.equal(await isRepeated(cluster, 'hour 10'), false);
  });

test('a key survives its leader, a split and a merge, and every replica shows its age', async () => {
  await using cluster = await opened({}, { nodes: 3, machine: counters });
  assert.equal(statusOf(cluster)?.oldestKeyAgeMs, undefined);
  await cluster.makeLeader('b');
  await isRepeated(cluster, 'payment');
  await cluster.run(hourMs);
  await isRepeated(cluster, 'later');
  await cluster.restart('b');
  await cluster.drive(cluster.node('a').splitPartition(1, { timeoutMs: hourMs }), hourMs);
  await cluster.run(hourMs);
  await cluster.drive(cluster.node('a').mergePartitions(1, 2, { timeoutMs: hourMs }), hourMs);
  await cluster.run(hourMs);
  assert.equal(await isRepeated(cluster, 'payment'), true);
  for (const nodeId of cluster.nodeIds)
    assert.equal(Math.round((statusOf(cluster, nodeId)?.oldestKeyAgeMs ?? 0) / hourMs), 3);
});

test("the library's own sessions end after some minutes, also behind a key that stays", async () => {
  await using cluster = await opened({ sessionsMax: 100 });
  await isRepeated(cluster, 'payment');
  for (let round = 0; round < 3; round++) {
    for (const prefix of [clientKeyPrefix, serverKeyPrefix])
      await cluster.drive(writeKeys(cluster, `${prefix}${round} `, 30));
    await cluster.drive(cluster.node('a').replicate(1, 'put', 'key', { retry: true }));
    await cluster.run(5 * minuteMs);
    assert.equal(tableOf(cluster)?.writes.size, 62);
    await cluster.run(3 * minuteMs);
    assert.equal(tableOf(cluster)?.writes.size, 1);
  }
  assert.equal(await isRepeated(cluster, 'payment'), true);

  const lastIndex = statusOf(cluster)?.lastIndex;
  await cluster.run(hourMs);
  assert.equal(statusOf(cluster)?.lastIndex, lastIndex, 'the key alone causes no entries');
});

test('an explicit sessionMs ends every key, also if it has the default value', async () => {
  await using cluster = await opened({ sessionMs: 300_000 });
  await isRepeated(cluster, 'payment');
  await cluster.run(8 * minuteMs);
  assert.equal(await isRepeated(cluster, 'payment'), false);
});

test('beyond a tenth of sessionsMax, the oldest keys go, and none that is younger than sessionMs', async () => {
  await using cluster = await opened({ sessionsMax: 160 });
  for (let count = 0; count < 40; count++) {
    await isRepeated(cluster, `slow ${count}`);
    await cluster.run(10 * minuteMs);
    assert.ok((tableOf(cluster)?.writes.size ?? 0) <= 16);
    assert.equal(await isRepeated(cluster, `slow ${Math.max(0, count - 13)}`), true);
  }
  for (let round = 0; round < 4; round++) {
    await cluster.drive(writeKeys(cluster, `burst ${round} `, 40));
    await cluster.run(minuteMs);
  }
  assert.equal(await isRepeated(cluster, 'burst 0 0'), true);
  await cluster.run(10 * minuteMs);
  assert.equal(tableOf(cluster)?.writes.size, 14);
});

test("the partitions of a node share a part of its heap, and a busy one does not take a quiet one's", async () => {
  const heapLimitBytes = 32 * 512 * 100;
  const reading = { heapBytes: 0, heapLimitBytes, residentBytes: 0, residentLimitBytes: 2 ** 32 };
  const settings = { memoryGauge: { read: () => reading }, memoryGuard: false };
  await using cluster = await opened(settings, { partitions: 3 });
  for (const [id, count] of [20, 200, 200].entries())
    await cluster.drive(writeKeys(cluster, 'key', count, id + 1));
  await cluster.run(hourMs);
  const [quiet, ...busy] = [1, 2, 3].map((id) => tableOf(cluster, id)?.writes.size);
  assert.deepEqual([quiet, busy], [20, [35, 35]]);
});

test('a leader forgets no key of the entries that it has yet to apply', async () => {
  const stall = Promise.withResolvers<void>();
  const apply = async (entries: readonly { type: string }[]) => {
    if (entries.some(({ type }) => type === 'slow')) await stall.promise;
    return entries.map(() => 0);
  };
  await using cluster = await opened({}, { machine: () => ({ apply }) });
  const node = cluster.node('a');
  await cluster.drive(node.replicate(1, 'put', 'key', { retry: true }));
  const writes = [node.replicate(1, 'slow', '')];
  await cluster.run(1_000);
  writes.push(node.replicate(1, 'put', 'key', { idempotencyKey: 'payment' }));
  await cluster.run(1_000);
  // As a new leader, which has not appended that key itself, and knows the ages from its peers.
  const table = must(tableOf(cluster), 'the first write has made it');
  table.newSessions.delete('kpayment');
  countSession(table, 'kpayment', -1);
  const index = statusOf(cluster)?.lastIndex ?? 0;
  const nowMs = cluster.time.monotonicMs();
  const marks = [hourMs, 2 * minuteMs].map((ageMs) => ({ index, stamp: 0, atMs: nowMs - ageMs }));
  cluster.seat('a').layers?.replicas.sessionWork.marks.set(1, marks);
  await cluster.run(10_000);
  stall.resolve();
  await cluster.drive(Promise.all(writes));
  assert.equal(await isRepeated(cluster, 'payment'), true);
});

for (const oldCount of [100, 1_000])
  test(`${oldCount} keys that have outstayed sessionMs take no room from a burst`, async () => {
    await using cluster = await opened({ sessionsMax: 1_000 });
    await cluster.drive(writeKeys(cluster, 'old', oldCount));
    await cluster.run(8 * minuteMs);
    await cluster.drive(writeKeys(cluster, 'burst', 1_000));
    await assert.rejects(isRepeated(cluster, 'beyond'), { code: 'TOO_MANY_SESSIONS' });
    await cluster.run(minuteMs / 2);
    assert.equal(tableOf(cluster)?.writes.size, 1_000);
    await assert.rejects(isRepeated(cluster, 'beyond'), { code: 'TOO_MANY_SESSIONS' });
    assert.equal(await isRepeated(cluster, 'burst0'), true);
  });

test('a table stays within twice sessionsMax, also if its old keys are used again', async () => {
  await using cluster = await opened({ sessionsMax: 10 });
  const keys: string[] = [];
  const write = async (sequence: number, idempotencyKey: string): Promise<void> => {
    await cluster.node('a').replicate(1, 'put', 'key', { idempotencyKey, sequence });
    if (!keys.includes(idempotencyKey)) keys.push(idempotencyKey);
  };
  for (let second = 1; second <= 25 * 60; second++) {
    const [first] = await cluster.drive(Promise.allSettled([write(second, `first ${second}`)]));
    // The old keys have just outstayed `sessionMs`, and are renewed before they are forgotten.
    const added = Array.from({ length: 9 }, (_, at) => `key ${second} ${at}`);
    if (first.status === 'fulfilled')
      await cluster.drive(
        Promise.allSettled([...added, ...keys].map((key) => write(second + 1, key))),
      );
    assert.ok((tableOf(cluster)?.writes.size ?? 0) <= 20, `after ${second} seconds`);
    await cluster.run(1_000);
  }
  assert.ok(keys.length >= 20);
});
