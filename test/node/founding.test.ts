// Nodes that form a cluster without a list of members (`bootstrapExpect`): one cluster, whatever happens meanwhile.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { decodeQuestion } from '../../src/node/joining/questions.ts';
import type { Transport } from '../../src/ports/transport.ts';
import { membersOf, through } from '../support/changing-cluster.ts';
import { withoutRoster } from '../support/earlier-version.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';

function begin(cluster: NodeCluster, nodeIds: string, seeds: string): void {
  for (const nodeId of nodeIds) {
    // A crash may end it with an error; `formed` notices a node that never opens.
    cluster.begin(nodeId, { bootstrapExpect: 3, ...through(cluster, seeds) }).catch(() => {});
  }
}

function clusterIds(cluster: NodeCluster): string[] {
  return [...cluster.seats.values()].flatMap(({ node }) => node?.status().clusterId ?? []);
}

async function formed(cluster: NodeCluster): Promise<void> {
  const all = cluster.nodeIds.join('');
  await cluster.until(() => clusterIds(cluster).length === all.length, 'all nodes are open');
  assert.equal(new Set(clusterIds(cluster)).size, 1);
  await cluster.until(() => membersOf(cluster).join() === `${all}/,${all}/`, 'all nodes vote');
}

function lastReason(cluster: NodeCluster, nodeId: string): string {
  return String(
    cluster.seat(nodeId).observed.findLast(({ name }) => name === 'join-waits')?.fields.reason,
  );
}

test('two nodes wait for the third, one known address is enough, and a late node joins', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  begin(cluster, 'ab', 'b');
  await cluster.run(10 * electionMs);
  assert.deepEqual(clusterIds(cluster), []);
  assert.equal(
    lastReason(cluster, 'b'),
    '3 nodes are needed to form the cluster; found so far: a, b',
  );
  const reason = lastReason(cluster, 'b');
  await cluster.crash('a');
  await cluster.until(() => lastReason(cluster, 'b') !== reason, 'b misses a');
  begin(cluster, 'a', 'b');
  await cluster.until(
    () => lastReason(cluster, 'b') === reason,
    'the last reason is the present one',
  );
  begin(cluster, 'c', 'b');
  await cluster.until(() => clusterIds(cluster).length === 3, 'three nodes are open');
  begin(cluster, 'd', 'b');
  await formed(cluster);
});

test('two halves of six nodes that know of each other form no cluster until they meet', async () => {
  await using cluster = nodeCluster({ nodes: 6 });
  cluster.isolate(['a', 'b', 'c'], 'cut');
  begin(cluster, 'abcdef', 'abcdef');
  await cluster.run(20 * electionMs);
  assert.deepEqual(clusterIds(cluster), []);
  assert.match(lastReason(cluster, 'd'), /4 nodes are needed/);
  cluster.network.heal();
  await formed(cluster);
});

test('a node that has accepted a record forms no other cluster, also after a crash', async () => {
  await using cluster = nodeCluster({ nodes: 5 });
  cluster.isolate(['d', 'e'], 'cut');
  begin(cluster, 'bcde', 'abcde');
  const inner = cluster.network.transport();
  const transport: Transport = {
    ...inner,
    async ask(endpoint, question) {
      // Only a and b learn that their record is chosen.
      if (decodeQuestion(question).kind === 'chosen') cluster.isolate(['c'], 'cut');
      return must(await inner.ask?.(endpoint, question), 'the transport asks');
    },
  };
  const first = await cluster.open('a', {
    bootstrapExpect: 3,
    transport,
    ...through(cluster, 'bc'),
  });
  assert.equal(cluster.seat('c').node, undefined);
  await cluster.crash('c');
  cluster.network.heal();
  cluster.isolate(['a', 'b'], 'cut');
  begin(cluster, 'c', 'abcde');
  await cluster.until(() => cluster.seat('c').node !== undefined, 'c is open');
  assert.equal(cluster.node('c').status().clusterId, first.status().clusterId);
  cluster.network.heal();
  await formed(cluster);
});

test('nodes with different options form no cluster, and say so', async () => {
  await using cluster = nodeCluster();
  begin(cluster, 'ab', 'abc');
  const options = { bootstrapExpect: 3, partitions: 4, joinTimeoutMs: 1_000 };
  const error = await cluster.driveFailure(
    cluster.begin('c', { ...options, ...through(cluster, 'a') }),
  );
  assert.match(error.message, /"a" expects 3 nodes and 1 partitions, this node 3 and 4/);
  assert.deepEqual(clusterIds(cluster), []);
});

test('no cluster is formed beside a node of an earlier version', async () => {
  await using cluster = nodeCluster({ nodes: 4, firstMembers: 1 });
  await cluster.open('a', { transport: withoutRoster(cluster.network.transport()) });
  begin(cluster, 'bcd', 'abcd');
  await cluster.run(10 * electionMs);
  assert.equal(clusterIds(cluster).length, 1);
  assert.match(lastReason(cluster, 'd'), /a cluster may exist already.*earlier version/);
});
