// Factors, zones and labels, as partitions are created and nodes come and go.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Frame, Lane } from '../../../src/ports/transport.ts';
import { balanced, explained, hasty, placesOf, stepsOf } from '../../support/balanced-cluster.ts';
import { joinAll, rosterOf } from '../../support/changing-cluster.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { electionMs } from '../../support/node-cluster.ts';

/**
 * Paused, with factor 3 and two partitions on a, b and c. d is in the zone of b, and e in that of
 * c.
 */
async function zonedCluster(): Promise<CounterCluster> {
  const cluster = await counterCluster({
    nodes: 6,
    firstMembers: 1,
    partitions: 2,
    settings: { zone: 'one', ...hasty },
  });
  await joinAll(cluster, 'b', { zone: 'two' });
  await joinAll(cluster, 'c', { zone: 'three' });
  await cluster.drive(cluster.node('a').setBalance({ replicationFactor: 3, paused: true }));
  await joinAll(cluster, 'd', { zone: 'two', labels: ['ssd'] });
  await joinAll(cluster, 'e', { zone: 'three' });
  await cluster.countAll('a');
  return cluster;
}

test('a node that goes is replaced in its zone first, as planned, while the balancer is paused (slow)', async () => {
  await using cluster = await zonedCluster();
  const staying = 'abde'.split('');
  const plan = await cluster.drive(cluster.node('d').setMembers(staying, { plan: true }));
  assert.deepEqual(
    plan.steps.map((step) => `${step.partitionId} ${step.voters.join('')}/${step.learners}`),
    ['0 abde/', '1 abc/e', '1 abe/', '2 abc/e', '2 abe/'],
  );
  await cluster.drive(cluster.node('d').setMembers(staying));
  assert.deepEqual(placesOf(cluster), ['abe/', 'abe/']);
  await cluster.drive(cluster.node('b').leave());
  assert.deepEqual(placesOf(cluster), ['ade/', 'ade/']);
  await cluster.countAll('e');
});

test('a removal waits for a node that is down rather than leave fewer voters (slow)', async () => {
  await using cluster = await zonedCluster();
  const node = cluster.node('a');
  await cluster.drive(node.setMembers({ d: 'removed' }));
  await cluster.crash('e');
  const error = await cluster.driveFailure(node.setMembers({ c: 'removed' }, { timeoutMs: 500 }));
  assert.match(error.message, /e cannot be reached/);
  assert.deepEqual(placesOf(cluster), ['abc/e', 'abc/e']);
});

test('a node that is demoted during a removal does not keep the place of the removed one (slow)', async () => {
  await using cluster = await zonedCluster();
  // Without a replica of partition 0, f does not see the demotion.
  await joinAll(cluster, 'f');
  await cluster.drive(cluster.node('a').setMembers({ f: 'none' }));
  const isPlanned = (): boolean => rosterOf(cluster, 'f').includes('leaving');
  cluster.network.dropWhen(
    ({ from, frame }) =>
      from === 'f' && isPlanned() && frame.items.some(({ kind }) => kind === 'propose'),
  );
  const removal = cluster.node('f').setMembers({ c: 'removed' });
  await cluster.until(isPlanned, 'the removal has chosen e');
  await cluster.drive(cluster.node('a').setMembers({ e: 'learner' }));
  cluster.network.dropWhen(undefined);
  const { partitions } = await cluster.drive(removal);
  assert.deepEqual(placesOf(cluster), ['abd/e', 'abd/e']);
  assert.deepEqual(
    partitions.map(({ voters }) => voters.join('')),
    ['abd', 'abd', 'abd'],
  );
});

test('a partition that is created while a node joins gets that node too (slow)', async () => {
  await using cluster = await counterCluster({
    nodes: 4,
    firstMembers: 3,
    settings: { proposalTimeoutMs: 20_000 },
  });
  await cluster.makeLeader('a', 0);
  const transport = cluster.seat('b').transport ?? assert.fail();
  let late: Frame | undefined;
  cluster.network.dropWhen(({ frame }) => {
    const items = frame.items.filter((item) => item.kind === 'call' && item.topic === 'commit-map');
    if (items.length > 0) late = { ...frame, items };
    return items.length > 0;
  });
  const creation = cluster.node('b').createPartition();
  await cluster.until(() => late !== undefined, 'the members are chosen');
  cluster.network.dropWhen(undefined);
  await joinAll(cluster, 'd');
  transport.send('a', Lane.bulk, late ?? assert.fail());
  assert.deepEqual((await cluster.drive(creation)).voters, ['a', 'b', 'c']);
  assert.deepEqual(placesOf(cluster), ['abcd/', 'abcd/']);
});

