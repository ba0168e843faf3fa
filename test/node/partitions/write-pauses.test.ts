// How long splits, merges and moved leaders interrupt writes, counted in steps: a message and a
// sync take one each. A tick takes fifty, so a change that waits for one fails. An undisturbed
// write takes up to six.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type CounterCluster, counterCluster, withCopies } from '../../support/counter-cluster.ts';
import { text } from '../../support/node-cluster.ts';

const stepMs = 4;
/** One in each half of the hashes. */
const keys = ['key-1', 'key-3'];

/** `d` drives the changes. `a`, `b` and `c` hold the keys. `e` has no replica at all. */
async function steppingCluster(partitions: number): Promise<CounterCluster> {
  const settings = { tickMs: 50 * stepMs, electionTicks: 5 };
  const cluster = await counterCluster({ nodes: 5, partitions, settings }, withCopies);
  for (const [id, leader] of ['d', 'a', 'b'].slice(0, partitions + 1).entries()) {
    await cluster.makeLeader(leader, id);
    const members = { d: id === 0 ? 'voter' : 'none', e: 'none' } as const;
    await cluster.drive(cluster.node(leader).setMembers(members, { partitions: [id] }));
  }
  await cluster.countAll('d');
  await cluster.countAll('e');
  for (const seat of cluster.seats.values()) {
    const transport = must(seat.transport, 'the node runs');
    const send = transport.send.bind(transport);
    seat.disk.latencyMs = stepMs;
    transport.send = (...given) => {
      cluster.time.setTimer(stepMs, () => send(...given));
      return true;
    };
  }
  return cluster;
}

/**
 * Writes both keys through every node, until each write that `isDone` has met is answered.
 * @returns the steps of the longest
 */
async function longestWrite(cluster: CounterCluster, isDone: () => boolean): Promise<number> {
  let longestMs = 0;
  const write = async (nodeId: string, key: string): Promise<void> => {
    for (let isLast = false; !isLast;) {
      isLast = isDone();
      const beganMs = cluster.time.monotonicMs();
      await cluster.node(nodeId).route(key).replicate('count', text(key));
      longestMs = Math.max(longestMs, cluster.time.monotonicMs() - beganMs);
    }
  };
  await cluster.drive(
    Promise.all(cluster.nodeIds.flatMap((nodeId) => keys.map((key) => write(nodeId, key)))),
  );
  return longestMs / stepMs;
}

function isHandedOver(cluster: CounterCluster): boolean {
  return cluster.node('d').partitionMap().changes[0]?.phase === 'settling';
}

test('no write takes more than 16 steps during a split (slow)', async () => {
  await using cluster = await steppingCluster(1);
  void Promise.allSettled([cluster.node('d').splitPartition(1)]);
  const steps = await longestWrite(cluster, () => isHandedOver(cluster));
  assert.ok(steps <= 16, `${steps}`);
});

test('no write takes more than 28 steps during a merge (slow)', async () => {
  await using cluster = await steppingCluster(2);
  void Promise.allSettled([cluster.node('d').mergePartitions(1, 2)]);
  const steps = await longestWrite(cluster, () => isHandedOver(cluster));
  assert.ok(steps <= 28, `${steps}`);
});

test('no write takes more than 13 steps while the leader moves (slow)', async () => {
  await using cluster = await steppingCluster(1);
  cluster.time.setTimer(10 * stepMs, () => void cluster.node('a').transferLeadership(1, 'b'));
  const steps = await longestWrite(cluster, () => cluster.node('b').isLeader(1));
  assert.ok(steps <= 13, `${steps}`);
});
