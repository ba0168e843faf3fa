// A node that lacks the code of a partition gets no replica of it, and no member changes for it.
// Slow: each test lets a cluster of four or five nodes run for many election timeouts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { replacedElections } from '../../../src/cluster/standbys.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { joinAll, membersOf, rosterOf, through } from '../../support/changing-cluster.ts';
import { addToAll, countsOf, namedCluster, ones, tens } from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const lacking = { machines: { ones } };
const lack = /"d" lacks the service "tens"; start it with the same modules/;

/** The nodes a, b and c run two services. */
async function twoServices(settings: Partial<NodeOptions> = {}): Promise<NodeCluster> {
  const options = { nodes: 5, firstMembers: 3, partitions: 2 };
  const cluster = await namedCluster({ machines: { ones, tens }, ...settings }, options);
  for (const machine of [ones, tens]) await cluster.drive(addToAll(cluster.node('a'), machine));
  await cluster.run(electionMs);
  return cluster;
}

/** The different members of all partitions, as in `abc/d`. */
const kindsOf = (cluster: NodeCluster): string[] => [...new Set(membersOf(cluster))];

function joinProblemOf(cluster: NodeCluster): string {
  const event = cluster.seat('d').observed.findLast(({ name }) => name === 'join-waits');
  return String(event?.fields.reason);
}

test('the plan refuses a node without a service, and the change works once it has that', async () => {
  await using cluster = await twoServices();
  await joinAll(cluster, 'd', { ...lacking, joinAs: 'none' });
  const node = cluster.node('a');
  for (const wanted of [{ d: 'voter' }, { d: 'learner' }, { d: 'voter', b: 'removed' }] as const)
    for (const plan of [true, false]) {
      const error = await cluster.driveFailure(node.setMembers(wanted, { plan }));
      assert.equal(error.code, 'MEMBERSHIP_REFUSED');
      assert.match(error.message, lack);
      assert.match(error.message, /were not changed/);
    }
  assert.deepEqual([kindsOf(cluster), rosterOf(cluster)], [['abc/'], 'a b c d']);
  await cluster.restart('d', through(cluster, 'a'));
  await cluster.run(electionMs);
  await cluster.drive(node.setMembers({ d: 'voter' }));
  assert.deepEqual(kindsOf(cluster), ['abcd/']);
});

test('a node with services gets no partition of the option stateMachine', async () => {
  await using cluster = nodeCluster({ nodes: 4, firstMembers: 3, machine: undefined });
  await cluster.drive(
    Promise.all(['a', 'b', 'c'].map((id) => cluster.begin(id, { stateMachine: ones }))),
  );
  await joinAll(cluster, 'd', { machines: { tens }, joinAs: 'none' });
  const error = await cluster.driveFailure(cluster.node('a').setMembers({ d: 'voter' }));
  assert.match(error.message, /"d" runs services, and lacks the option stateMachine/);
});

test('a change that has waited for a node ends when that returns without the service', async () => {
  await using cluster = await twoServices();
  await joinAll(cluster, 'd', { joinAs: 'none' });
  await cluster.crash('d');
  const changing = cluster.node('a').setMembers({ d: 'voter' });
  changing.catch(() => {});
  await cluster.run(3 * electionMs);
  await cluster.open('d', { ...through(cluster, 'a'), ...lacking });
  assert.match((await cluster.driveFailure(changing, 10 * electionMs)).message, lack);
});

for (const [kind, settings] of [
  ['a voter', {}],
  ['a learner', { joinAs: 'learner' }],
  ['a standby', { voters: 3 }],
] as const)
  test(`a node without a service that joins as ${kind} gets no replica, and says why`, async () => {
    await using cluster = await twoServices('voters' in settings ? settings : {});
    const options = { ...through(cluster, 'a'), ...settings };
    await cluster.open('d', { ...options, ...lacking });
    await cluster.run(5 * electionMs);
    assert.deepEqual(kindsOf(cluster), ['abc/']);
    assert.match(joinProblemOf(cluster), lack);
    await cluster.restart('d', options);
    await cluster.until(() => rosterOf(cluster) === 'a b c d', 'the join');
  });

