// The cluster for users' tests: calls need no driving, and each accident has the effect it names.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { testCluster } from '../../../test/support/seeded-cluster.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import { defineMachine } from '../../services/machine.ts';

const counter = defineMachine({
  initial: () => ({ total: 0 }),
  apply: (state, amount: number) => (state.total += amount),
});

function add(node: KommanderNode, amount: number): Promise<number> {
  return node.partition(1, counter).replicate(amount, { retry: true });
}

test('nodes keep their data through crashes and restarts, and new ones join (slow)', async () => {
  await using cluster = await testCluster({ stateMachine: counter });
  assert.equal(await add(cluster.node(), 5), 5);
  const leader = await cluster.leaderOf();
  await cluster.crash(leader);
  assert.throws(() => cluster.node(leader), { code: 'INVALID_ARGUMENT' });
  assert.notEqual(await cluster.leaderOf(), leader);
  assert.equal(await add(cluster.node(), 1), 6);
  for (const { nodeId } of cluster.nodes) await cluster.stop(nodeId);
  for (const nodeId of cluster.nodeIds) await cluster.start(nodeId);
  assert.equal(await add(await cluster.start('d'), 1), 7);
});

test('the leader of a machine is found, also while only one node has this definition (slow)', async () => {
  const [other, newer] = [defineMachine(counter.definition), defineMachine(counter.definition)];
  await using cluster = await testCluster({ machines: { counter, other } });
  await cluster.restart('c', { machines: { counter, other: newer } });
  for (const [machine, nodeId] of [
    [counter, 'a'],
    [other, 'b'],
  ] as const) {
    const partitionId = cluster.node().partitionOf('', machine);
    const leader = await cluster.leaderOf(partitionId);
    if (leader !== nodeId) await cluster.node(leader).transferLeadership(partitionId, nodeId);
  }
  assert.deepEqual([await cluster.leaderOf(counter), await cluster.leaderOf(newer)], ['a', 'b']);
  await assert.rejects(
    cluster.leaderOf(() => counter()),
    { code: 'INVALID_ARGUMENT' },
  );
});

test('a restart replaces options, and the next one keeps them', async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const events: string[] = [];
  await cluster.restart('a', { stateMachine: counter, logger: ({ name }) => events.push(name) });
  events.length = 0;
  assert.equal(await add(await cluster.restart('a'), 2), 2);
  assert.ok(events.length > 0);
});

test('an isolated leader commits nothing, and catches up once it is healed (slow)', async () => {
  await using cluster = await testCluster({ stateMachine: counter });
  const leader = await cluster.leaderOf();
  cluster.isolate(leader);
  const isolated = cluster.node(leader).partition(1, counter);
  const failed = assert.rejects(isolated.replicate(100));
  assert.equal(await add(cluster.node(), 1), 1);
  await cluster.advance(10_000);
  await failed;
  cluster.heal();
  await cluster.settle();
  const applied = cluster.nodes.map((node) => node.status().partitions[1]?.lastApplied);
  assert.equal(new Set(applied).size, 1);
  assert.equal(await isolated.read(({ total }) => total), 1);
});

test('a day passes without a change of leader (slow)', async () => {
  await using cluster = await testCluster({ stateMachine: counter });
  const term = (): unknown => cluster.node().status().partitions[1]?.term;
  const [termBefore, startMs] = [term(), cluster.timeMs];
  await cluster.advance(86_400_000);
  assert.equal(Math.round((cluster.timeMs - startMs) / 1_000), 86_400);
  assert.equal(await add(cluster.node(), 1), 1);
  assert.equal(term(), termBefore);
});

test('a steady load does not hold up time or elections (slow)', async () => {
  await using cluster = await testCluster({ stateMachine: counter });
  const leader = await cluster.leaderOf();
  const writer = cluster.node(leader === 'a' ? 'b' : 'a');
  const load = { isOver: false, count: 0 };
  const writing = (async () => {
    for (; !load.isOver; load.count++) await add(writer, 1);
  })();
  await cluster.crash(leader);
  await cluster.advance(500);
  load.isOver = true;
  await writing;
  assert.equal(await add(writer, 0), load.count);
});

test('mistakes and waits in vain end with an error (slow)', async () => {
  await assert.rejects(testCluster({ nodes: 0 }), { details: { option: 'nodes' } });
  await assert.rejects(testCluster({ worker: true } as object), { details: { option: 'worker' } });
  await assert.rejects(testCluster({ tickMs: 0 }), { details: { option: 'tickMs' } });
  await using cluster = await testCluster({ nodes: 2 });
  await assert.rejects(cluster.start('a'), /"a" is not stopped/);
  await assert.rejects(cluster.stop('x'), /the nodes are a, b/);
  await assert.rejects(cluster.advance(-1), { code: 'INVALID_ARGUMENT' });
  for (const nodeId of cluster.nodeIds) await cluster.stop(nodeId);
  await assert.rejects(cluster.leaderOf(), { code: 'WAIT_TIMEOUT' });
});

test('timers fire at their times while hours pass, and may set further timers (slow)', async () => {
  const chime = defineMachine({
    initial: () => ({ times: [] as number[] }),
    commands: {
      ring(state, afterMs: number, { timeMs, setTimer }) {
        state.times.push(timeMs);
        setTimer('next', { afterMs }, 'ring', afterMs);
      },
    },
    queries: {
      minutes: ({ times }) => times.map((ms) => Math.round((ms - Number(times[0])) / 6e4)),
    },
  });
  await using cluster = await testCluster({ stateMachine: chime });
  const service = cluster.node().service(chime);
  await service.ring(900_000);
  await cluster.advance(890_000);
  assert.deepEqual(await service.minutes(), [0]);
  await cluster.advance(10_000);
  assert.deepEqual(await service.minutes(), [0, 15]);
  await cluster.advance(1_860_000);
  assert.deepEqual(await service.minutes(), [0, 15, 30, 45]);
  // A timer that repeats itself quickly does not hold up the time.
  await service.ring(1);
  await cluster.advance(3_600_000);
});
