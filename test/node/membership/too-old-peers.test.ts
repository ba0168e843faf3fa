// A node whose release is older than the last one is cut off: only gossip passes, the others go on
// and say what to do, and it can neither join nor help to form a cluster.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { oldestGeneration, oldestVersion, ownGeneration } from '../../../src/base/release.ts';
import type { NodeOptions } from '../../../src/index.ts';
import { receiveFrame } from '../../../src/node/inbox.ts';
import type { Frame } from '../../../src/ports/transport.ts';
import { joinAll, rosterOf, through } from '../../support/changing-cluster.ts';
import { asGeneration } from '../../support/earlier-version.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const advice = new RegExp(
  `too old.*Upgrade all nodes to ${oldestVersion} first, or stop all nodes and start them`,
);

function tooOld(cluster: NodeCluster): Pick<NodeOptions, 'transport'> {
  return { transport: asGeneration(oldestGeneration - 1, cluster.network.transport()) };
}

async function reopen(cluster: NodeCluster, nodeId: string, options = {}): Promise<void> {
  await cluster.close(nodeId);
  await cluster.open(nodeId, options);
}

/** Three first members, of which these are too old. */
async function beside(oldIds: string): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes: 4, firstMembers: 3 });
  await cluster.drive(Promise.all(['a', 'b', 'c'].map((nodeId) => cluster.begin(nodeId))));
  await cluster.leader(1);
  for (const nodeId of oldIds) await reopen(cluster, nodeId, tooOld(cluster));
  await cluster.run(5 * electionMs);
  return cluster;
}

function put(cluster: NodeCluster, nodeId = 'a'): Promise<unknown> {
  const options = { timeoutMs: 10 * electionMs };
  return cluster.drive(cluster.node(nodeId).replicate(1, 'put', text('x'), options));
}

function complaintsOf(cluster: NodeCluster, nodeId: string) {
  return cluster.seat(nodeId).observed.filter(({ name }) => name === 'upgrade-needed');
}

test('a majority works and is ready beside a node that is too old, and sends it only gossip', async () => {
  await using cluster = await beside('c');
  const kinds = new Set<string>();
  cluster.network.dropWhen(({ to, frame }) => {
    if (to === 'c') for (const { kind } of frame.items) kinds.add(kind);
    return false;
  });
  await put(cluster);
  await cluster.restart('a');
  await cluster.run(10 * electionMs);
  assert.deepEqual([...kinds], ['genesis']);
  for (const nodeId of 'ab')
    await cluster.drive(cluster.node(nodeId).waitForReady({ timeoutMs: 1 }));
  assert.deepEqual(
    cluster
      .node('a')
      .status()
      .roster.map(({ reachable }) => reachable),
    [true, true, false],
  );
});

test('nothing but gossip is taken from a node that is too old', async () => {
  await using cluster = await beside('bc');
  // In this test `b` and `c` cut each other off too, and call elections all the time.
  const answers: string[] = [];
  const { layers } = cluster.seat('a');
  const queue = layers?.peers.outbox.queue.bind(layers.peers.outbox) ?? assert.fail();
  Object.assign(layers?.peers.outbox ?? {}, {
    queue: (...args: Parameters<typeof queue>) => {
      const [, , item] = args;
      if (item.kind === 'raft' && item.message.type.endsWith('Response')) answers.push(item.kind);
      if (item.kind === 'callResponse') answers.push(item.kind);
      queue(...args);
    },
  });
  await assert.rejects(put(cluster), { mayHaveCommitted: false });
  assert.deepEqual(answers, []);
  await assert.rejects(cluster.drive(cluster.node('a').waitForReady({ timeoutMs: 1 })), {
    code: 'NOT_READY',
  });
});

test('a node without replicas is not ready between two that are too old', async () => {
  await using cluster = await beside('');
  await cluster.drive(cluster.node('a').setBalance({ paused: true }));
  await cluster.drive(cluster.node('a').setMembers({ a: 'none' }));
  await cluster.drive(cluster.node('a').waitForReady());
  for (const nodeId of 'bc') await reopen(cluster, nodeId, tooOld(cluster));
  await cluster.run(5 * electionMs);
  await assert.rejects(cluster.drive(cluster.node('a').waitForReady({ timeoutMs: 1 })), {
    message: /reaches no majority/,
  });
});

test('the log names such a node once, and explain does not blame the network', async () => {
  await using cluster = await beside('c');
  await reopen(cluster, 'c', tooOld(cluster));
  await cluster.run(20 * electionMs);
  const [complaint, ...others] = complaintsOf(cluster, 'a');
  assert.deepEqual([complaint?.level, complaint?.fields.peer, others], ['error', 'c', []]);
  assert.match(String(complaint?.fields.reason), advice);
  for (const findings of [
    (await cluster.drive(cluster.node('a').explain())).findings,
    cluster.node('a').report().findings,
  ]) {
    assert.deepEqual(
      findings.map(({ cause, nodeId }) => `${cause} ${nodeId}`),
      ['upgrade-needed c'],
    );
    assert.match(`${findings[0]?.summary} ${findings[0]?.nextStep}`, advice);
  }
});

