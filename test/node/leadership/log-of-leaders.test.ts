// How changes of leaders are logged: in few lines, which still tell who leads each partition.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

/** Node a leads all partitions, and the log of node b is empty. */
async function ledCluster(partitions: number): Promise<NodeCluster> {
  const cluster = nodeCluster({ partitions });
  await cluster.openAll();
  for (let id = 0; id <= partitions; id++) await cluster.makeLeader('a', id);
  await cluster.run(2 * electionMs);
  cluster.seat('b').observed.length = 0;
  return cluster;
}

function linesOf(cluster: NodeCluster, nodeId = 'b'): ObservedEvent[] {
  return cluster
    .seat(nodeId)
    .observed.filter(
      ({ level, name, fields }) =>
        level === 'info' && (name === 'leader-changed' || fields.eventName === 'leader-changed'),
    );
}

/** The leader of each partition, as a reader of these lines knows it in the end. */
function leadersIn(lines: readonly ObservedEvent[]): Record<number, unknown> {
  const known: Record<number, unknown> = {};
  for (const { name, fields } of lines) {
    if (name === 'leader-changed') known[Number(fields.partitionId)] = fields.leader;
    for (const [leader, ids] of Object.entries<number[]>({ ...(fields.leaders as object) }))
      for (const id of ids) known[id] = leader;
    for (const id of (fields.leaderless ?? []) as number[]) known[id] = 'none';
  }
  return known;
}

test('the changes of many partitions take two lines per election timeout, and no event is lost', async () => {
  await using cluster = await ledCluster(12);
  const node = cluster.node('b');
  const heard: unknown[] = [];
  node.on('leaderChanged', ({ partitionId, leader }) => void heard.push([partitionId, leader]));
  await cluster.crash('a');
  await cluster.run(4 * electionMs);
  const lines = linesOf(cluster);
  assert.ok(lines.length <= 8, `${lines.length} lines`);
  assert.deepEqual(
    leadersIn(lines),
    Object.fromEntries(Array.from({ length: 13 }, (_, id) => [id, node.leaderOf(id)])),
  );
  const logged = cluster.seat('b').observed.filter(({ name }) => name === 'leader-changed');
  assert.deepEqual(
    logged.map(({ fields }) => [fields.partitionId, fields.leader]),
    heard,
  );
});

test('with a single partition, each new leader has its line, and the gap before it has none', async () => {
  await using cluster = await ledCluster(1);
  await cluster.crash('a');
  await cluster.run(4 * electionMs);
  assert.deepEqual(
    linesOf(cluster)
      .map(({ fields }) => [fields.partitionId, fields.leader])
      .sort(([one], [other]) => Number(one) - Number(other)),
    [0, 1].map((id) => [id, cluster.node('b').leaderOf(id)]),
  );
});

test('a single change among many partitions has its own line, each time', async () => {
  await using cluster = await ledCluster(4);
  for (const id of [2, 3]) {
    await cluster.makeLeader('c', id);
    await cluster.run(2 * electionMs);
  }
  assert.deepEqual(
    linesOf(cluster).flatMap(({ fields }) => (fields.leader ? [fields.partitionId] : [])),
    [2, 3],
  );
});

test('partitions that stay without a leader are logged once', async () => {
  await using cluster = await ledCluster(2);
  await Promise.all([cluster.crash('a'), cluster.crash('c')]);
  await cluster.run(6 * electionMs);
  assert.deepEqual(
    linesOf(cluster).map(({ fields }) => fields),
    [{ eventName: 'leader-changed', count: 3, leaders: {}, leaderless: [0, 1, 2] }],
  );
});

test('a node that closes logs who has taken its partitions', async () => {
  await using cluster = await ledCluster(4);
  await cluster.close('a');
  await cluster.run(electionMs);
  assert.deepEqual(
    leadersIn(linesOf(cluster, 'a')),
    Object.fromEntries([0, 1, 2, 3, 4].map((id) => [id, cluster.node('b').leaderOf(id)])),
  );
});
