// Running nodes that cannot meet name the cause, and a peer that is merely down is not blamed on
// the network.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Discovery } from '../../../src/ports/discovery.ts';
import type { Transport } from '../../../src/ports/transport.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

async function explained(cluster: NodeCluster, nodeId: string): Promise<string> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  return findings.map(({ summary, nextStep }) => `${summary}. ${nextStep}`).join('\n');
}

async function writeError(cluster: NodeCluster, nodeId: string): Promise<string> {
  const write = cluster.node(nodeId).replicate(1, 'put', 'x', { timeoutMs: electionMs });
  return (await cluster.driveFailure(write)).message;
}

/** The finding, the error of a call and the log all have the cause. */
async function assertNamed(cluster: NodeCluster, nodeId: string, cause: RegExp): Promise<void> {
  await cluster.run(6 * electionMs);
  const findings = await explained(cluster, nodeId);
  assert.match(findings, cause);
  assert.doesNotMatch(findings, /is down/);
  assert.match(await writeError(cluster, nodeId), cause);
  const { observed } = cluster.seat(nodeId);
  const event = observed.find(({ name }) => name === 'cluster-waits-for-first-members');
  assert.match(String(event?.fields.reason), cause);
  assert.notDeepEqual(event?.fields.missing, []);
}

function reporting(endpoints: Record<string, string>): Discovery {
  const nodes = Object.entries(endpoints).map(([nodeId, endpoint]) => ({ nodeId, endpoint }));
  return { open: async (changed) => changed(nodes), close: async () => {} };
}

/** @param bound what the node's own name resolves to */
function openByName(
  cluster: NodeCluster,
  nodeId: string,
  members: Record<string, string>,
  bound?: string,
) {
  const inner = cluster.network.transport();
  const listen = members[nodeId] ?? '';
  const transport: Transport = {
    ...inner,
    open: (context) => inner.open({ ...context, listen: bound ?? listen }),
    failureOf: () => 'connect ECONNREFUSED',
  };
  return cluster.open(nodeId, { members, listen, transport, discovery: reporting({}) });
}

test('a node whose own name is a loopback address says so, and so does its peer', async () => {
  await using cluster = nodeCluster();
  const members = { a: 'a.test:1', b: 'b.test:1' };
  await openByName(cluster, 'a', members, '127.0.1.1:1');
  await openByName(cluster, 'b', members);
  await assertNamed(cluster, 'a', /node a listens only on loopback \(127\.0\.1\.1:1\)/);
  await assertNamed(cluster, 'b', /node b hears a, but its own connections are refused/);
});

test('loopback is not blamed among the nodes of one host', async () => {
  for (const members of [
    { a: 'one.test:1', b: 'one.test:2' },
    { a: 'localhost:1', b: '127.0.0.2:1' },
  ]) {
    await using cluster = nodeCluster();
    await openByName(cluster, 'a', members, '127.0.1.1:1');
    await cluster.run(6 * electionMs);
    const findings = await explained(cluster, 'a');
    assert.match(findings, /node b is down/);
    assert.doesNotMatch(findings, /loopback/);
  }
});

test('a discovery that reports nothing is named on both sides', async () => {
  await using cluster = nodeCluster();
  const members = ['a', 'b'];
  await cluster.open('a', { members, discovery: reporting({ b: cluster.seat('b').endpoint }) });
  await cluster.open('b', { members, discovery: reporting({}) });
  await cluster.open('c', { members: ['c', 'd'], discovery: reporting({}) });
  await assertNamed(cluster, 'a', /node a reaches b, but no connection comes back/);
  await assertNamed(cluster, 'b', /node b hears a, but .* discovery reports no address/);
  await assertNamed(cluster, 'c', /the discovery of node c has not found d/);
});

test('NO_LEADER names the peers that are missing', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('b');
  for (const nodeId of 'bc') await cluster.crash(nodeId);
  await cluster.run(4 * electionMs);
  assert.match(await writeError(cluster, 'a'), /no known leader .* \(b, c cannot be reached, and/);
});

for (const isLost of [true, false])
  test(`broken connections ${isLost ? 'point' : 'do not point'} to the MTU if forwarded writes ${isLost ? 'are stuck in them' : 'pass'}`, async () => {
    await using cluster = nodeCluster();
    await cluster.openAll();
    await cluster.makeLeader('a');
    cluster.network.dropWhen(
      ({ frame }) => isLost && frame.items.some(({ kind }) => kind === 'propose'),
    );
    for (const isRepeated of [false, true]) {
      const write = Promise.allSettled([cluster.node('b').replicate(1, 'put', 'x')]);
      await cluster.run(3 * electionMs);
      cluster.network.setLink('b', 'a', 'cut');
      cluster.network.heal();
      await cluster.drive(write);
      await cluster.run(3 * electionMs);
      for (const nodeId of 'bc')
        assert.equal(
          /from b to a .* MTU/.test(await explained(cluster, nodeId)),
          isLost && isRepeated,
        );
    }
  });
