// What a node does not know, it does not show as a figure.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { electionMs, type NodeCluster, nodeCluster, text } from '../support/node-cluster.ts';

/** The lag of c in partition 1, as the overview and the metrics of b tell it. */
async function lagsOf(cluster: NodeCluster): Promise<unknown[]> {
  const node = cluster.node('b');
  const { partitions } = await cluster.drive(node.overview());
  const points = node.metrics().find(({ name }) => name.endsWith('peer.lag_entries'))?.points;
  const point = points?.find(({ attributes }) => attributes.peer === 'c');
  return [partitions[1]?.laggingNode, partitions[1]?.lagEntries, point?.value];
}

/** Node c has gone while b led, and has missed one entry. */
async function withoutC(): Promise<NodeCluster> {
  const cluster = nodeCluster();
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('b', id);
  await cluster.converge();
  await cluster.run(electionMs);
  await cluster.crash('c');
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('missed')));
  assert.deepEqual(await lagsOf(cluster), ['c', 1, 1]);
  return cluster;
}

test('a new leader tells no lag for a replica that has never answered it', async () => {
  await using cluster = await withoutC();
  for (const nodeId of 'ab') await cluster.makeLeader(nodeId);
  assert.deepEqual(await lagsOf(cluster), ['c', Number.NaN, undefined]);
  await cluster.open('c');
  await cluster.run(2 * electionMs);
  assert.deepEqual(await lagsOf(cluster), [undefined, 0, 0]);
});

test('an emptied node has no known lag, and tells neither partitions nor roles', async () => {
  await using cluster = await withoutC();
  await cluster.seat('c').disk.wipe();
  const emptied = await cluster.open('c');
  await cluster.until(() => emptied.status().state === 'refused', 'c is refused');
  await cluster.run(electionMs);
  assert.deepEqual(await lagsOf(cluster), ['c', Number.NaN, undefined]);
  assert.deepEqual((await cluster.drive(emptied.overview())).partitions, []);
  assert.deepEqual(emptied.status().roster[0]?.voterOf, []);
});
