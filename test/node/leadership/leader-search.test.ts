// How a node without a replica finds a partition's leader, also while a node is silent.
// Slow: clusters of eight nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { balanced } from '../../support/balanced-cluster.ts';
import {
  electionMs,
  type NodeCluster,
  nodeCluster,
  testSettings,
} from '../../support/node-cluster.ts';
import { seedsOf } from '../../support/test-size.ts';
import { keys, v1 } from '../../support/versioned-machines.ts';

async function placedCluster(seed = 1, replicationFactor = 3): Promise<NodeCluster> {
  const settings = { replicationFactor, machines: { counts: v1 } };
  const cluster = nodeCluster({ nodes: 8, partitions: 4, machine: undefined, seed, settings });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').service(v1).count({ key: '' }));
  await balanced(cluster);
  await cluster.drive(cluster.node('a').setBalance({ paused: true }));
  return cluster;
}

function nodesOf(cluster: NodeCluster, key: string) {
  const partitionId = cluster.node('a').partitionOf(key, v1);
  const holds = (nodeId: string): boolean =>
    cluster.node(nodeId).status({ fromPartition: partitionId }).partitions[0]?.hasReplica === true;
  const leader = cluster.nodeIds.find((nodeId) => cluster.node(nodeId).isLeader(partitionId));
  return {
    leader: must(leader, 'the partition has a leader'),
    followers: cluster.nodeIds.filter((nodeId) => holds(nodeId) && nodeId !== leader),
    outsiders: cluster.nodeIds.filter((nodeId) => !holds(nodeId)),
  };
}

for (const seed of seedsOf(2, 40)) {
  test(`while a node is silent, a call waits no longer without a replica than with one (seed ${seed})`, async () => {
    await using cluster = await placedCluster(seed);
    // Half of the nodes know the leaders.
    for (const nodeId of 'abcd')
      for (const key of keys) await cluster.drive(cluster.node(nodeId).service(v1).count({ key }));
    const silent = nodesOf(cluster, 'key 0').leader;
    cluster.network.setNode(silent, 'drop');
    const endMs = async (nodeIds: readonly string[], key: string): Promise<number> => {
      const services = nodeIds
        .filter((id) => id !== silent)
        .map((id) => cluster.node(id).service(v1));
      await Promise.all(services.flatMap((each) => [each.add({ key }), each.count({ key })]));
      return cluster.time.monotonicMs();
    };
    const compare = async (key: string): Promise<void> => {
      const { leader, followers, outsiders } = nodesOf(cluster, key);
      const [near, far] = await Promise.all([
        endMs([leader, ...followers], key),
        endMs(outsiders, key),
      ]);
      assert.ok(far <= near + testSettings.tickMs, `${key} waits ${far - near} ms longer`);
      const reader = must(
        outsiders.find((id) => id !== silent),
        'a node runs',
      );
      assert.equal(await cluster.node(reader).service(v1).count({ key }), 7);
    };
    await cluster.drive(Promise.all(keys.map(compare)));
  });
}

test('a call waits for a silent leader that nobody replaces, and is sent once', async () => {
  await using cluster = await placedCluster(1, 1);
  const {
    leader,
    outsiders: [outsider = ''],
  } = nodesOf(cluster, 'key');
  const service = cluster.node(outsider).service(v1);
  await cluster.drive(service.add({ key: 'key' }));
  let queryCount = 0;
  cluster.network.dropWhen(({ frame }) => {
    queryCount += frame.items.filter(
      (item) => item.kind === 'call' && item.topic.endsWith('query'),
    ).length;
    return false;
  });
  cluster.seat(leader).clock?.pause();
  const count = service.count({ key: 'key' });
  await cluster.run(3 * electionMs);
  cluster.seat(leader).clock?.resume();
  assert.deepEqual([await cluster.drive(count), queryCount], [1, 1]);
});

test('leaders are found although no node answers the survey', async () => {
  await using cluster = await placedCluster();
  for (const { layers } of cluster.seats.values()) layers?.peers.topicHandlers.delete('holdings');
  for (const nodeId of cluster.nodeIds)
    for (const key of keys) await cluster.drive(cluster.node(nodeId).service(v1).add({ key }), 1);
});

test('an error asks for a majority only if one is missing', async () => {
  await using cluster = await placedCluster();
  await cluster.makeLeader('b', 0);
  await cluster.crash('h');
  cluster.network.dropWhen(({ from, lane }) => from === 'a' && lane === 'bulk');
  const node = cluster.node('a');
  const limits = { timeoutMs: 3 * electionMs };
  const messages = async (): Promise<string[]> => [
    (await cluster.driveFailure(node.setMembers({ c: 'learner' }, { ...limits, partitions: [0] })))
      .message,
    (await cluster.driveFailure(node.setBalance({ paused: false }, limits))).message,
  ];
  for (const message of await messages()) assert.doesNotMatch(message, /majority/);
  for (const nodeId of 'efg') await cluster.crash(nodeId);
  for (const message of await messages())
    assert.match(message, /e, f, g, h cannot be reached, and a majority/);
});
