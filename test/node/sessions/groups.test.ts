// The writes with `retry` of one turn share a session, and each caller keeps what is its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { groupLimits } from '../../../src/node/api/sessions/pending-writes.ts';
import type { CommitResult, WriteOptions } from '../../../src/node/shared/api/calls.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { Transport } from '../../../src/ports/transport.ts';
import { textsOf } from '../../support/backups.ts';
import { counterCluster, keys } from '../../support/counter-cluster.ts';
import { type NodeCluster, text } from '../../support/node-cluster.ts';
import { ledCluster } from '../../support/session-cluster.ts';

function put(cluster: NodeCluster, nodeId: string, value: string, options: WriteOptions = {}) {
  return cluster
    .node(nodeId)
    .route(value)
    .replicate('put', text(value), { retry: true, ...options });
}

/** `ok`, or the code of the error, with a question mark if the write may have committed. */
function endsOf(cluster: NodeCluster, writes: readonly Promise<unknown>[]): Promise<string[]> {
  const failed = (error: unknown): string =>
    isKommanderError(error) ? error.code + (error.mayHaveCommitted ? '?' : '') : String(error);
  return cluster.drive(Promise.all(writes.map((write) => write.then(() => 'ok', failed))));
}

/** Restarts "b". @returns the number of its requests to the leader from now on */
async function countRequests(cluster: NodeCluster): Promise<() => number> {
  const transport = cluster.network.transport();
  let count = 0;
  const send: Transport['send'] = (peer, lane, frame, sent) => {
    count += frame.items.filter(({ kind }) => kind === 'propose').length;
    return transport.send(peer, lane, frame, sent);
  };
  await cluster.restart('b', { transport: { ...transport, send } });
  await cluster.run(100);
  return () => count;
}

test('a burst of writes needs one request for each group, and keeps its order among plain writes (slow)', async () => {
  await using cluster = await ledCluster();
  const requestCount = await countRequests(cluster);
  const applied: Pick<CommitResult, 'index' | 'timestamp'>[] = [];
  cluster.node('b').on('entryReplicated', ({ entry }) => applied.push(entry));
  const values = Array.from({ length: groupLimits.commandsMax + 4 }, (_, at) => `${at}`);
  const writes = values.map((value) => put(cluster, 'b', value, { retry: value !== '2' }));
  const commits = await cluster.drive(Promise.all(writes));
  assert.deepEqual(textsOf(cluster, 'b'), values);
  assert.deepEqual(
    commits.map(({ index, timestamp, result }) => [index, timestamp, result]),
    applied.map(({ index, timestamp }, at) => [index, timestamp, `${index}:${at}`]),
  );
  assert.equal(requestCount(), 4);
});

test('large writes make smaller groups (slow)', async () => {
  await using cluster = await ledCluster();
  const requestCount = await countRequests(cluster);
  const value = 'x'.repeat(groupLimits.bytesMax / 3);
  await cluster.drive(Promise.all([1, 2, 3, 4].map(() => put(cluster, 'b', value))));
  assert.equal(requestCount(), 2);
});

test('callers that give up while their group is queued leave it, and the others keep their place (slow)', async () => {
  await using cluster = await ledCluster();
  cluster.isolate(['b']);
  await cluster.until(() => cluster.node('b').leaderOf(1) === undefined, 'b has no leader');
  const [early, late] = [new AbortController(), new AbortController()];
  const leaving = [
    put(cluster, 'b', 'early', { signal: early.signal }),
    put(cluster, 'b', 'late', { signal: late.signal }),
    put(cluster, 'b', 'brief', { timeoutMs: 20 }),
  ];
  const staying = [put(cluster, 'b', 'x'), put(cluster, 'b', 'y', { retry: false })];
  early.abort();
  cluster.time.setTimer(5, () => late.abort());
  assert.deepEqual(await endsOf(cluster, leaving), ['ABORTED', 'ABORTED', 'NO_LEADER']);
  assert.equal(cluster.node('b').status().partitions[1]?.queuedProposals, 2);
  cluster.network.heal();
  await cluster.drive(Promise.all(staying));
  assert.deepEqual(textsOf(cluster, 'b'), ['x', 'y']);
});

