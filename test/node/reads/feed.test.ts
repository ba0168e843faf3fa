// The change feed: where it begins, which replica serves it, and how it ends.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import type { FeedOptions, KeyMove, KommanderNode } from '../../../src/index.ts';
import { feedLimits, pageTopic } from '../../../src/node/replica/feed/log-pages.ts';
import { counterCluster, keys } from '../../support/counter-cluster.ts';
import { codeOf, electionMs, type NodeCluster, text } from '../../support/node-cluster.ts';

/** Collects the data of the entries, and at last `end` or the code of the error. */
function follow(node: KommanderNode, partitionId = 1, options: FeedOptions = {}): string[] {
  const seen: string[] = [];
  void (async () => {
    for await (const { data } of node.entries(partitionId, options)) seen.push(utf8Text(data));
  })().then(
    () => seen.push('end'),
    (error: unknown) => seen.push(codeOf(error)),
  );
  return seen;
}

/** @returns the last index */
async function write(
  cluster: NodeCluster,
  values: readonly string[],
  options = {},
): Promise<number> {
  const entries = values.map((value) => ({ type: 'count', data: text(value) }));
  const { index } = await cluster.drive(cluster.node('a').replicate(1, entries, options));
  await cluster.run(20);
  return index;
}

async function compact(cluster: NodeCluster): Promise<void> {
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
}

async function removeReplica(cluster: NodeCluster, nodeId: string): Promise<void> {
  await cluster.drive(cluster.node('a').setMembers({ [nodeId]: 'none' }, { partitions: [1] }));
}

test('a feed gives stored entries, then new ones, and continues on another node (slow)', async () => {
  await using cluster = await counterCluster();
  const values = Array.from({ length: feedLimits.pageEntriesMax + 5 }, (_, at) => `${at}`);
  const index = await write(cluster, values);
  const all = follow(await cluster.restart('b'));
  await cluster.makeLeader('a');
  const rest = follow(cluster.node('c'), 1, { from: index });
  await write(cluster, ['new']);
  assert.deepEqual(all, [...values, 'new']);
  assert.deepEqual(rest, [values.at(-1), 'new']);
});

test('a feed may begin inside a retried batch, and shows a ticket only at its commit', async () => {
  await using cluster = await counterCluster({ nodes: 1 });
  const node = cluster.node('a');
  const seen = follow(node, 1, {
    from: (await write(cluster, ['1', '2', '3'], { retry: true })) - 1,
  });
  const { ticket } = await cluster.drive(
    node.replicate(1, 'count', text('5'), { autoCommit: false }),
  );
  await write(cluster, ['4'], { idempotencyKey: 'once' });
  await write(cluster, ['4'], { idempotencyKey: 'once' });
  await cluster.drive(node.commit(ticket));
  await cluster.run(1);
  assert.deepEqual(seen, ['2', '3', '4', '5']);
});

test('a stalled consumer has one page and is overtaken, unless it holds the log', async () => {
  await using cluster = await counterCluster({ nodes: 1, settings: { trailingEntries: 2 } });
  const node = cluster.node('a');
  const large = 'x'.repeat(feedLimits.pageBytesMax);
  const lastIndex = await write(cluster, ['1', large, large, '4']);
  const feed = node.entries(1);
  await feed.next();
  const hold = node.retain(1, 1, 'consumer');
  await compact(cluster);
  assert.equal((await cluster.drive(feed.next())).value?.index, lastIndex - 2);
  hold.release();
  await assert.rejects(cluster.drive(feed.next()), {
    code: 'ENTRIES_COMPACTED',
    details: { partitionId: 1, fromIndex: lastIndex - 1, firstIndex: lastIndex },
  });
  assert.equal((await node.entries(1, { from: lastIndex }).next()).value?.index, lastIndex);
});

test('entries that a snapshot has skipped come from a peer, or are reported (slow)', async () => {
  await using cluster = await counterCluster({ settings: { trailingEntries: 0 } });
  await cluster.makeLeader('a');
  const hold = cluster.node('b').retain(1, 1, 'consumer');
  await cluster.crash('c');
  await write(cluster, ['1', '2']);
  await compact(cluster);
  const node = await cluster.open('c');
  await cluster.until(() => cluster.machine('c', 1).counts.size === 2, 'c has the snapshot');
  const served = follow(node);
  await write(cluster, ['3']);
  hold.release();
  const late = follow(node);
  await cluster.run(20);
  assert.deepEqual([served, late], [['1', '2', '3'], ['ENTRIES_COMPACTED']]);
});

test('a replica that has missed its removal lets no feed wait for compacted entries (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, settings: { trailingEntries: 0 } });
  await cluster.makeLeader('a');
  await write(cluster, ['1']);
  await cluster.crash('d');
  await removeReplica(cluster, 'd');
  const from = await write(cluster, ['2']);
  await compact(cluster);
  await cluster.open('d');
  await cluster.run(electionMs);
  const feeds = ['a', 'd'].map((nodeId) => follow(cluster.node(nodeId), 1, { from }));
  await cluster.run((feedLimits.waitElections + 2) * electionMs);
  assert.deepEqual(feeds, [['ENTRIES_COMPACTED'], ['ENTRIES_COMPACTED']]);
});