test('with a replication factor, a node without a service becomes no voter of the cluster', async () => {
  await using cluster = await twoServices({ replicationFactor: 3 });
  await joinAll(cluster, 'e', { ...lacking, joinAs: 'none' });
  await cluster.open('d', { ...through(cluster, 'a'), ...lacking });
  await cluster.run(5 * electionMs);
  assert.match(joinProblemOf(cluster), lack);
  const error = await cluster.driveFailure(cluster.node('a').setMembers({ e: 'voter' }));
  assert.match(error.message, /"e" lacks the service "tens"/);
  assert.deepEqual(kindsOf(cluster), ['abc/']);
});

/** Starts d, which is meant to lack a service. */
async function startUnused(cluster: NodeCluster): Promise<void> {
  process.env.KOMMANDER_UNUSED = 'tens';
  await cluster.restart('d', { ...through(cluster, 'a'), ...lacking }).finally(() => {
    delete process.env.KOMMANDER_UNUSED;
  });
}

test('a standby that has lost a service gets no vote, and another one does', async () => {
  await using cluster = await twoServices({ voters: 3 });
  await joinAll(cluster, 'd');
  await startUnused(cluster);
  await cluster.crash('c');
  await cluster.run(3 * replacedElections * electionMs);
  assert.deepEqual(kindsOf(cluster), ['abc/d']);
  const events = [...cluster.seats.values()].flatMap(({ observed }) => observed);
  const waits = events.filter(({ name }) => name === 'voters-wait');
  assert.match(String(waits.at(-1)?.fields.reason), lack);
  await joinAll(cluster, 'e');
  await cluster.until(() => kindsOf(cluster).join() === 'abe/cd', 'the vote');
});

test('the balancer gives a node only the partitions that it can run, and comes to rest', async () => {
  await using cluster = await twoServices({ replicationFactor: 3 });
  await startUnused(cluster);
  await cluster.run(30 * electionMs);
  const node = cluster.node('a');
  const machinesOn = (nodeId: string): unknown[] => {
    const { voterOf = [], learnerOf = [] } =
      node.status().roster.find((each) => each.nodeId === nodeId) ?? {};
    const held = node
      .partitionMap()
      .partitions.filter(({ partitionId }) => [...voterOf, ...learnerOf].includes(partitionId));
    return [...new Set(held.map(({ machine }) => machine))];
  };
  const report = await cluster.drive(node.explainBalance());
  assert.deepEqual([report.state, report.next, machinesOn('d')], ['balanced', [], ['ones']]);
  assert.match(report.problems.join(), lack);
  const events = [...cluster.seats.values()].flatMap(({ observed }) => observed);
  assert.ok(!events.some(({ name }) => name === 'balance-step-waits'));

  const refused = await cluster.driveFailure(node.setMembers({ b: 'removed' }));
  assert.match(refused.message, lack);
  await cluster.drive(node.setBalance({ paused: true }));
  await joinAll(cluster, 'e');
  await cluster.drive(node.setMembers({ b: 'removed' }));
  assert.deepEqual(machinesOn('d'), ['ones']);
  assert.deepEqual(await cluster.drive(countsOf(node, tens)), [10]);
});

test('with a replication factor, a node that is meant to lack a service can be made a voter', async () => {
  await using cluster = await twoServices({ replicationFactor: 3 });
  await startUnused(cluster);
  await cluster.until(() => rosterOf(cluster) === 'a b c d', 'the join');
  for (const role of ['none', 'voter'] as const)
    await cluster.drive(cluster.node('a').setMembers({ d: role }));
  assert.equal(membersOf(cluster)[0], 'abcd/');
});

test('after a rollback, a node with the same image joins a cluster with a replication factor', async () => {
  const settings = { ...lacking, replicationFactor: 3 };
  await using cluster = await namedCluster(settings, { nodes: 4, firstMembers: 3 });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  const deploy = async (machines: NonNullable<NodeOptions['machines']>): Promise<void> => {
    for (const nodeId of 'abc') {
      await cluster.run(5 * electionMs);
      await cluster.restart(nodeId, { machines });
    }
  };
  await deploy({ ones, tens });
  await cluster.drive(addToAll(cluster.node('a'), tens));
  await deploy({ ones });
  await joinAll(cluster, 'd');
  assert.equal(membersOf(cluster)[0], 'abcd/');
});
