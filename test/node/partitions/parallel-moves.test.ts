// The balancer makes many moves at once: their bounds, and what holds in the middle of them.
// Slow: clusters that grow from three nodes to nine.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { receivesMax } from '../../../src/cluster/move-schedule.ts';
import type { NodeOptions } from '../../../src/index.ts';
import { makeMove } from '../../../src/node/control/balance/moves.ts';
import { balanced, giveUp, placesOf, stepsOf } from '../../support/balanced-cluster.ts';
import { joinAll, membersOf } from '../../support/changing-cluster.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { electionMs } from '../../support/node-cluster.ts';

const timeouts = { tickMs: 20, electionTicks: 5 };
const zoneOf = (nodeId: string): string => `zone-${nodeId.charCodeAt(0) % 3}`;

/**
 * Three nodes with all 18 partitions, and six empty ones. The balancer, on a, has just been
 * resumed.
 */
async function growingCluster(more: Partial<NodeOptions> = {}): Promise<CounterCluster> {
  const settings = { ...timeouts, replicationFactor: 3, balance: false, ...more };
  const cluster = await counterCluster({ nodes: 9, firstMembers: 3, partitions: 18, settings });
  for (const nodeId of 'abc') await cluster.restart(nodeId, { zone: zoneOf(nodeId) });
  await cluster.countAll('a');
  await cluster.run(3 * electionMs);
  for (const nodeId of 'defghi') await joinAll(cluster, nodeId, { zone: zoneOf(nodeId) });
  await cluster.makeLeader('a', 0);
  await cluster.drive(cluster.node('a').setBalance({ paused: false }));
  return cluster;
}

function learnersOf(cluster: CounterCluster): string[] {
  return placesOf(cluster).flatMap((place) => place.split('/')[1] || []);
}

function loseEntries(cluster: CounterCluster, nodeIds: string): void {
  cluster.network.dropWhen(
    ({ to, frame }) =>
      nodeIds.includes(to) &&
      frame.items.some(
        (item) =>
          item.kind === 'raft' && item.partitionId > 0 && item.message.type === 'appendEntries',
      ),
  );
}

test('a node whose copies never end gets a bounded number, and holds up no other node', async () => {
  await using cluster = await growingCluster();
  loseEntries(cluster, 'i');
  await cluster.run(25 * electionMs);
  assert.deepEqual(learnersOf(cluster), Array(receivesMax).fill('i'));
  for (const nodeId of 'defgh')
    assert.ok(
      placesOf(cluster).filter((place) => place.includes(nodeId)).length >= 5,
      `${nodeId} in ${placesOf(cluster)}`,
    );
});

test('a pause, a new balancer and the zones hold in the middle of many moves', async () => {
  await using cluster = await growingCluster();
  const untilMoving = async (): Promise<void> => {
    const { length } = stepsOf(cluster);
    await cluster.until(() => stepsOf(cluster).length > length, 'a move is made');
  };
  const broken: string[] = [];
  for (const nodeId of cluster.nodeIds)
    cluster
      .node(nodeId)
      .on('membershipChanged', ({ partitionId, confState: { voters, learners } }) => {
        const zones = new Set(voters.map((replicaId) => replicaId % 3));
        if (partitionId > 0 && (zones.size < 3 || voters.length + learners.length > 4))
          broken.push(`${partitionId}: ${voters}/${learners}`);
      });
  await untilMoving();
  await cluster.drive(cluster.node('b').setBalance({ paused: true }));
  const queue = [...(cluster.seat('a').layers?.control.balance.watch?.queue ?? [])];
  const waiting = queue.filter(({ state }) => state === 'waiting');
  assert.ok(waiting.length > 0 && queue.length - waiting.length > 4);
  await cluster.run(3 * electionMs);
  assert.ok(waiting.every(({ state }) => state === 'dropped'));
  await cluster.drive(cluster.node('b').setBalance({ paused: false }));
  await untilMoving();
  await cluster.makeLeader('e', 0);
  await cluster.countAll('h');
  const { nodes } = await balanced(cluster);
  assert.deepEqual(
    nodes.map(({ replicas }) => replicas),
    Array(9).fill(6),
  );
  assert.deepEqual(broken, []);
  await cluster.check(5 * electionMs);
});

test('a partition that has lost a voter is not moved for balance, and is then repaired', async () => {
  await using cluster = await growingCluster();
  await cluster.until(() => stepsOf(cluster).length > 0, 'a move is made');
  const queue = [...(cluster.seat('a').layers?.control.balance.watch?.queue ?? [])];
  const endangered = queue.filter(
    ({ state, move }) =>
      state === 'waiting' && move.kind === 'replica' && move.partition.voters.includes('c'),
  );
  await cluster.crash('c');
  await cluster.run(3 * electionMs);
  assert.deepEqual([...new Set(endangered.map(({ state }) => state))], ['dropped']);
  const { move, plannedFingerprint } = must(endangered[0], 'a move was waiting');
  const { control } = must(cluster.seat('a').layers, 'the node runs');
  const refusal = await cluster.driveFailure(makeMove(control, move, plannedFingerprint));
  assert.match(refusal.message, /one of its voters cannot be reached/);
  await giveUp(cluster, 'c');
  await cluster.run(8 * electionMs);
  assert.doesNotMatch(placesOf(cluster).join(), /c/);
});

test('a change of the members gives no node more than eight new replicas at a time', async () => {
  await using cluster = await counterCluster({
    nodes: 10,
    firstMembers: 3,
    partitions: 12,
    settings: timeouts,
  });
  await joinAll(cluster, 'defghij', { joinAs: 'none' });
  loseEntries(cluster, 'j');
  await cluster.driveFailure(
    cluster.node('a').setMembers({ j: 'voter' }, { timeoutMs: 3 * electionMs }),
  );
  assert.equal(learnersOf(cluster).length, 8);
});

test('a standby takes over the vote of a node that fails in the middle of many moves', async () => {
  await using cluster = await growingCluster({ voters: 7 });
  await cluster.until(() => stepsOf(cluster).length > 0, 'a move is made');
  await cluster.crash('c');
  await cluster.run(30 * electionMs);
  const [voters = ''] = (membersOf(cluster)[0] ?? '').split('/');
  assert.match(voters, /^[^c]{7}$/);
  for (const place of placesOf(cluster)) assert.match(place, new RegExp(`^[${voters}]{3}/`));
  await cluster.countAll('a');
});
