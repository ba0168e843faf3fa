// What `node.metrics()` counts, and that its size does not depend on the number of partitions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KommanderNode, MetricPoint } from '../../../src/index.ts';
import { addDuration, newHistogram } from '../../../src/node/shared/telemetry/histogram.ts';
import { timedPerTick, timedStride } from '../../../src/node/shared/telemetry/probes.ts';
import { electionMs, text } from '../../support/node-cluster.ts';
import { ledCluster } from '../../support/session-cluster.ts';

const data = text('x');

function pointOf(node: KommanderNode, name: string, label = node.nodeId): MetricPoint | undefined {
  const metric = node.metrics().find((each) => each.name === `kommander.${name}`);
  assert.ok(metric, name);
  return metric.points.find(({ attributes }) => Object.values(attributes).includes(label));
}

const measure = (...place: Parameters<typeof pointOf>) => pointOf(...place)?.value;
const timedCount = (node: KommanderNode, name: string) =>
  pointOf(node, name)?.buckets?.at(-1)?.count;

test('a bucket includes its upper bound, and the last one takes the rest', () => {
  const histogram = newHistogram();
  for (const ms of [0, 0.1, 0.11, 10_000, 10_001]) addDuration(histogram, ms);
  assert.equal(histogram.counts.join(''), '21000000000000011');
});

test('a write is counted once, on the node that was called, whichever way it takes', async () => {
  await using cluster = await ledCluster();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(electionMs);
  const nodes = cluster.nodeIds.map((nodeId) => cluster.node(nodeId));
  const entry = { type: 'note', data };
  for (const node of nodes) {
    for (const options of [{}, { retry: true }, { idempotencyKey: node.nodeId }])
      await cluster.drive(node.route('key').replicate([entry, entry], options));
    await cluster.drive(node.replicate(1, 'note', data, { retry: true }));
    if (node.nodeId !== 'c') await cluster.drive(node.replicate(1, 'note', data));
  }
  await cluster.drive(cluster.node('a').checkpoint(1));
  assert.deepEqual(
    nodes.map((node) => measure(node, 'writes')),
    [5, 5, 4],
  );
  assert.deepEqual(
    nodes.map((node) => timedCount(node, 'write.duration')),
    [5, 5, 4],
  );
});

test('failures are counted by their code, and are not timed', async () => {
  await using cluster = await ledCluster();
  const node = cluster.node('b');
  assert.equal(measure(node, 'write.failures', 'NO_LEADER'), 0);
  await assert.rejects(node.replicate(1, '_own', data));
  await assert.rejects(node.route('key').replicate('_own', data));
  await assert.rejects(node.replicate(1, 'note', data, { signal: AbortSignal.abort() }));
  await assert.rejects(node.replicate(1, 'note', data, { forward: false }));
  await assert.rejects(node.replicate(1, 'note', data, { forward: false, retry: true }));
  await assert.rejects(node.route('key').replicate('note', data, { forward: false }));
  const codes = ['RESERVED_TYPE', 'ABORTED', 'NOT_LEADER'];
  assert.deepEqual(
    codes.map((code) => measure(node, 'write.failures', code)),
    [2, 1, 3],
  );
  assert.deepEqual([measure(node, 'writes'), timedCount(node, 'write.duration')], [6, 0]);
  await assert.rejects(node.read(1, { forward: false }));
  await cluster.drive(node.read(1));
  assert.equal(measure(node, 'read.failures', 'NOT_LEADER'), 1);
  assert.deepEqual([measure(node, 'reads'), timedCount(node, 'read.duration')], [2, 1]);
});

test('under load all writes are counted and a sample is timed, again at each tick', async () => {
  await using cluster = await ledCluster({}, { nodes: 1 });
  const node = cluster.node('a');
  cluster.seat('a').disk.latencyMs = 30;
  for (const round of [1, 2]) {
    const writes = Array.from({ length: 2 * timedStride }, () => node.replicate(1, 'note', data));
    assert.equal(measure(node, 'entries.pending'), writes.length);
    await cluster.drive(Promise.all(writes));
    assert.equal(measure(node, 'writes'), round * writes.length);
    assert.equal(timedCount(node, 'write.duration'), round * (timedPerTick + 2));
  }
  const first = pointOf(node, 'write.duration')?.buckets?.find(({ count }) => count > 0);
  assert.equal(first?.bound, 0.05);
  assert.ok(Number(measure(node, 'log.sync.duration')) >= 0.06);
});

test('gauges show who leads, who is cut off, and by how much it lags', async () => {
  await using cluster = await ledCluster();
  await cluster.makeLeader('a', 0);
  await cluster.converge();
  const [a, c] = [cluster.node('a'), cluster.node('c')];
  cluster.isolate(['c'], 'cut');
  for (let count = 0; count < 7; count++) await cluster.drive(a.replicate(1, 'note', data));
  await cluster.run(5 * electionMs);
  const ofPeers = (name: string) => ['b', 'c'].map((peer) => measure(a, name, peer));
  assert.deepEqual(ofPeers('peer.lag_entries'), [0, 7]);
  assert.deepEqual(ofPeers('peer.connected'), [1, 0]);
  assert.deepEqual([measure(a, 'replicas', 'leader'), measure(a, 'elections.won')], [2, 2]);
  assert.equal(measure(c, 'replicas', 'leaderless'), 2);
  assert.equal(measure(a, 'findings', 'c'), 1);
});

test('the number of series does not grow with the partitions, even if all are in trouble (slow)', async () => {
  const seriesCount = async (partitions: number): Promise<number> => {
    await using cluster = await ledCluster({}, { nodes: 2, partitions });
    await cluster.run(5 * electionMs);
    await cluster.crash('b');
    await cluster.run(10 * electionMs);
    const node = cluster.node('a');
    assert.equal(measure(node, 'replicas', 'leaderless'), partitions + 1);
    return node.metrics().flatMap(({ points }) => points).length;
  };
  assert.equal(await seriesCount(50), await seriesCount(1));
});
