// A node that closes hands its consumers over to the other nodes, within a bounded time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { handOverLimits } from '../../../src/node-services/events/closing.ts';
import { follow } from '../../support/counters.ts';
import { codeOf, electionMs } from '../../support/node-cluster.ts';
import { outbox } from '../../support/outbox.ts';

type Cluster = Awaited<ReturnType<typeof outbox>>;

const leaseMs = 30_000;
const handOverMsMax = handOverLimits.handlersMs;

/** Node `b` handles `a1`, and `a2` waits behind it. Node `c` would go on. */
async function busyCluster(handle: (cluster: Cluster) => unknown) {
  const cluster = await outbox({ nodes: 3 });
  await cluster.makeLeader('a');
  const first = cluster.consume(() => handle(cluster), { nodeId: 'b', leaseMs });
  await cluster.run(50);
  await cluster.send('say', ['a1', 'a2']);
  await cluster.until(() => first.seen.length > 0, 'the first event');
  const second = cluster.consume(() => {}, { nodeId: 'c', leaseMs });
  return Object.assign(cluster, { first, second });
}

async function closingMs(cluster: Cluster): Promise<number> {
  const beganMs = cluster.time.monotonicMs();
  await cluster.drive(cluster.node('b').close(), 2 * handOverMsMax);
  return cluster.time.monotonicMs() - beganMs;
}

test('a node that closes finishes its handlers, and another goes on at once without a repetition (slow)', async () => {
  await using cluster = await busyCluster(({ time }) => sleep(time, 1_000));
  await closingMs(cluster);
  await cluster.drive(cluster.first.ended);
  await cluster.run(electionMs);
  assert.deepEqual([cluster.first.seen, cluster.second.seen], [['a1#1'], ['a2#1']]);
});

test('a handler that hangs delays the closing for a bounded time, and keeps its claim (slow)', async () => {
  await using cluster = await busyCluster(() => new Promise(() => {}));
  const ms = await closingMs(cluster);
  assert.ok(ms >= handOverMsMax && ms < handOverMsMax + 1_000, `${ms} ms`);
  await cluster.run(2_000);
  assert.deepEqual(cluster.second.seen, []);
});

test('a node without a quorum does not wait for its consumers (slow)', async () => {
  await using cluster = await busyCluster(() => new Promise(() => {}));
  cluster.isolate(['b'], 'cut');
  await cluster.run(10 * electionMs);
  assert.ok((await closingMs(cluster)) < handOverMsMax / 2);
});

/** Closes all nodes together, while the leader's consumer handles an event. @returns the time */
async function closeAllMs(handle: (cluster: Cluster) => unknown): Promise<number> {
  await using cluster = await outbox({ nodes: 3 });
  await cluster.makeLeader('b');
  const { seen } = cluster.consume(() => handle(cluster), { nodeId: 'b', leaseMs });
  await cluster.send('say', ['a1']);
  await cluster.until(() => seen.length > 0, 'the first event');
  const others = Promise.all(['a', 'c'].map((nodeId) => cluster.node(nodeId).close()));
  const ms = await closingMs(cluster);
  await cluster.drive(others);
  return ms;
}

test('when all nodes close together, they wait for a handler, but not for a quorum (slow)', async () => {
  const ms = await closeAllMs(({ time }) => sleep(time, 400));
  assert.ok(ms > 350 && ms < 600, `${ms} ms`);
});

test('when all nodes close together, the write of a handler fails at once (slow)', async () => {
  let code: unknown;
  const ms = await closeAllMs(async (cluster) => {
    await sleep(cluster.time, 50);
    code = await cluster.node('b').service(cluster.machine).say('b1').catch(codeOf);
  });
  assert.deepEqual([code, ms < 300], ['NODE_CLOSED', true], `${ms} ms`);
});

test('when all nodes close together, a handler that hangs is waited for as long as usual (slow)', async () => {
  const ms = await closeAllMs(() => new Promise(() => {}));
  assert.ok(ms >= handOverMsMax && ms < handOverMsMax + 200, `${ms} ms`);
});

test('nodes that close together do not hand their partitions to each other (slow)', async () => {
  const settings = { replicationFactor: 3, electionTicks: 100 };
  await using cluster = await outbox({ nodes: 5, partitions: 4, settings });
  const consumers = ['a', 'b', 'c'].map((nodeId) =>
    cluster.consume(() => sleep(cluster.time, 200), { nodeId, consumer: nodeId, leaseMs }),
  );
  await cluster.run(1_000);
  await cluster.send('say', 'abcdefgh'.split(''));
  await cluster.until(() => consumers.every(({ seen }) => seen.length > 0), 'the first events');
  const beganMs = cluster.time.monotonicMs();
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => cluster.node(id).close())));
  const ms = cluster.time.monotonicMs() - beganMs;
  assert.ok(ms < 1_000, `${ms} ms`);
});

test('a consumer does not wait for a partition whose other voters have stopped (slow)', async () => {
  await using cluster = await outbox({ nodes: 5 });
  await cluster.drive(cluster.node('a').setMembers({ d: 'none', e: 'none' }, { partitions: [1] }));
  const handling = Promise.withResolvers<void>();
  const { seen } = cluster.consume(() => handling.promise, { nodeId: 'b', leaseMs });
  await cluster.send('say', ['a1']);
  await cluster.until(() => seen.length > 0, 'the first event');
  for (const nodeId of ['a', 'c']) await cluster.close(nodeId);
  handling.resolve();
  const ms = await closingMs(cluster);
  assert.ok(ms < 500, `${ms} ms`);
});

test('a handler that closes its node does not wait for itself (slow)', async () => {
  let ms: number | undefined;
  await using cluster = await busyCluster(async (own) => {
    const beganMs = own.time.monotonicMs();
    await own.node('b').close();
    ms = own.time.monotonicMs() - beganMs;
  });
  await cluster.until(() => ms !== undefined, 'the closing', 2 * handOverMsMax);
  assert.ok((ms ?? Infinity) < handOverMsMax / 2, `${ms} ms`);
});

test('a subscription with a consumer is handed over too, and ends with NODE_CLOSED (slow)', async () => {
  await using cluster = await outbox({ nodes: 3 });
  await cluster.makeLeader('a');
  const subscribe = (nodeId: string) =>
    follow(cluster.node(nodeId).subscribe(cluster.machine, { consumer: 'mails', leaseMs }), () =>
      sleep(cluster.time, 1_000),
    );
  const first = subscribe('b');
  await cluster.run(50);
  await cluster.send('say', ['a1', 'a2']);
  await cluster.until(() => first.items.length > 0, 'the first event');
  const second = subscribe('c');
  await closingMs(cluster);
  await cluster.run(electionMs);
  const texts = [first, second].map(({ items }) => items.map(({ event }) => event.data));
  assert.deepEqual([texts, first.error?.code], [[['a1'], ['a2']], 'NODE_CLOSED']);
});

test('an iterator that is left at an item delays the closing only briefly (slow)', async () => {
  await using cluster = await outbox({ nodes: 3, journal: { keptBytes: 1_024 } });
  await cluster.makeLeader('a');
  await cluster.send('say', ['a1']);
  await cluster.drive(cluster.node('b').subscribe(cluster.machine, { consumer: 'mails' }).next());
  assert.ok((await closingMs(cluster)) < handOverLimits.loopMs + 1_000);
});