test('callers that give up after their group was sent do not disturb the others', async () => {
  await using cluster = await ledCluster();
  for (const nodeId of ['b', 'c']) cluster.network.setLink(nodeId, 'a', 'drop');
  const abort = new AbortController();
  const leaving = [
    put(cluster, 'a', 'aborted', { signal: abort.signal }),
    put(cluster, 'a', 'brief', { timeoutMs: 10 }),
  ];
  const staying = put(cluster, 'a', 'x');
  cluster.time.setTimer(5, () => abort.abort());
  assert.deepEqual(await endsOf(cluster, leaving), ['ABORTED?', 'PROPOSAL_TIMEOUT?']);
  cluster.network.heal();
  assert.equal((await cluster.drive(staying)).repeated, false);
  assert.deepEqual(textsOf(cluster, 'a'), ['aborted', 'brief', 'x']);
});

for (const [from, to, repeated] of [
  ['a', 'c', true],
  ['c', 'a', false],
] as const) {
  test(`a group whose ${repeated ? 'answer' : 'request'} is lost before a split takes effect once, at the owner of each key (slow)`, async () => {
    await using cluster = await counterCluster();
    for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
    cluster.network.setLink(from, to, 'drop');
    const node = cluster.node('c');
    const writes = keys.map((key) =>
      node.route(key).replicate('count', text(key), { retry: true }),
    );
    await cluster.run(5);
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.crash('a');
    for (const commit of await cluster.drive(Promise.all(writes)))
      assert.deepEqual([commit.result, commit.repeated], [1, repeated]);
    for (const key of keys) {
      const { answer } = await cluster.drive(node.route(key).query(text(key)));
      assert.equal(utf8Text(answer), '1', key);
    }
  });
}

test('a list with ifRangeVersion is repeated after a split, but takes no effect then, nor after a merge (slow)', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('b');
  const list = keys.map((key) => ({ type: 'count', data: text(key) }));
  const write = (idempotencyKey: string, ifRangeVersion = 0) =>
    node.route('key-0').replicate(list, { idempotencyKey, ifRangeVersion, timeoutMs: 500 });
  const first = await cluster.drive(write('first'));
  for (const change of [() => node.splitPartition(1), () => node.mergePartitions(1, 2)]) {
    await cluster.drive<unknown>(change());
    assert.deepEqual(await cluster.drive(write('first')), { ...first, repeated: true });
    await assert.rejects(cluster.drive(write('second')), {
      details: { partitionId: node.partitionOf('key-0'), rangeVersion: 0 },
      mayHaveCommitted: false,
    });
  }
  await assert.rejects(cluster.drive(write('third', 99)), { details: { partitionId: 1 } });
  assert.deepEqual([...cluster.machine('b', 1).counts.values()], Array(keys.length).fill(1));
});

test('a write that is too large for the leader does not fail its group', async () => {
  await using cluster = await ledCluster();
  await cluster.restart('a', { entryBytesMax: 1_024 });
  await cluster.makeLeader('a');
  const writes = ['x', 'y'.repeat(2_000), 'z'].map((value) => put(cluster, 'b', value));
  assert.deepEqual(await endsOf(cluster, writes), ['ok', 'ENTRY_TOO_LARGE', 'ok']);
  assert.deepEqual(textsOf(cluster, 'b'), ['x', 'z']);
});

test('a node without a replica gets each result of a group that can be sent at all', async () => {
  const machine = (): StateMachine => ({
    apply: (entries) =>
      entries.map(({ data }) => (data.length === 0 ? 1n : new Uint8Array(Number(utf8Text(data))))),
  });
  await using cluster = await ledCluster(
    { entryBytesMax: 1_024, appendBytesMax: 1_024 },
    { machine },
  );
  await cluster.restart('a', {
    transport: { ...cluster.network.transport(), frameBytesMax: 1_048_576 },
  });
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(100);
  const sizes = ['600000', '', '1', '1100000', '600000'];
  const writes = sizes.map((size) => put(cluster, 'c', size));
  const lost = 'RESULT_UNAVAILABLE?';
  assert.deepEqual(await endsOf(cluster, writes), ['ok', lost, 'ok', lost, 'ok']);
  assert.deepEqual((await writes[2])?.result, new Uint8Array(1));
});

test('each write of a group counts against the queue, and a closing node finishes those it has taken', async () => {
  await using cluster = await ledCluster({ queuedEntriesMax: 12 }, { nodes: 1 });
  const writes = Array.from({ length: 14 }, (_, at) => put(cluster, 'a', `${at}`));
  const ends = endsOf(cluster, [...writes, cluster.node('a').close()]);
  assert.deepEqual(await ends, [...Array<string>(12).fill('ok'), 'QUEUE_FULL', 'QUEUE_FULL', 'ok']);
});
