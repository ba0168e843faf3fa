// Writes and reads by key: the fence against old maps, and nodes without a replica.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import type { WantedMembers } from '../../../src/node/shared/api/node.ts';
import { type CounterCluster, counterCluster, keys } from '../../support/counter-cluster.ts';
import { codeOf, text } from '../../support/node-cluster.ts';

const key = 'key-3';
const moved = { code: 'PARTITION_MOVED', retryable: true, mayHaveCommitted: false };

test('a write or read for a partition that has lost its key is refused (slow)', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(1, { at: key }));
  await assert.rejects(node.replicate(1, 'count', text(key), { key }), moved);
  await assert.rejects(node.read(1, { key }), moved);
  await cluster.drive(node.read(2, { key }));
  await cluster.drive(node.mergePartitions(1, 2));
  await assert.rejects(node.replicate(2, 'count', text(key)), moved);
  await cluster.check();
});

/** On these nodes, machines give no range before `mayGive` resolves. */
function withSlowSplits(nodeIds: string, mayGive: Promise<void>): Promise<CounterCluster> {
  return counterCluster({}, (machine, nodeId) => ({
    ...machine,
    async snapshotRange(range) {
      if (nodeIds.includes(nodeId)) await mayGive;
      return machine.snapshotRange?.(range) ?? assert.fail();
    },
  }));
}