test('a feed outlives its replica and its next source, and does not delay closing (slow)', async (t) => {
  await using cluster = await counterCluster({ nodes: 4 });
  await cluster.makeLeader('a');
  const answers = t.mock.method(pageTopic, 'answer');
  const seen = follow(cluster.node('d'));
  await write(cluster, ['1']);
  await removeReplica(cluster, 'd');
  await cluster.run(6 * electionMs);
  await write(cluster, ['2']);
  const source = answers.mock.calls.at(-1)?.arguments[0].settings.nodeId ?? '';
  cluster.isolate([source], 'drop');
  await cluster.run(10 * electionMs);
  await cluster.drive(cluster.node(source === 'a' ? 'b' : 'a').replicate(1, 'count', text('3')));
  await cluster.run(20);
  await cluster.drive(cluster.node('d').close(), 3 * electionMs);
  assert.deepEqual(seen, ['1', '2', '3', 'NODE_CLOSED']);
});

test('a feed without a leader waits, or fails after its time-out; an idle one does not (slow)', async () => {
  await using cluster = await counterCluster();
  await cluster.makeLeader('a');
  const idle = follow(cluster.node('b'), 1, { timeoutMs: electionMs });
  const hasty = follow(cluster.node('c'), 1, { timeoutMs: electionMs });
  const patient = follow(cluster.node('c'));
  cluster.isolate(['c'], 'cut');
  await cluster.run(30 * electionMs);
  await write(cluster, ['1']);
  cluster.network.heal();
  await cluster.run(3 * electionMs);
  assert.deepEqual([idle, hasty, patient], [['1'], ['NO_LEADER'], ['1']]);
});

test('feeds tell where keys go at a split and a merge (slow)', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('b');
  const moves: string[] = [];
  let child: string[] = [];
  function onMove({ kind, partitionId, sourceId, targetId, index }: KeyMove): void {
    moves.push(`${kind} in ${partitionId}: ${sourceId} to ${targetId}`);
    if (kind === 'split') child = follow(node, targetId, { from: index + 1, onMove });
  }
  const [parent, unaware] = [follow(node, 1, { onMove }), follow(node)];
  await cluster.drive(node.splitPartition(1));
  await cluster.countAll('b');
  await cluster.drive(node.mergePartitions(1, 2));
  await cluster.run(electionMs);
  assert.deepEqual(moves, ['split in 1: 1 to 2', 'seal in 2: 2 to 1', 'merge in 1: 2 to 1']);
  assert.deepEqual([...parent, ...child].sort(), ['end', ...keys].sort());
  assert.deepEqual(unaware, ['KEYS_MOVED']);
});

test('the log of a merged partition stays while it is held, and for a time after it was read (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 2, partitions: 2 });
  const node = cluster.node('a');
  const keptMs = feedLimits.keptElections * electionMs;
  async function seenAfter(ms: number): Promise<string[]> {
    await cluster.run(ms);
    const seen = follow(cluster.node('b'), 1, { onMove() {} });
    await cluster.run(20);
    return seen;
  }
  await write(cluster, ['1']);
  const hold = node.retain(1, 1, 'consumer');
  await cluster.drive(node.mergePartitions(2, 1));
  assert.deepEqual(await seenAfter(electionMs), ['1', 'end']);
  hold.release();
  assert.deepEqual(await seenAfter(keptMs / 2), ['1', 'end']);
  assert.deepEqual(await seenAfter(keptMs), ['ENTRIES_COMPACTED']);
  assert.equal(cluster.machine('a', 1).counts.size, 0);
});

test('a feed ends at its signal, with its partition, and when too many wait', async () => {
  await using cluster = await counterCluster({ nodes: 1, settings: { queuedEntriesMax: 4 } });
  const node = cluster.node('a');
  const from = 1 + (await write(cluster, ['1', '2']));
  const ending = new AbortController();
  const { signal } = ending;
  const begun = node.entries(1, { signal });
  await begun.next();
  const waiting = Array.from({ length: 5 }, () => follow(node, 1, { from, signal }));
  await cluster.drive(node.createPartition());
  const removed = follow(node, 2);
  await cluster.drive(node.removePartition(2));
  ending.abort();
  await assert.rejects(begun.next(), { code: 'ABORTED' });
  await cluster.run(20);
  assert.deepEqual(waiting.flat(), ['ABORTED', 'ABORTED', 'ABORTED', 'ABORTED', 'QUEUE_FULL']);
  assert.deepEqual(removed, ['UNKNOWN_PARTITION']);
  for (const options of [{ from: 0 }, { from: '1' }, { onMove: 1 }, { timeoutMs: 0 }, 7])
    await assert.rejects(node.entries(1, options as never).next(), { code: 'INVALID_ARGUMENT' });
});

test('a query can name the replica that answers (slow)', async () => {
  await using cluster = await counterCluster({}, (machine, nodeId) => ({
    ...machine,
    query: () => text(nodeId),
  }));
  await removeReplica(cluster, 'c');
  await cluster.run(electionMs);
  const ask = (replica: string, consistency: 'local' | 'linearizable' = 'local'): Promise<string> =>
    cluster
      .node('a')
      .query(1, text(''), { replica, consistency })
      .then(({ answer }) => utf8Text(answer), codeOf);
  assert.deepEqual(
    await cluster.drive(
      Promise.all([ask('a'), ask('b'), ask('c'), ask('x'), ask('b', 'linearizable')]),
    ),
    ['a', 'b', 'NO_REPLICA', 'INVALID_ARGUMENT', 'INVALID_ARGUMENT'],
  );
});
