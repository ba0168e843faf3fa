// The balancer in clusters of real nodes: when it works, what it moves, and what it does about nodes in trouble.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { balanced, explained, placesOf, stepsOf } from '../support/balanced-cluster.ts';
import { joinAll } from '../support/changing-cluster.ts';
import { counterCluster } from '../support/counter-cluster.ts';
import { electionMs } from '../support/node-cluster.ts';

test('a cluster that asks for nothing commits nothing and moves nothing, until it is resumed', async () => {
  await using cluster = await counterCluster({
    partitions: 3,
    settings: { zone: 'one', balance: false },
  });
  for (const id of [1, 2, 3]) await cluster.makeLeader('a', id);
  await cluster.drive(cluster.node('b').setBalance({}));
  await cluster.run(5 * electionMs);
  const { state, next, nodes } = await explained(cluster, 'b');
  assert.deepEqual([state, nodes.map((node) => node.leaders)], ['off', [3, 0, 0]]);
  assert.equal(next[0]?.reason, 'a leads 3 partitions, b leads 0');
  assert.equal(cluster.node('a').partitionMap().version, 0);
  await cluster.drive(cluster.node('b').setBalance({ paused: false }));
  assert.deepEqual((await balanced(cluster)).recent, next);
  assert.deepEqual(stepsOf(cluster), next);
});

test('new nodes get their share of replicas and leaders, and no write fails meanwhile', async () => {
  await using cluster = await counterCluster({
    nodes: 5,
    firstMembers: 3,
    partitions: 5,
    settings: { replicationFactor: 3, balance: false },
  });
  await cluster.run(3 * electionMs);
  await joinAll(cluster, 'de');
  await cluster.run(3 * electionMs);
  assert.equal((await explained(cluster)).state, 'paused');
  assert.deepEqual(placesOf(cluster), Array(5).fill('abc/'));
  const end = cluster.beginCounting(['a', 'b', 'e']);
  await cluster.drive(cluster.node('e').setBalance({ paused: false }));
  const { nodes } = await balanced(cluster);
  assert.deepEqual(await end(), []);
  assert.ok(
    nodes.every(({ replicas, leaders }) => replicas >= 2 && leaders <= 2),
    JSON.stringify(nodes),
  );
  await balanced(cluster);
  for (const place of placesOf(cluster)) assert.match(place, /^...\/$/);
  await cluster.check();
});
