// What a node does not know, it does not show as an exact figure, and it understates no lag.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

/** The lag of c in partition 1, as the overview and the metrics of its leader tell it. */
async function lagsOf(cluster: NodeCluster, leader = 'b'): Promise<unknown[]> {
  const node = cluster.node(leader);
  const { partitions } = await cluster.drive(node.overview());
  const points = node.metrics().find(({ name }) => name.endsWith('peer.lag_entries'))?.points;
  const point = points?.find(({ attributes }) => attributes.peer === 'c');
  const { laggingNode, lagEntries, isLagUnknown } = partitions[1] ?? {};
  return [laggingNode, lagEntries, point?.value, ...(isLagUnknown ? ['unknown'] : [])];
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

function commitIndexOf(cluster: NodeCluster, nodeId: string): unknown {
  return cluster.node(nodeId).status().partitions[1]?.commitIndex;
}

test('a new leader tells the lag of a silent replica from what it knew, or else an upper bound', async () => {
  await using cluster = await withoutC();
  await cluster.makeLeader('a');
  await cluster.run(electionMs);
  const all = commitIndexOf(cluster, 'a');
  assert.deepEqual(await lagsOf(cluster, 'a'), ['c', all, all, 'unknown']);
  await cluster.makeLeader('b');
  await cluster.run(electionMs);
  assert.deepEqual(await lagsOf(cluster), ['c', 3, 3]);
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
  const all = commitIndexOf(cluster, 'b');
  assert.deepEqual(await lagsOf(cluster), ['c', all, all, 'unknown']);
  assert.deepEqual((await cluster.drive(emptied.overview())).partitions, []);
  assert.deepEqual(emptied.status().roster[0]?.voterOf, []);
});

test('a leader that has gone lacks what was committed after it', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('c');
  for (let count = 0; count < 5; count++)
    await cluster.drive(cluster.node('c').replicate(1, 'put', text('known')));
  await cluster.converge();
  await cluster.crash('c');
  await cluster.makeLeader('b');
  await cluster.run(electionMs);
  const [laggingNode, lagEntries, , unknown] = await lagsOf(cluster);
  assert.deepEqual([laggingNode, unknown], ['c', undefined]);
  assert.ok(lagEntries === 1 || lagEntries === 2, 'each new leader has added an entry');

  await cluster.crash('a');
  await cluster.run(5 * electionMs);
  assert.deepEqual(await lagsOf(cluster), [
    undefined,
    commitIndexOf(cluster, 'b'),
    undefined,
    'unknown',
  ]);
});
