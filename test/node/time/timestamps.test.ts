// The application draws timestamps from a node's hybrid clock and merges those from outside.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { timestampAt, timestampWallMs } from '../../../src/time/timestamp.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

async function running(settings = {}): Promise<NodeCluster> {
  const cluster = nodeCluster({ settings });
  await cluster.openAll();
  await cluster.makeLeader('a');
  return cluster;
}

const inMs = ({ time }: NodeCluster, ms: number): number => timestampAt(time.wallMs() + ms);

async function stampOfWrite(cluster: NodeCluster, nodeId: string): Promise<number> {
  return (await cluster.drive(cluster.node(nodeId).replicate(1, 'put', text('x')))).timestamp;
}

test('drawn and merged timestamps are in order with the writes of a follower', async () => {
  await using cluster = await running();
  const node = cluster.node('b');
  const stamps = [await stampOfWrite(cluster, 'b'), node.timestamp(), node.timestamp()];
  const outside = inMs(cluster, 0) + 4_000;
  stamps.push(outside, await node.mergeTimestamp(outside), await node.mergeTimestamp(0));
  stamps.push(await stampOfWrite(cluster, 'b'));
  assert.deepEqual(
    stamps,
    [...new Set(stamps)].sort((a, b) => a - b),
  );
});

test('a timestamp that is ahead is waited for, and does not move the time of the log (slow)', async () => {
  await using cluster = await running();
  const outside = inMs(cluster, 3_000);
  const merging = cluster.node('a').mergeTimestamp(outside);
  await cluster.run(1_000);
  assert.ok(timestampWallMs(await stampOfWrite(cluster, 'a')) <= cluster.time.wallMs());
  const merged = await cluster.drive(merging);
  assert.ok(merged > outside);
  assert.ok(timestampWallMs(merged) <= cluster.time.wallMs());
});

test('a timestamp from the far future is refused at once, like one that is none', async () => {
  await using cluster = await running();
  const node = cluster.node('a');
  for (const outside of [inMs(cluster, 3_001), Number.MAX_SAFE_INTEGER])
    await assert.rejects(node.mergeTimestamp(outside), { code: 'CLOCK_DRIFT' });
  for (const bad of [-1, 0.5, Number.NaN, '1', undefined])
    await assert.rejects(node.mergeTimestamp(bad as number), { code: 'INVALID_ARGUMENT' });
  assert.equal(timestampWallMs(node.timestamp()), cluster.time.wallMs());
});

test('the waits for timestamps are bounded, and end with their signal or their node', async () => {
  await using cluster = await running({ queuedEntriesMax: 2 });
  const node = cluster.node('b');
  const outside = inMs(cluster, 3_000);
  const ending = new AbortController();
  const ended = [
    assert.rejects(node.mergeTimestamp(outside, { signal: ending.signal }), { code: 'ABORTED' }),
    assert.rejects(node.mergeTimestamp(outside), { code: 'NODE_CLOSED' }),
  ];
  await assert.rejects(node.mergeTimestamp(outside), { code: 'QUEUE_FULL' });
  ending.abort();
  await cluster.drive(node.close());
  await Promise.all(ended);
  assert.throws(() => node.timestamp(), { code: 'NODE_CLOSED' });
});

test('a tight loop that draws timestamps does not move them ahead of the time (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  // Ten readings take a microsecond, so the loop would use up the counter twice in a millisecond.
  let readingCount = 0;
  const clock = {
    ...cluster.time,
    wallMs: () => cluster.time.wallMs() + Math.floor(readingCount++ / 10_000),
  };
  const node = await cluster.drive(cluster.begin('a', { clock }));
  for (let count = 0; count < 50_000; count++) node.timestamp();
  assert.ok(timestampWallMs(node.timestamp()) <= clock.wallMs());
  await cluster.drive(node.close());
});