test('a node between two that are too old blames them, and they take part once upgraded', async () => {
  await using cluster = await beside('bc');
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.deepEqual(
    findings
      .slice(0, 2)
      .map(({ cause, nodeId }) => `${cause} ${nodeId}`)
      .sort(),
    ['upgrade-needed b', 'upgrade-needed c'],
  );
  assert.doesNotMatch(JSON.stringify(findings), /firewall/);
  const transport = asGeneration(oldestGeneration, cluster.network.transport());
  await reopen(cluster, 'b', { transport });
  await put(cluster);
});

test('a delayed gossip from before an upgrade does not cut the node off for long', async () => {
  await using cluster = await beside('');
  await cluster.crash('b');
  const peer = cluster.seat('a').layers?.peers.table.get('c') ?? assert.fail();
  Object.assign(peer, {
    gossipedVersions: { ...peer.gossipedVersions, generation: oldestGeneration - 1 },
  });
  await cluster.run(2 * electionMs);
  assert.equal(peer.gossipedVersions?.generation, ownGeneration);
  await put(cluster);
});

test('an old node of another cluster with the name of a member does not get that member refused', async () => {
  await using cluster = await beside('');
  await using twin = nodeCluster({ nodes: 4, firstMembers: 3 });
  let gossip: Frame | undefined;
  twin.network.dropWhen(({ from, to, frame }) => {
    if (from === 'c' && to === 'a' && frame.items[0]?.kind === 'genesis') gossip = frame;
    return false;
  });
  const old = () => ({ seed: 99, ...tooOld(twin) });
  await twin.drive(Promise.all(['a', 'b', 'c'].map((nodeId) => twin.begin(nodeId, old()))));
  await twin.run(3 * electionMs);
  const { layers } = cluster.seat('a');
  receiveFrame(layers ?? assert.fail(), 'c', gossip ?? assert.fail(), {
    nodeId: 'c',
    startId: 'stranger',
  });
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'roster-refused'));
  assert.deepEqual(complaintsOf(cluster, 'a'), []);
  assert.equal(layers?.peers.table.get('c')?.gossipedVersions?.generation, ownGeneration);
});

test('a node that is too old is neither admitted nor readmitted', async () => {
  await using cluster = await beside('');
  await assert.rejects(joinAll(cluster, 'd', { ...tooOld(cluster), joinTimeoutMs: 300 }), {
    message: advice,
  });
  assert.equal(rosterOf(cluster), 'a b c');
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c', tooOld(cluster));
  await cluster.run(electionMs);
  await assert.rejects(cluster.drive(cluster.node('a').readmit('c')), { message: advice });
});

test('a new node joins only through members that are not too old, and founds no cluster beside them', async () => {
  await using cluster = await beside('abc');
  const options = { ...through(cluster, 'a'), joinTimeoutMs: 20 * electionMs, bootstrapExpect: 1 };
  await assert.rejects(cluster.open('d', options), { code: 'UPGRADE_NEEDED', message: advice });
  const refusals = cluster.seat('d').observed.filter(({ name }) => name === 'node-refused');
  assert.equal(refusals.length, 1);
  for (const nodeId of 'bc') await reopen(cluster, nodeId);
  await cluster.open('d', through(cluster, 'a'));
  assert.match(rosterOf(cluster, 'b'), /^a b c d/);
});

test('a new node neither proposes nor accepts a cluster with a founder that is too old', async () => {
  await using cluster = nodeCluster({ nodes: 2 });
  const options = { bootstrapExpect: 2, ...through(cluster, 'ab'), joinTimeoutMs: 20 * electionMs };
  const [present, old] = await cluster.drive(
    Promise.allSettled([
      cluster.begin('a', options),
      cluster.begin('b', { ...options, ...tooOld(cluster) }),
    ]),
  );
  assert.match(String(present.status === 'rejected' && present.reason), advice);
  assert.equal(old.status, 'rejected');
});

test('a new node that has met such members founds no cluster when they stop', async () => {
  await using cluster = await beside('abc');
  const options = { ...through(cluster, 'a'), joinTimeoutMs: 20 * electionMs, bootstrapExpect: 1 };
  const opening = cluster.begin('d', options);
  await cluster.run(electionMs);
  for (const nodeId of 'abc') await cluster.close(nodeId);
  await assert.rejects(cluster.drive(opening), { message: /no member of a cluster has answered/ });
});

test('a peer gets only gossip until its own has shown its release', async () => {
  await using cluster = await beside('');
  await cluster.crash('b');
  const kinds = new Set<string>();
  cluster.network.dropWhen(({ from, frame }) => {
    if (from === 'a') for (const { kind } of frame.items) kinds.add(kind);
    return from === 'c' && frame.items.some(({ kind }) => kind === 'genesis');
  });
  await cluster.crash('a');
  kinds.clear();
  await cluster.open('a');
  await cluster.run(5 * electionMs);
  assert.deepEqual([...kinds], ['genesis']);
  cluster.network.dropWhen(() => false);
  await put(cluster);
});
