// The balancer in clusters of real nodes: when it works, what it moves, and what it does about
// nodes in trouble.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { balanced, explained, hasty, placesOf, stepsOf } from '../../support/balanced-cluster.ts';
import { joinAll } from '../../support/changing-cluster.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import { electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

test('a cluster that asks for nothing commits nothing and moves nothing, until it is resumed (slow)', async () => {
  await using cluster = await counterCluster({
    partitions: 3,
    settings: { zone: 'one', balance: false },
  });
  for (const id of [1, 2, 3]) await cluster.makeLeader('a', id);
  await cluster.drive(cluster.node('b').setBalance({}));
  await cluster.run(5 * electionMs);
  const { state, next, nodes } = await explained(cluster, 'b');
  assert.deepEqual([state, nodes.map((node) => node.leaders)], ['off', [3, 0, 0]]);
  assert.equal(next[0]?.reason, 'a leads 3 partitions, b leads 0');
  assert.equal(cluster.node('a').partitionMap().version, 0);
  await cluster.drive(cluster.node('b').setBalance({ paused: false }));
  assert.deepEqual((await balanced(cluster)).recent, next);
  assert.deepEqual(stepsOf(cluster), next);
});

test('new nodes get their share of replicas and leaders, and no write fails meanwhile (slow)', async () => {
  await using cluster = await counterCluster({
    nodes: 5,
    firstMembers: 3,
    partitions: 5,
    settings: { replicationFactor: 3, balance: false },
  });
  await cluster.run(3 * electionMs);
  await joinAll(cluster, 'de');
  await cluster.run(3 * electionMs);
  assert.equal((await explained(cluster)).state, 'paused');
  assert.deepEqual(placesOf(cluster), Array(5).fill('abc/'));
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 4;
  const end = cluster.beginCounting(['a', 'b', 'e']);
  await cluster.drive(cluster.node('e').setBalance({ paused: false }));
  const { nodes } = await balanced(cluster);
  assert.deepEqual(await end(), []);
  assert.ok(
    nodes.every(({ replicas, leaders }) => replicas >= 2 && leaders <= 2),
    JSON.stringify(nodes),
  );
  await balanced(cluster);
  for (const place of placesOf(cluster)) assert.match(place, /^...\/$/);
  await cluster.check();
});

test('a node with a slow disk loses its leaderships, and gets them back only after its probation (slow)', async () => {
  await using cluster = await counterCluster({
    partitions: 3,
    settings: { balance: true, ...hasty },
  });
  const leadersOfC = async (): Promise<number | undefined> =>
    (await explained(cluster)).nodes[2]?.leaders;
  const writeWith = async (latenciesMs: Record<string, number>): Promise<void> => {
    for (const { nodeId, disk } of cluster.seats.values())
      disk.latencyMs = latenciesMs[nodeId] ?? 0;
    for (let count = 0; count < 12; count++) {
      await cluster.drive(cluster.node('a').route('key').replicate('count', text('key')));
      await cluster.run(electionMs);
    }
  };
  await cluster.makeLeader('c', 0);
  await writeWith({ a: 10, b: 10, c: 15 });
  assert.equal(await leadersOfC(), 1);
  await writeWith({ c: 15 });
  await writeWith({});
  assert.equal(stepsOf(cluster).filter(({ reason }) => reason === 'c is slow').length, 2);
  assert.notEqual(await cluster.leader(0), 'c');
  assert.equal(await leadersOfC(), 0);
  await cluster.run(55 * electionMs);
  assert.equal(await leadersOfC(), 1);
});

