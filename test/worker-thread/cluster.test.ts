// One real cluster for all tests, since a thread is costly to start: a and b have the option
// `worker`, and c has not.
// Slow: its nodes are threads, and it waits for real time-outs.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { staticDiscovery } from '../../src/discovery/static.ts';
import {
  isKommanderError,
  type KeyMove,
  type KommanderNode,
  openNode,
  saveBackup,
} from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { freeMembers } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { until } from '../support/until.ts';
import { block, blockUntil, counts } from './machines.ts';

const directory = mkdtempSync(path.join(tmpdir(), 'kommander-worker-'));
const members = await freeMembers(['a', 'b', 'c']);
const recipesId = 2;
const opening = Object.entries(members).map(([nodeId, listen]) =>
  openNode({
    nodeId,
    listen,
    worker: nodeId !== 'c',
    wal: durableWal({ path: path.join(directory, nodeId) }),
    transport: socketTransport(),
    discovery: staticDiscovery(members),
    stateMachine: (id) => (id === recipesId ? recipeMachine : counts)(),
    proposalTimeoutMs: 30_000,
  }),
);
const nodes = await Promise.all(opening);
await allReady(nodes.map((node) => ({ node })));
const [a, b, c] = nodes as [KommanderNode, KommanderNode, KommanderNode];
after(async () => {
  await Promise.all(nodes.map((node) => node.close()));
  rmSync(directory, { recursive: true });
});

async function lead(node: KommanderNode, id: number): Promise<void> {
  await node.read(id);
  await node.transferLeadership(id, node.nodeId, { timeoutMs: 30_000 });
  await Promise.all(nodes.map((each) => each.read(id)));
}

const termOf = (node: KommanderNode, id: number) => node.status().partitions[id]?.term;

test('a leader whose event loop is blocked for three seconds stays in office, but only with the option', async () => {
  await Promise.all([lead(a, 1), lead(c, 0)]);
  const term = termOf(a, 1);
  const writing = a.partition(1, counts).replicate('blocked');
  assert.equal(b.status().partitions[0]?.leader, 'c');
  block(3_000);
  blockUntil(() => a.isLeader(0) || b.isLeader(0));
  assert.deepEqual(await writing, { count: 1 });
  await c.read(1);
  for (const node of nodes) assert.deepEqual([node.leaderOf(1), termOf(node, 1)], ['a', term]);
});

test('locks and leader tasks pass from node to node', async () => {
  await lead(a, 0);
  await a.createPartition();
  await until(() => b.partitionIds().includes(recipesId));
  await using first = openRecipes(a, { partitionId: recipesId });
  await using second = openRecipes(b, { partitionId: recipesId });
  const lease = await first.lock('door').acquire();
  const waiting = second.lock('door').acquire();
  await lease.release();
  assert.ok((await waiting).token > lease.token);
  await lead(b, recipesId);
  const task = second.leaderTask('sweep', () => {});
  await until(() => task.isRunning);
  await lead(a, recipesId);
  await until(() => !task.isRunning);
});

test('a repeated write gets the first result or failure, on nodes of either kind', async () => {
  for (const node of [b, c, a]) {
    const partition = node.partition(1, counts);
    const { result } = await partition.replicateAll(['twice', 'twice'], { idempotencyKey: 'k' });
    assert.deepEqual(result, [{ count: 1 }, { count: 2 }]);
    await assert.rejects(partition.replicate('', { idempotencyKey: 'f' }), {
      code: 'COMMAND_FAILED',
      details: { reason: 'an empty key', bug: 'apply' },
    });
    await until(() => node.report().bugs?.[0]?.message === 'RangeError: an empty key');
  }
});

test('a ticket is decided on another node', async () => {
  const { ticket } = await a.partition(1, counts).replicate('ticket', { autoCommit: false });
  assert.equal((await b.tickets(1))[0]?.ticket, ticket);
  assert.deepEqual(await b.partition(1, counts).commit(ticket), { count: 1 });
  await assert.rejects(a.rollback(ticket), { code: 'TICKET_DECIDED' });
});

test('a reader gets the index of the state that it sees, while entries are being applied', async () => {
  const partition = a.partition(1, counts);
  const { index: first } = await partition.replicateAll(['index']);
  const writers = Array.from({ length: 4 }, async () => {
    for (let round = 0; round < 20; round++) await partition.replicate('index');
  });
  for (let count = 0; count < 81;) {
    const seen = await partition.read((state, index) => [state.get('index') ?? 0, index] as const, {
      consistency: 'local',
    });
    [count] = seen;
    assert.equal(seen[1], first + count - 1);
  }
  await Promise.all(writers);
});

