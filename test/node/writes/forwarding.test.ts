// Writes that a follower forwards in one turn share messages, and each still has its own outcome.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sharedEntriesMax } from '../../../src/node/replica/proposals/forwarding.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { codeOf, type NodeCluster, text } from '../../support/node-cluster.ts';
import { ledCluster } from '../../support/session-cluster.ts';

/** The entries in each message that forwards writes from now on. */
function watchForwards(cluster: NodeCluster): number[] {
  const counts: number[] = [];
  cluster.network.dropWhen(({ frame }) => {
    for (const item of frame.items) if (item.kind === 'propose') counts.push(item.payloads.length);
    return false;
  });
  return counts;
}

function put(cluster: NodeCluster, value: string, options = {}): Promise<{ result: unknown }> {
  return cluster.node('b').replicate(1, 'put', text(value), options);
}

/** The result of each write, or the code of its error. */
async function outcomesOf(
  cluster: NodeCluster,
  writes: readonly Promise<{ result: unknown }>[],
): Promise<unknown[]> {
  const outcomes = writes.map((write) => write.then(({ result }) => result, codeOf));
  return await cluster.drive(Promise.all(outcomes));
}

function nextIndex(cluster: NodeCluster): number {
  return (cluster.node('a').status().partitions[1]?.lastIndex ?? 0) + 1;
}

test('single writes and lists share a message, in their order, and get their own results', async () => {
  await using cluster = await ledCluster();
  const [counts, at] = [watchForwards(cluster), nextIndex(cluster)];
  const list = ['y', 'z'].map((value) => ({ type: 'put', data: text(value) }));
  const writes = [put(cluster, 'x'), cluster.node('b').replicate(1, list), put(cluster, 'w')];
  assert.deepEqual(await outcomesOf(cluster, writes), [
    `${at}:x`,
    [`${at + 1}:y`, `${at + 2}:z`],
    `${at + 3}:w`,
  ]);
  assert.deepEqual(counts, [4]);
});

test('a write with a session and a checkpoint travel alone, and overtake nothing', async () => {
  await using cluster = await ledCluster();
  await cluster.drive(put(cluster, 'first', { retry: true }));
  const [counts, at] = [watchForwards(cluster), nextIndex(cluster)];
  const calls = [
    ...[put(cluster, '0'), put(cluster, '1'), put(cluster, '2', { retry: true })],
    ...[put(cluster, '3'), cluster.node('b').checkpoint(1), put(cluster, '5')],
  ];
  const results = [0, 1, 2, 3, 4, 5].map((n) => (n === 4 ? undefined : `${at + n}:${n}`));
  assert.deepEqual(await outcomesOf(cluster, calls), results);
  assert.deepEqual(counts, [2, 1, 1, 1, 1]);
});

const bounds: readonly [string, Partial<NodeOptions>, count: number, expected: number[]][] = [
  ['its own limit', {}, sharedEntriesMax + 1, [1, sharedEntriesMax]],
  ['a quarter of the queue', { queuedEntriesMax: 12 }, 7, [1, 3, 3]],
  ['a quarter of its bytes', { queuedBytesMax: 4_096, entryBytesMax: 512 }, 5, [1, 2, 2]],
  ['the bytes of an append', { appendBytesMax: 1_024 }, 5, [1, 2, 2]],
];
for (const [bound, settings, count, expected] of bounds) {
  test(`a shared message ends at ${bound}`, async () => {
    await using cluster = await ledCluster(settings);
    const counts = watchForwards(cluster);
    await cluster.drive(
      Promise.all(Array.from({ length: count }, () => put(cluster, 'v'.repeat(400)))),
    );
    assert.deepEqual(counts, expected);
  });
}

test('a write whose time ends before the answer leaves the others their positions', async () => {
  await using cluster = await ledCluster();
  // The leader appends nothing while its disk is busy.
  cluster.seat('a').disk.latencyMs = 60;
  await cluster.drive(cluster.node('a').replicate(1, 'put', text('slow')));
  const at = nextIndex(cluster);
  const hasty = put(cluster, 'x', { timeoutMs: 10 });
  const patient = put(cluster, 'y');
  assert.deepEqual(await outcomesOf(cluster, [hasty]), ['PROPOSAL_TIMEOUT']);
  assert.deepEqual(await outcomesOf(cluster, [patient]), [`${at + 1}:y`]);
});

test('a message without an answer frees its room in the queue when its last write has timed out', async () => {
  await using cluster = await ledCluster({ queuedEntriesMax: 8 });
  const putEight = (): Promise<unknown[]> =>
    outcomesOf(
      cluster,
      Array.from({ length: 8 }, (_, n) => put(cluster, 'x', { timeoutMs: 20 + 10 * n })),
    );
  cluster.network.dropWhen(({ frame }) => frame.items.some(({ kind }) => kind === 'propose'));
  assert.deepEqual(await putEight(), Array(8).fill('PROPOSAL_TIMEOUT'));
  assert.deepEqual(await putEight(), Array(8).fill('PROPOSAL_TIMEOUT'));
});

test('a write that is too large only for the leader is told apart from those that travelled with it', async () => {
  await using cluster = await ledCluster({ entryBytesMax: 8 });
  await cluster.restart('b', { entryBytesMax: 100 });
  await cluster.makeLeader('a');
  await cluster.converge();
  const writes = [put(cluster, 'fits'), put(cluster, 'does not fit')];
  assert.deepEqual(await outcomesOf(cluster, writes), ['PROPOSAL_DROPPED', 'ENTRY_TOO_LARGE']);
  assert.deepEqual(cluster.journal('a').entries, []);
});