test('new partitions go to the emptiest nodes that fit, and a read replica gets all that it may hold (slow)', async () => {
  await using cluster = await zonedCluster();
  const node = cluster.node('b');
  await cluster.drive(node.createPartition({ replicationFactor: 1, labels: ['ssd'] }));
  await joinAll(cluster, 'f', { joinAs: 'learner' });
  await cluster.drive(node.createPartition());
  await cluster.run(3 * electionMs);
  await cluster.crash('e');
  await cluster.drive(node.createPartition({ replicationFactor: 4 }));
  await cluster.run(3 * electionMs);
  assert.deepEqual(placesOf(cluster), ['abc/f', 'abc/f', 'd/', 'ade/f', 'abcd/f']);
  const { nodes, problems } = await explained(cluster);
  assert.deepEqual([nodes[4]?.state, nodes[4]?.zone], ['unreachable', 'three']);
  assert.equal(problems[1], 'partition 5: too few zones: 3 for 4 voters');
});

test('a placement switches balancing on, which follows it and the roles in partition 0 (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, firstMembers: 3 });
  const node = cluster.node('a');
  await joinAll(cluster, 'd', { labels: ['ssd', 'big'] });
  await cluster.countAll('a');
  await cluster.drive(node.setPlacement(1, { labels: ['ssd'] }));
  await balanced(cluster);
  assert.deepEqual(placesOf(cluster), ['d/']);
  await assert.rejects(cluster.drive(cluster.node('d').leave()), {
    code: 'MEMBERSHIP_REFUSED',
    message: /partition 1 .* with the labels ssd/,
  });
  await cluster.drive(node.setMembers({ b: 'learner', c: 'none' }));
  await cluster.drive(node.setPlacement(1, {}));
  await balanced(cluster);
  assert.deepEqual(placesOf(cluster), ['ad/b']);
  await cluster.check();
});

test('a readmitted node gets its replicas back without any move (slow)', async () => {
  await using cluster = await counterCluster({
    nodes: 4,
    firstMembers: 3,
    settings: { replicationFactor: 3 },
  });
  await balanced(cluster);
  await joinAll(cluster, 'd');
  await cluster.countAll('a');
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c');
  await cluster.run(5 * electionMs);
  await cluster.drive(cluster.node('a').readmit('c'));
  await cluster.check();
  assert.deepEqual([placesOf(cluster), stepsOf(cluster)], [['abc/'], []]);
});

test('settings that are invalid or cannot be met are refused, and nothing is committed', async () => {
  await using cluster = await counterCluster({ nodes: 1 });
  const node = cluster.node('a');
  const codeOf = async (call: Promise<unknown>): Promise<unknown> =>
    (await cluster.driveFailure(call)).code;
  const factors = [-1, 1.5, 1_025, '3'].map((replicationFactor) => ({ replicationFactor }));
  for (const bad of [...factors, null, { labels: 'ssd' }, { paused: 1 }, { factor: 3 }]) {
    assert.equal(await codeOf(node.setPlacement(1, bad as never)), 'INVALID_ARGUMENT');
    assert.equal(await codeOf(node.setBalance(bad as never)), 'INVALID_ARGUMENT');
  }
  assert.equal(await codeOf(node.setPlacement(-1, {})), 'UNKNOWN_PARTITION');
  assert.equal(await codeOf(node.setPlacement(0, {})), 'PARTITION_REFUSED');
  assert.equal(await codeOf(node.setPlacement(1, { labels: ['ssd'] })), 'PARTITION_REFUSED');
  assert.equal(await codeOf(node.createPartition({ labels: ['ssd'] })), 'PARTITION_REFUSED');
  await cluster.drive(node.setPlacement(1, { replicationFactor: 1 }, { plan: true }));
  assert.equal(node.partitionMap().version, 0);
});