test('two busy partitions get different leaders although the numbers are even (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 2, partitions: 4 });
  const node = cluster.node('a');
  for (const id of [1, 2, 3, 4]) await cluster.makeLeader(id <= 2 ? 'a' : 'b', id);
  await cluster.drive(node.setBalance({ paused: false }));
  const batch = Array(50).fill({ type: 'count', data: text('key') });
  for (let count = 0; count < 10; count++) {
    await cluster.drive(Promise.all([1, 2].map((id) => node.replicate(id, batch))));
    await cluster.run(electionMs);
  }
  const { nodes, recent } = await explained(cluster);
  assert.deepEqual(recent.map(({ reason }) => reason).sort(), [
    'b leads 100% less load than a',
    'b leads 3 partitions, a leads 1',
  ]);
  for (const each of nodes)
    assert.ok(
      Math.abs(each.writesPerSecond - 500) < 150 && each.bytesPerSecond > 1_000,
      JSON.stringify(each),
    );
});

test('a node that stays down keeps its replicas for 300 election timeouts (slow)', async () => {
  await using cluster = await counterCluster({
    nodes: 4,
    firstMembers: 3,
    settings: { replicationFactor: 3, ...hasty },
  });
  await balanced(cluster);
  await joinAll(cluster, 'd');
  await cluster.countAll('a');
  await cluster.crash('c');
  await cluster.run(290 * electionMs);
  assert.deepEqual(placesOf(cluster), ['abc/']);
  assert.match((await explained(cluster)).problems.join(), /^c has not answered; start it/);
  await cluster.run(25 * electionMs);
  assert.deepEqual(placesOf(cluster), ['abd/']);
  await cluster.open('c');
  await cluster.check();
});

test('a move that cannot end lets others pass after a while, and is finished after a restart (slow)', async () => {
  await using cluster = await counterCluster({
    nodes: 2,
    firstMembers: 1,
    partitions: 3,
    settings: hasty,
  });
  const node = cluster.node('a');
  await cluster.drive(node.setBalance({ replicationFactor: 1, paused: true }));
  await joinAll(cluster, 'b');
  await cluster.drive(node.setBalance({ replicationFactor: 2, paused: false }));
  cluster.seat('b').disk.hold();
  await cluster.run(30 * electionMs);
  assert.deepEqual(placesOf(cluster), ['a/b', 'a/b', 'a/']);
  assert.deepEqual((await explained(cluster)).problems, [
    'b is slow, or was lately; check its disk and its processor',
    'partitions 1, 2: b must catch up first',
  ]);
  await cluster.run(295 * electionMs);
  assert.deepEqual(placesOf(cluster), ['a/b', 'a/b', 'a/b']);
  await cluster.restart('a');
  cluster.seat('b').disk.release();
  await balanced(cluster);
  assert.deepEqual(placesOf(cluster), ['ab/', 'ab/', 'ab/']);
});

test('logs without a state machine move too, and a report lists 8 next and 32 recent steps (slow)', async () => {
  await using cluster = nodeCluster({
    partitions: 18,
    machine: undefined,
    settings: { replicationFactor: 1, balance: false, ...hasty },
  });
  await cluster.openAll();
  await cluster.run(5 * electionMs);
  assert.equal((await explained(cluster)).next.length, 8);
  await cluster.drive(cluster.node('a').setBalance({ paused: false }));
  const { nodes, recent } = await balanced(cluster);
  assert.deepEqual(
    nodes.map(({ replicas }) => replicas),
    [6, 6, 6],
  );
  assert.deepEqual(recent, stepsOf(cluster).slice(-32));
});

test('a node whose event loop is often blocked loses its leaderships (slow)', async () => {
  await using cluster = await counterCluster({ settings: { balance: true } });
  await cluster.makeLeader('c');
  for (let count = 0; count < 25; count++) {
    cluster.seat('c').clock?.pause();
    await cluster.run(35);
    cluster.seat('c').clock?.resume();
    await cluster.run(15);
  }
  assert.equal(stepsOf(cluster).find(({ partitionId }) => partitionId === 1)?.reason, 'c is slow');
});

test('the balancer and explain hear all nodes, however few calls the application may make (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 5, settings: { queuedEntriesMax: 2 } });
  await cluster.leader();
  const { nodes } = await explained(cluster);
  assert.deepEqual(
    nodes.map(({ state }) => state),
    Array(5).fill('healthy'),
  );
  assert.deepEqual((await cluster.drive(cluster.node('a').explain())).findings, []);
});
