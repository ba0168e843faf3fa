// Partitions that are split and merged while the cluster runs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { counterCluster } from '../support/counter-cluster.ts';

test('splits and merges under load lose no write, repeat none and fail none', async () => {
  await using cluster = await counterCluster();
  const end = cluster.beginCounting(['a', 'b', 'c']);
  await cluster.run(300);
  for (const [nodeId, id] of [
    ['a', 1],
    ['b', 1],
    ['c', 2],
  ] as const)
    await cluster.drive(cluster.node(nodeId).splitPartition(id));
  assert.deepEqual(cluster.node('c').partitionIds(), [0, 1, 2, 3, 4]);
  await cluster.drive(cluster.node('a').mergePartitions(2, 3));
  await cluster.drive(cluster.node('b').mergePartitions(2, 1));
  assert.deepEqual(await end(), []);
  assert.deepEqual(cluster.node('b').partitionIds(), [0, 2, 4]);
  await cluster.check();
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await cluster.countAll('a');
  await cluster.check();
});

for (const isCompacted of [false, true]) {
  test(`a node that was down during splits and merges catches up${isCompacted ? ' past compacted logs' : ''}`, async () => {
    await using cluster = await counterCluster({
      settings: { trailingEntries: isCompacted ? 0 : 1_000 },
    });
    const node = cluster.node('a');
    await cluster.drive(node.splitPartition(1));
    await cluster.countAll('a');
    await cluster.crash('c');
    await cluster.run(500);
    await cluster.drive(node.splitPartition(1));
    await cluster.countAll('a');
    await cluster.drive(node.mergePartitions(3, 2));
    await cluster.countAll('b');
    for (const id of node.partitionIds()) await cluster.drive(node.checkpoint(id));
    await cluster.open('c');
    await cluster.check();
  });
}

test('a merge first moves its source to the nodes of its target, and the others free their data', async () => {
  await using cluster = await counterCluster({ nodes: 4, partitions: 2 });
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(2));
  await cluster.countAll('a');
  await cluster.drive(node.setMembers({ a: 'none' }, { partitions: [1] }));
  await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [2] }));
  await cluster.countAll('a');
  await cluster.check();
  const { voters, steps } = await cluster.drive(node.mergePartitions(1, 2));
  assert.deepEqual(
    [voters, steps.at(-1)?.voters],
    [
      ['b', 'c', 'd'],
      ['b', 'c', 'd'],
    ],
  );
  await cluster.countAll('a');
  await cluster.check();
  assert.equal(cluster.machine('a', 2).counts.size, 0);
});

test('a node that joins gets the partitions of past splits and merges', async () => {
  await using cluster = await counterCluster({ nodes: 4, firstMembers: 3, partitions: 2 });
  await cluster.countAll('a');
  await cluster.drive(cluster.node('a').splitPartition(2));
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.drive(cluster.node('a').createPartition());
  const node = await cluster.open('d', { join: [cluster.seat('a').endpoint] });
  await cluster.until(() => node.status().roster.at(-1)?.phase === 'member', 'd has joined');
  assert.deepEqual(node.status().roster.at(-1)?.voterOf, [0, 1, 3, 4]);
  await cluster.countAll('d');
  await cluster.check();
});
