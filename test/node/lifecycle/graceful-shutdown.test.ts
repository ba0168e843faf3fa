// What a graceful shutdown spares the next start, and the warning about a replay under another
// runtime.

import assert from 'node:assert/strict';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { defineMachine, openNode } from '../../../src/index.ts';
import { instanceOf } from '../../../src/services/machine.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

/** `factor` stands for what a runtime computes in its own way. */
function summing(factor: number) {
  return defineMachine({
    initial: () => ({ sum: 0 }),
    apply(state, added: number) {
      if (added < 0) throw new Error('negative');
      state.sum += factor * added;
    },
  });
}

const [once, twice] = [summing(1), summing(2)];

async function add(cluster: NodeCluster, ...numbers: number[]): Promise<void> {
  const handle = cluster.node('a').partition(1, once);
  await cluster.drive(
    Promise.allSettled(numbers.map((each) => handle.replicate(each, { retry: true }))),
  );
}

async function opened(options: Parameters<typeof nodeCluster>[0] = {}): Promise<NodeCluster> {
  const settings = { stateMachine: once, ...options.settings };
  const cluster = nodeCluster({ nodes: 1, ...options, settings });
  await cluster.openAll();
  return cluster;
}

async function sumUnder(cluster: NodeCluster, nodeId: string, stateMachine = twice) {
  const node = await cluster.restart(nodeId, { stateMachine });
  return await cluster.drive(node.partition(1, stateMachine).read(({ sum }) => sum));
}

function changeRuntime(t: TestContext): void {
  const before = Object.getOwnPropertyDescriptor(process.versions, 'node') ?? {};
  Object.defineProperty(process.versions, 'node', { ...before, value: '99.0.0' });
  t.after(() => Object.defineProperty(process.versions, 'node', before));
}

function warningsOf(cluster: NodeCluster) {
  return cluster.seat('a').observed.filter(({ name }) => name === 'replayed-under-other-runtime');
}

test('a graceful shutdown leaves nothing to replay, on a leader and on a follower (slow)', async (t) => {
  await using cluster = await opened({ nodes: 3 });
  await cluster.makeLeader('a');
  await add(cluster, 1, 2);
  await cluster.run(electionMs);
  for (const nodeId of 'ab') await cluster.close(nodeId);
  changeRuntime(t);
  for (const nodeId of 'ab') assert.equal(await sumUnder(cluster, nodeId), 3);
  assert.deepEqual(warningsOf(cluster), []);
});

test('a replay under another runtime is warned of once, and one under the same is not', async (t) => {
  await using cluster = await opened();
  await add(cluster, 1, 2);
  assert.equal(await sumUnder(cluster, 'a', once), 3);
  assert.deepEqual(warningsOf(cluster), []);
  const { node: version } = process.versions;
  changeRuntime(t);
  for (let count = 0; count < 2; count++) assert.equal(await sumUnder(cluster, 'a'), 6);
  const [warning, ...more] = warningsOf(cluster);
  assert.deepEqual([warning?.level, warning?.fields.partitionIds, more], ['warn', [1], []]);
  assert.ok(String(warning?.fields.before).startsWith(`Node.js ${version} with SQLite`));
  assert.match(String(warning?.fields.now), /^Node.js 99.0.0 /);
});

test('of the entries beyond the commit index, only a command is a reason for the warning', async (t) => {
  const clusters = [await opened({ nodes: 3 }), await opened({ nodes: 3 })];
  for (const [at, cluster] of clusters.entries()) {
    t.after(() => cluster[Symbol.asyncDispose]());
    await cluster.makeLeader('a');
    for (const nodeId of 'bc') await cluster.crash(nodeId);
    const node = cluster.node('a');
    void (at === 0 ? node.checkpoint(1) : node.partition(1, once).replicate(1)).catch(() => {});
    await cluster.run(electionMs);
    const { lastIndex = 0, commitIndex = 0 } = node.status().partitions[1] ?? {};
    assert.ok(lastIndex > commitIndex);
    await cluster.close('a');
  }
  changeRuntime(t);
  for (const cluster of clusters) await cluster.open('a');
  assert.deepEqual(
    clusters.map((cluster) => warningsOf(cluster).length),
    [0, 1],
  );
});

