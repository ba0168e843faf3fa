// A new cluster of services loses a member before its first service has partitions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { rosterOf, through } from '../../support/changing-cluster.ts';
import { addToAll, countsOf, namedCluster, ones } from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster } from '../../support/node-cluster.ts';

/** Nobody has called the service, so it has no partitions when c is lost. */
async function withoutC(settings: Partial<NodeOptions> = {}): Promise<NodeCluster> {
  const cluster = await namedCluster(
    { machines: { ones }, machinesOnDemand: true, ...settings },
    { nodes: 4, firstMembers: 3 },
  );
  await cluster.leader(0);
  await cluster.run(electionMs);
  await cluster.crash('c');
  return cluster;
}

async function assertServes(cluster: NodeCluster, nodeId: string): Promise<void> {
  await cluster.drive(addToAll(cluster.node(nodeId), ones));
  assert.deepEqual(await cluster.drive(countsOf(cluster.node(nodeId), ones)), [1]);
}

test('a member that is lost before the first service has partitions can be removed', async () => {
  await using cluster = await withoutC();
  await cluster.drive(cluster.node('a').setMembers({ c: 'removed' }));
  assert.equal(rosterOf(cluster), 'a b');
  await assertServes(cluster, 'a');
});

test('with the option voters, such a member is replaced and removed unasked (slow)', async () => {
  await using cluster = await withoutC({ voters: 3 });
  await cluster.open('d', through(cluster, 'a'));
  await cluster.until(() => rosterOf(cluster) === 'a b d', 'c is removed');
  await assertServes(cluster, 'd');
});

test('the first partitions are not left out on the word of a minority (slow)', async () => {
  await using cluster = await namedCluster(
    { machines: { ones }, machinesOnDemand: true },
    { nodes: 5 },
  );
  for (const nodeId of 'cde') await cluster.restart(nodeId, { stateMachine: ones });
  await cluster.makeLeader('b', 0);
  for (const nodeId of 'cde') cluster.network.setLink('a', nodeId, 'cut');
  const error = await cluster.driveFailure(cluster.node('a').setMembers({ e: 'removed' }));
  assert.equal(error.code, 'NO_LEADER');
});

test('the first partitions are not left out while a member serves them (slow)', async () => {
  await using cluster = await withoutC();
  await cluster.restart('b', { stateMachine: ones, machines: { ones } });
  const error = await cluster.driveFailure(cluster.node('a').setMembers({ c: 'removed' }));
  assert.equal(error.code, 'NO_LEADER');
  assert.equal(rosterOf(cluster), 'a b c');
});

test('a node joins as a voter before the first service has partitions (slow)', async () => {
  await using cluster = await namedCluster(
    { machines: { ones }, machinesOnDemand: true },
    { nodes: 4, firstMembers: 3 },
  );
  await cluster.open('d', through(cluster, 'a'));
  await cluster.until(() => rosterOf(cluster) === 'a b c d', 'the join');
  await assertServes(cluster, 'd');
});