test('errors keep their class and details, and an abort its reason', async () => {
  await assert.rejects(
    b.partition(1, counts).replicate('x', { forward: false }),
    (error) =>
      isKommanderError(error, 'NOT_LEADER') && error.details.leader === 'a' && error.retryable,
  );
  assert.throws(() => a.isLeader(99), { code: 'UNKNOWN_PARTITION' });
  assert.throws(() => a.status({ limit: -1 }), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(a.read(1, { signal: 5 as never }), { details: { argument: 'signal' } });
  await assert.rejects(a.replicate(1, 't', 5 as never), { details: { argument: 'data' } });
  const controller = new AbortController();
  const { signal } = controller;
  const waiting = a.entries(1, { from: 1e9, signal }).next();
  const cause = new Error('enough');
  controller.abort(cause);
  await assert.rejects(waiting, { code: 'ABORTED', cause });
  await assert.rejects(a.route('x', counts).replicate('x', { signal }), {
    code: 'ABORTED',
    cause,
    mayHaveCommitted: false,
  });
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
  await assert.rejects(
    a.route('x').read(() => Promise.reject(cause)),
    (error) => error === cause,
  );
});

test("a client's command is written only if the machine accepts it", async () => {
  const propose = async (key: string) => {
    const { type, data } = counts.encode(key);
    const response = await fetch(`http://${members.a}/kommander.v1.Node/Propose`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ partitionId: 1, type, data: Buffer.from(data).toString('base64') }),
    });
    return (await response.json()) as { resultJson?: string; message?: string };
  };
  assert.equal((await propose('client')).resultJson, '{"count":1}');
  assert.match((await propose('secret')).message ?? '', /refused the command/);
  assert.equal(await a.partition(1, counts).query('get', 'secret'), 0);
});

test('reads see every acknowledged write across a split and a merge, and a feed has both in their places', async () => {
  let isChanging = true;
  const clients = ['p', 'q', 'r', 's', 't', 'u'].map(async (key, at) => {
    const route = (at < 3 ? a : b).route(key, counts);
    const consistency = at % 2 === 0 ? 'lease' : 'linearizable';
    for (let count = 1; isChanging; count++) {
      assert.deepEqual(await b.route(key, counts).replicate(key, { retry: true }), { count });
      assert.equal(await route.read((state) => state.get(key), { consistency }), count);
      assert.equal(await route.query('get', key, { consistency }), count);
    }
  });
  const splitting = a.splitPartition(1);
  const changing = splitting
    .then(({ partitionId }) => b.mergePartitions(1, partitionId))
    .finally(() => {
      isChanging = false;
    });
  await Promise.all([changing, ...clients]);
  await a.route('end', counts).replicate('end');
  const merged = (await splitting).partitionId;
  await assert.rejects(b.partition(merged, counts).read(Boolean), { code: 'PARTITION_MOVED' });
  const seen: { index: number; kind?: string }[] = [];
  for await (const entry of a
    .partition(1, counts)
    .entries({ onMove: (move: KeyMove) => seen.push(move) })) {
    seen.push(entry);
    if (entry.command === 'end') break;
  }
  assert.deepEqual(
    seen.flatMap(({ kind }) => kind ?? []),
    ['split', 'merge'],
  );
  assert.deepEqual(
    seen,
    seen.toSorted((x, y) => x.index - y.index),
  );
});

test('a node without a replica gets results and answers, and catches up when it has one again', async () => {
  await a.setMembers({ b: 'none' }, { partitions: [1] });
  await until(() => b.status().partitions[1]?.hasReplica === false);
  assert.deepEqual(await b.route('far', counts).replicate('far'), { count: 1 });
  assert.equal(await b.route('far', counts).query('get', 'far'), 1);
  assert.equal(b.leaderOf(1), a.leaderOf(1));
  await a.setMembers({ b: 'voter' }, { partitions: [1] });
  assert.equal(await b.route('far', counts).read((state) => state.get('far')), 1);
});

test('a backup that is left makes room for the next', async () => {
  for await (const _ of a.backup()) break;
  const { partitions } = await saveBackup(a.backup(), path.join(directory, 'backup'));
  assert.equal(partitions.length, a.partitionIds().length);
});

test('a node that has left is closed, and still tells its status', async () => {
  await b.leave();
  const { state, partitions, nextPartition } = b.status({ fromPartition: 1, limit: 1 });
  assert.deepEqual([state, partitions.length, nextPartition], ['closed', 1, 2]);
  assert.equal(b.leaderOf(1), undefined);
  await assert.rejects(b.checkpoint(1), { code: 'NODE_CLOSED', mayHaveCommitted: false });
});