test('a machine of bytes is replayed after a graceful shutdown, with the warning', async (t) => {
  await using cluster = nodeCluster({ nodes: 1 });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').replicate(1, 't', text('x'), { retry: true }));
  await cluster.close('a');
  changeRuntime(t);
  const node = await cluster.open('a');
  assert.equal(node.status().partitions[1]?.log.checkpointIndex, 0);
  assert.equal(warningsOf(cluster).length, 1);
});

test('a program that listens to replays still gets them', async () => {
  await using cluster = await opened();
  cluster.node('a').on('entryRestored', () => {});
  await add(cluster, 1, 2);
  await cluster.close('a');
  assert.equal(await sumUnder(cluster, 'a'), 6);
});

test('feeds keep their entries and outcomes, and stops do not put the checkpoint off (slow)', async () => {
  await using cluster = await opened({ settings: { trailingEntries: 0, checkpointEntries: 40 } });
  const logOf = () => cluster.node('a').status().partitions[1]?.log;
  for (const numbers of [[1, -1], [], [-2, 2]]) {
    for (const each of numbers) await add(cluster, each);
    await cluster.close('a');
    await cluster.open('a');
  }
  const outcomes: string[] = [];
  await cluster.drive(
    (async () => {
      for await (const { outcome } of cluster.node('a').partition(1, once).entries({ from: 1 }))
        if (outcomes.push(outcome) === 4) break;
    })(),
  );
  assert.deepEqual(outcomes, ['applied', 'refused', 'refused', 'applied']);
  assert.equal(logOf()?.checkpointIndex, 0);
  for (let count = 0; count < 8; count++) {
    for (let at = 0; at < 4; at++) await add(cluster, 1);
    await cluster.run(electionMs);
    await cluster.close('a');
    await cluster.open('a');
  }
  assert.ok((logOf()?.checkpointIndex ?? 0) > 0);
  assert.equal(await sumUnder(cluster, 'a', once), 35);
});

test('a partition whose refusals exceed what a stop stores is replayed (slow)', async () => {
  // Sixteen of these lists fit into the bound of 262,144.
  const [partitions, refusedCount] = [17, 16_000];
  const machines: ReturnType<typeof once>[] = [];
  const stateMachine = () => machines[machines.push(once()) - 1] as ReturnType<typeof once>;
  await using cluster = await opened({ settings: { stateMachine, partitions } });
  const ids = Array.from({ length: partitions }, (_, at) => at + 1);
  const { type, data } = once.encode(1);
  await cluster.drive(
    Promise.all(ids.map((id) => cluster.node('a').replicate(id, type, data, { retry: true }))),
  );
  const refused = Array.from({ length: refusedCount }, (_, at) => at + 1);
  for (const machine of machines) instanceOf(machine)?.outcomes.refused.push(...refused);
  await cluster.close('a');
  const node = await cluster.open('a', { stateMachine: twice });
  const reading = ids.map((id) => node.partition(id, twice).read(({ sum }) => sum));
  const sums = await cluster.drive(Promise.all(reading));
  assert.deepEqual(
    sums.sort((a, b) => a - b),
    [...Array<number>(partitions - 1).fill(1), 2],
  );
});

test('a snapshot that fails or never ends costs the stop a bounded time, and no write (slow)', async () => {
  for (const snapshot of [() => assert.fail('odd'), () => new Promise<never>(() => {})]) {
    const stateMachine = () => ({ ...once(), snapshot });
    await using cluster = await opened({ settings: { stateMachine } });
    const { type, data } = once.encode(3);
    await cluster.drive(cluster.node('a').replicate(1, type, data, { retry: true }));
    const beganMs = cluster.time.monotonicMs();
    await cluster.close('a');
    assert.ok(cluster.time.monotonicMs() - beganMs < 4_500);
    assert.equal(await sumUnder(cluster, 'a'), 6);
  }
});

test('a node in a worker thread leaves nothing to replay, and keeps the outcomes (slow)', async (t) => {
  const options = { data: temporaryDirectory(t), worker: true, logger() {} };
  const before = await openNode({ ...options, stateMachine: once });
  for (const each of [3, -1])
    await before
      .partition(1, once)
      .replicate(each, { retry: true })
      .catch(() => {});
  await before.close();
  await using node = await openNode({ ...options, stateMachine: twice });
  const handle = node.partition(1, twice);
  assert.equal(await handle.read(({ sum }) => sum), 3);
  const outcomes: string[] = [];
  for await (const { outcome } of handle.entries({ from: 1 }))
    if (outcomes.push(outcome) === 2) break;
  assert.deepEqual(outcomes, ['applied', 'refused']);
});