test('a leader that applies its split late follows the one that the new partition has elected (slow)', async () => {
  const { promise: mayGive, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSplits('a', mayGive);
  await cluster.makeLeader('a', 1);
  await cluster.drive(cluster.node('b').splitPartition(1));
  const elected = await cluster.leader(2);
  resolve();
  await cluster.countAll('a');
  assert.equal(await cluster.leader(2), elected);
  await cluster.check();
});

test('a later leader of the source does not lead the new partition in the term of the split (slow)', async () => {
  const { promise: mayGive, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSplits('bc', mayGive);
  await cluster.makeLeader('a', 1);
  const split = cluster.node('a').splitPartition(1);
  await cluster.run(50);
  assert.ok(cluster.node('a').isLeader(2));
  await cluster.makeLeader('b', 1);
  resolve();
  await cluster.drive(split);
  await cluster.countAll('b');
  await cluster.check();
});

test('writes and reads that are under way during a split are refused, on the leader and on a follower (slow)', async () => {
  const { promise: mayGive, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSplits('abc', mayGive);
  await cluster.makeLeader('a', 0);
  await cluster.makeLeader('b', 1);
  const split = cluster.node('a').splitPartition(1, { at: key });
  await cluster.until(() => cluster.node('a').partitionMap().version > 0, 'the split begins');
  // The map keeps the former owner.
  cluster.network.dropWhen(({ frame }) => frame.items.some(({ kind }) => kind === 'callResponse'));
  await cluster.run(50);
  const calls = cluster.nodeIds
    .map((nodeId) => cluster.node(nodeId))
    .flatMap((node) => [
      assert.rejects(node.replicate(node.partitionOf(key), 'count', text(key)), moved),
      assert.rejects(node.read(1), moved),
      assert.rejects(node.read(1, { consistency: 'local' }), moved),
    ]);
  await cluster.run(20);
  cluster.network.dropWhen(undefined);
  resolve();
  await cluster.drive(Promise.all([split, ...calls]));
  await cluster.check();
});

test('the map gets the new owner while the replicas still split, and calls by that map wait for them (slow)', async () => {
  const { promise: mayGive, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSplits('abc', mayGive);
  await cluster.countAll('a');
  const node = cluster.node('a');
  const split = node.splitPartition(1, { at: key });
  await cluster.until(() => node.partitionOf(key) === 2, 'the map has the new owner', 1_000);
  const reading = node.route(key).read((id) => cluster.machine('a', id).counts.has(key));
  const end = cluster.beginCounting(['a', 'b', 'c']);
  await cluster.run(500);
  resolve();
  await cluster.drive(split);
  assert.deepEqual([await end(), await cluster.drive(reading)], [[], true]);
  await cluster.check();
});

test('a node that lags behind a split does not wait for a replica that is placed elsewhere', async () => {
  const { promise: mayGive, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSplits('c', mayGive);
  const node = cluster.node('a');
  await cluster.makeLeader('a');
  await cluster.drive(node.setBalance({ replicationFactor: 2, paused: true }));
  await cluster.drive(node.splitPartition(1, { at: key }));
  await cluster.drive(node.setMembers({ c: 'none' }, { partitions: [2] }));
  const write = cluster.node('c').route(key).replicate('count', text(key));
  const { partitionId, result } = await cluster.drive(write).finally(resolve);
  assert.deepEqual([partitionId, result], [2, 1]);
});

test('a reader is called again when its range has moved while it read', async () => {
  await using cluster = await counterCluster();
  await cluster.countAll('a');
  const node = cluster.node('a');
  const seen: unknown[] = [];
  const reading = node.route(key).read(async (id) => {
    if (id === 1) await node.splitPartition(1, { at: key });
    seen.push(id);
    return cluster.machine('a', id).counts.get(key);
  });
  assert.deepEqual([await cluster.drive(reading), seen], [1, [1, 2]]);
});

test('with prefix routing, a split leaves the keys of a prefix together', async () => {
  await using cluster = await counterCluster({ settings: { keyRouting: 'prefix' } });
  const node = cluster.node('a');
  const orders = keys.map((each) => `shop/7/${each}`);
  await cluster.drive(
    Promise.all(orders.map((each) => node.route(each).replicate('count', text(each)))),
  );
  await cluster.drive(node.splitPartition(1, { at: 'shop/7/any' }));
  await cluster.drive(node.read(2));
  assert.deepEqual([...cluster.machine('a', 2).counts.keys()], orders);
  await assert.rejects(cluster.restart('c', { keyRouting: 'key' }), {
    code: 'INVALID_OPTION',
    message: /formed with 'prefix'/,
  });
});

/** "a" leads, and "c" has no replica. */
async function withOutsider(...given: Parameters<typeof counterCluster>): Promise<CounterCluster> {
  const cluster = await counterCluster(...given);
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.drive(cluster.node('c').route(key).query(text(key)));
  return cluster;
}

test('a node without a replica gets the results and answers of the leader', async () => {
  const results = [Uint8Array.of(7), { sold: ['a'] }, undefined];
  await using cluster = await withOutsider({}, (machine) => ({
    ...machine,
    apply: (entries) => entries.map(({ data }) => results[data[0] ?? 0]),
  }));
  const route = cluster.node('c').route(key);
  const entries = results.map((_, at) => ({ type: 'pick', data: Uint8Array.of(at) }));
  assert.deepEqual((await cluster.drive(route.replicate(entries))).result, results);
  assert.equal(utf8Text((await cluster.drive(route.query(text(key)))).answer), '0');
  await assert.rejects(cluster.drive(route.query(Uint8Array.of(0xff))), {
    code: 'REQUEST_REFUSED',
  });
  await assert.rejects(
    route.read(() => 1),
    { code: 'NO_REPLICA' },
  );
  await assert.rejects(route.replicate(entries, { forward: false }), { code: 'NO_REPLICA' });
});

test('a write whose answer was lost is not repeated, and only so many wait for other nodes', async () => {
  await using cluster = await withOutsider({ settings: { queuedEntriesMax: 2 } });
  cluster.network.setLink('a', 'c', 'drop');
  const write = (): Promise<unknown> =>
    cluster.node('c').route(key).replicate('count', text(key), { timeoutMs: 80 });
  const unknown = { code: 'PEER_UNAVAILABLE', mayHaveCommitted: true };
  const waiting = [assert.rejects(write(), unknown), assert.rejects(write(), unknown)];
  await assert.rejects(write(), { code: 'QUEUE_FULL' });
  await cluster.drive(Promise.all(waiting));
  assert.equal(cluster.machine('a', 1).counts.get(key), 2);
});

test('a route gives up at its deadline, on its signal, when too many pause, and when the node closes', async () => {
  await using cluster = await withOutsider({ settings: { queuedEntriesMax: 3 } });
  cluster.isolate(['c'], 'cut');
  await cluster.run(20);
  const aborter = new AbortController();
  const [late, aborted, closed, surplus] = [
    { timeoutMs: 50 },
    { signal: aborter.signal },
    {},
    {},
  ].map((options) =>
    cluster.node('c').route(key).replicate('count', text(key), options).catch(codeOf),
  );
  assert.equal(await surplus, 'NO_LEADER');
  await cluster.run(51);
  assert.equal(await late, 'NO_LEADER');
  aborter.abort();
  assert.equal(await aborted, 'ABORTED');
  await cluster.close('c');
  assert.equal(await closed, 'NODE_CLOSED');
});

test('an answer that does not fit into a frame is an error at once', async () => {
  const frameBytesMax = 2_000_000;
  await using cluster = await withOutsider({}, (machine) => ({
    ...machine,
    query: (request) => new Uint8Array(request.byteLength === 0 ? frameBytesMax : 1),
  }));
  await cluster.restart('a', { transport: { ...cluster.network.transport(), frameBytesMax } });
  await cluster.until(() => cluster.node('a').leaderOf(1) !== undefined, 'there is a leader');
  await cluster.drive(cluster.node('a').transferLeadership(1, 'a'));
  await assert.rejects(cluster.drive(cluster.node('c').query(1, new Uint8Array(0)), 500), {
    code: 'REQUEST_REFUSED',
    message: /ask a node with a replica/,
  });
});

test('a node without a replica transfers the leadership', async () => {
  await using cluster = await withOutsider();
  const node = cluster.node('c');
  await assert.rejects(cluster.drive(node.transferLeadership(1, 'c')), {
    code: 'TRANSFER_REFUSED',
  });
  await cluster.drive(node.transferLeadership(1, 'b'));
  assert.deepEqual([cluster.node('b').isLeader(1), node.leaderOf(1)], [true, 'b']);
});

for (const wanted of [{ c: 'none' }, { c: 'none', d: 'voter' }] as const) {
  test(`no write fails on a node whose replica is ${'d' in wanted ? 'replaced' : 'removed'}`, async () => {
    await using cluster = await counterCluster({ nodes: 4 });
    await cluster.makeLeader('a');
    const change = (roles: WantedMembers): Promise<unknown> =>
      cluster.drive(cluster.node('a').setMembers(roles, { partitions: [1] }));
    await change({ d: 'learner' });
    for (const [nodeId, { disk }] of cluster.seats) disk.latencyMs = nodeId === 'c' ? 7 : 2;
    const end = cluster.beginCounting(['c']);
    await cluster.run(30);
    await change(wanted);
    assert.deepEqual(await end(), []);
  });
}
