// Nodes that form a cluster without a list of members (`bootstrapExpect`): one cluster, whatever
// happens meanwhile.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { decodeRequest } from '../../../src/node/control/gossip/direct-requests.ts';
import type { Transport } from '../../../src/ports/transport.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { membersOf, through } from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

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

test('two nodes wait for the third, one known address is enough, and a late node joins (slow)', async () => {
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

test('two halves of six nodes that know of each other form no cluster until they meet (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 6 });
  cluster.isolate(['a', 'b', 'c'], 'cut');
  begin(cluster, 'abcdef', 'abcdef');
  await cluster.run(20 * electionMs);
  assert.deepEqual(clusterIds(cluster), []);
  assert.match(lastReason(cluster, 'd'), /4 nodes are needed/);
  cluster.network.heal();
  await formed(cluster);
});

test('a node that has accepted a record forms no other cluster, also after a crash (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 5 });
  cluster.isolate(['d', 'e'], 'cut');
  begin(cluster, 'bcde', 'abcde');
  const inner = cluster.network.transport();
  const transport: Transport = {
    ...inner,
    async ask(endpoint, request) {
      // Only a and b learn that their record is chosen.
      if (decodeRequest(request).kind === 'chosen') cluster.isolate(['c'], 'cut');
      return must(await inner.ask?.(endpoint, request), 'the transport asks');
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

/** b, c and d meet through a, and form the cluster while it is down. */
async function formWithoutA(cluster: NodeCluster): Promise<void> {
  begin(cluster, 'abcd', 'a');
  await cluster.run(electionMs);
  await cluster.crash('a');
  await cluster.until(() => clusterIds(cluster).length === 3, 'three nodes are open');
  await cluster.run(5 * electionMs);
}

/** Lets a propose, and crashes another node before that hears of the result. */
async function proposeAndCrash(
  cluster: NodeCluster,
  { seeds, crashed }: { readonly seeds: string; readonly crashed: string },
): Promise<void> {
  const inner = cluster.network.transport();
  const transport: Transport = {
    ...inner,
    async ask(endpoint, request) {
      if (decodeRequest(request).kind === 'chosen') cluster.isolate([crashed], 'cut');
      return must(await inner.ask?.(endpoint, request), 'the transport asks');
    },
  };
  await cluster.open('a', { bootstrapExpect: 3, transport, ...through(cluster, seeds) });
  assert.equal(cluster.seat(crashed).node, undefined);
  await cluster.crash(crashed);
  cluster.network.heal();
}

test('the node through which the others met joins the cluster that they formed without it (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await formWithoutA(cluster);
  begin(cluster, 'a', 'a');
  await formed(cluster);
});

test('a first member that missed the decision is found by members that have moved (slow)', async () => {
  await using cluster = nodeCluster();
  begin(cluster, 'bc', 'c');
  await proposeAndCrash(cluster, { seeds: 'c', crashed: 'c' });
  await cluster.run(5 * electionMs);
  for (const nodeId of 'ab') await cluster.close(nodeId);
  await cluster.open('a', { listen: '127.0.0.1:11', ...through(cluster, 'c') });
  await cluster.open('b', { listen: '127.0.0.1:12', ...through(cluster, 'c') });
  begin(cluster, 'c', 'abc');
  await formed(cluster);
});

test('a node that missed the decision asks the members of the record that it has accepted (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  begin(cluster, 'bcd', 'a');
  await proposeAndCrash(cluster, { seeds: 'bc', crashed: 'd' });
  cluster.begin('d', { bootstrapExpect: 3, join: ['127.0.0.1:99'] }).catch(() => {});
  await formed(cluster);
});

test('members do not draw in a node for another cluster at an address that they still list (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 5 });
  await formWithoutA(cluster);
  for (const options of [
    through(cluster, 'e'),
    { bootstrapExpect: 3, ...through(cluster, 'ae') },
    { bootstrapExpect: 2 },
    { bootstrapExpect: 3, partitions: 4 },
    { nodeId: 'b', wal: memoryWal(), ...through(cluster, 'e') },
  ]) {
    const opening = cluster.begin('a', { ...options, joinTimeoutMs: 25 * electionMs });
    assert.equal((await cluster.driveFailure(opening)).code, 'JOIN_TIMEOUT');
  }
  const other = await cluster.open('e', { bootstrapExpect: 1 });
  // Its admission waits, so that it hears from both clusters.
  const unreachable = { advertise: '127.0.0.1:99', joinTimeoutMs: 25 * electionMs };
  const opening = cluster.begin('a', { ...unreachable, ...through(cluster, 'e') });
  assert.equal((await cluster.driveFailure(opening)).code, 'JOIN_TIMEOUT');
  const node = await cluster.open('a', through(cluster, 'e'));
  assert.equal(node.status().clusterId, other.status().clusterId);
});

test('a member that misses no peer asks only addresses without a member, rarely and silently (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await formWithoutA(cluster);
  const inner = cluster.network.transport();
  const asked: string[] = [];
  const transport: Transport = {
    ...inner,
    async ask(endpoint, request) {
      asked.push(endpoint);
      return must(await inner.ask?.(endpoint, request), 'the transport asks');
    },
  };
  await cluster.restart('b', { transport, ...through(cluster, 'abcd') });
  await cluster.run(10 * electionMs);
  const { observed } = cluster.seat('b');
  asked.length = 0;
  observed.length = 0;
  await cluster.run(40 * electionMs);
  assert.deepEqual(asked, through(cluster, 'aa').join);
  assert.deepEqual(observed, []);
});

test('nodes form a cluster only with the same routing of keys, and it keeps that', async () => {
  await using cluster = nodeCluster({ settings: { keyRouting: 'prefix' } });
  begin(cluster, 'ab', 'a');
  cluster
    .begin('c', { bootstrapExpect: 3, keyRouting: 'key', ...through(cluster, 'a') })
    .catch(() => {});
  await cluster.run(10 * electionMs);
  assert.match(lastReason(cluster, 'a'), /"c" routes by key, this node by prefix/);
  await cluster.crash('c');
  begin(cluster, 'c', 'a');
  await formed(cluster);
  assert.equal(cluster.node('c').partitionMap().keyRouting, 'prefix');
});

test('silent addresses count as further nodes, except those of the hosts that answer', async () => {
  const sixesOf = (nodeId: string) => [1, 2].map((at) => `[fd00::${nodeId}${at}]:1`);
  for (const owners of ['abc', 'def']) {
    await using cluster = nodeCluster();
    const join = [...through(cluster, 'abc').join, ...owners.split('').flatMap(sixesOf)];
    for (const nodeId of cluster.nodeIds) {
      const transport = { ...cluster.network.transport(), _aliases: () => sixesOf(nodeId) };
      cluster.begin(nodeId, { bootstrapExpect: 3, join, transport }).catch(() => {});
    }
    await cluster.run(15 * electionMs);
    if (owners === 'abc') await formed(cluster);
    else {
      assert.deepEqual(clusterIds(cluster), []);
      assert.match(lastReason(cluster, 'a'), /^5 nodes .* each of 6 silent addresses/);
    }
  }
});
