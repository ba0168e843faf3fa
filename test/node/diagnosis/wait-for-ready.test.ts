// A program waits until its node is ready, or learns why it is not.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { healthProbe } from '../../support/grpc-health.ts';
import { addToAll, namedCluster, ones } from '../../support/named-cluster.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';

test('a node says why it is not ready, and is ready once it has caught up', async () => {
  await using cluster = nodeCluster();
  const reasonOf = (reason: string) =>
    assert.rejects(cluster.drive(cluster.node('a').waitForReady({ timeoutMs: 1 })), {
      code: 'NOT_READY',
      details: { reason },
    });
  await cluster.open('a');
  await reasonOf('the node is forming');
  for (const nodeId of 'bc') await cluster.open(nodeId);
  await cluster.drive(cluster.node('a').waitForReady());
  await cluster.crash('a');
  const { index } = await cluster.drive(
    cluster.node('b').replicate(1, 'put', 'x', { retry: true }),
  );
  cluster.isolate(['a']);
  const node = await cluster.open('a');
  await reasonOf('partition 0 has no known leader; partition 1 has no known leader');
  cluster.network.heal();
  await cluster.drive(node.waitForReady());
  assert.equal(node.status().partitions[1]?.lastApplied, index);
});

test('the wait ends with its signal, with joinTimeoutMs and with its node', async () => {
  await using cluster = nodeCluster();
  const node = await cluster.open('a', { joinTimeoutMs: 200 });
  const stop = new AbortController();
  const waiting = node.waitForReady({ signal: stop.signal });
  stop.abort();
  await assert.rejects(waiting, { code: 'ABORTED' });
  await assert.rejects(node.waitForReady({ timeoutMs: 0 }), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(cluster.drive(node.waitForReady(), 300), { code: 'NOT_READY' });
  const closing = assert.rejects(node.waitForReady(), { code: 'NODE_CLOSED' });
  await cluster.drive(Promise.all([node.close(), closing]));
});

test('a new cluster of named machines becomes ready, although its first partition never runs', async () => {
  await using cluster = nodeCluster({ nodes: 1, machine: undefined });
  const node = await cluster.open('a', { machines: { notes: () => ({ apply() {} }) } });
  await cluster.drive(node.waitForReady());
  assert.deepEqual(node.partitionIds(), [0, 2]);
});

const onDemand = { machines: { ones }, machinesOnDemand: true };

test('with machinesOnDemand, a new cluster is ready before its first call, also after a restart', async () => {
  await using cluster = await namedCluster(onDemand);
  for (const nodeId of 'abc') await cluster.drive(cluster.node(nodeId).waitForReady());
  await cluster.crash('c');
  const isHealthy = healthProbe(cluster);
  await cluster.restart('b', onDemand);
  await cluster.drive(cluster.node('b').waitForReady());
  assert.ok(isHealthy('b'));
  assert.equal(cluster.node('b').partitionMap().version, 0);
  await cluster.open('c', onDemand);
  await cluster.drive(addToAll(cluster.node('a'), ones));
  for (const nodeId of 'abc') await cluster.drive(cluster.node(nodeId).waitForReady());
});

test('a node that lacks the stateMachine of another member is not ready', async () => {
  await using cluster = await namedCluster(onDemand);
  await cluster.restart('b', { ...onDemand, stateMachine: ones });
  await cluster.restart('a', onDemand);
  const waiting = cluster.node('a').waitForReady({ timeoutMs: 10 * electionMs });
  await assert.rejects(cluster.drive(waiting), { message: /partition 1 has stopped/ });
  await cluster.restart('b', onDemand);
  await cluster.drive(cluster.node('a').waitForReady());
});
