// A node that stops right after its admission, before any gossip, holds nothing up.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine } from '../../../src/index.ts';
import { rosterOf, through } from '../../support/changing-cluster.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

const stock = defineMachine({
  keyed: true,
  initial: () => new Map([['pens', 1]]),
  commands: { count: command({ key: String }, (state, item: string) => state.get(item)) },
});

test('a single node begins a service beside a joiner that it has never heard', async () => {
  await using cluster = nodeCluster({
    nodes: 2,
    firstMembers: 1,
    partitions: 2,
    machine: undefined,
    settings: { machines: { stock }, machinesOnDemand: true },
  });
  await cluster.openAll();
  cluster.network.dropWhen(({ from }) => from === 'b');
  await cluster.open('b', through(cluster, 'a'));
  await cluster.crash('b');
  await cluster.restart('a');
  assert.match(rosterOf(cluster), /joining/);
  const { features } = await cluster.drive(cluster.node('a').upgradeStatus());
  assert.deepEqual(
    features.flatMap(({ heldBackBy }) => heldBackBy),
    [],
  );
  const service = cluster.node('a').service(stock);
  assert.equal(await cluster.drive(service.count('pens')), 1);
});
