// The messages that a busy leader leaves out, and who must not wait because of that.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { RaftItem } from '../../src/ports/transport.ts';
import { type NodeCluster, nodeCluster, text } from '../support/node-cluster.ts';

const tickMs = 100;

/** `a` leads. A sync takes a millisecond, and a tick has just passed. */
async function ledCluster(partitions: number, heartbeatTicks = 5): Promise<NodeCluster> {
  const cluster = nodeCluster({
    partitions,
    settings: { tickMs, heartbeatTicks, electionTicks: 20 },
  });
  await cluster.drive(
    Promise.all(
      cluster.nodeIds.map((id) => cluster.begin(id, id === 'a' ? {} : { electionPriority: 0 })),
    ),
  );
  for (let id = 1; id <= partitions; id++)
    await cluster.drive(cluster.node('b').waitForLeader(id, { timeoutMs: 30_000 }));
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 1;
  await cluster.run(tickMs - (cluster.time.monotonicMs() % tickMs) + 1);
  return cluster;
}

/** What `a` sends to `b` for partition 1 from now on. */
function listen(cluster: NodeCluster): RaftItem['message'][] {
  const messages: RaftItem['message'][] = [];
  const transport = must(cluster.seat('a').transport, 'the node runs');
  const send = transport.send.bind(transport);
  transport.send = (peer, lane, frame, sent) => {
    for (const item of frame.items)
      if (peer === 'b' && item.kind === 'raft' && item.partitionId === 1)
        messages.push(item.message);
    return send(peer, lane, frame, sent);
  };
  return messages;
}

function noticeCount(messages: readonly RaftItem['message'][]): number {
  return messages.filter((each) => each.type === 'appendEntries' && each.entries.length === 0)
    .length;
}

async function writeInTurn(
  cluster: NodeCluster,
  count: number,
  partitionId = 1,
  nodeId = 'a',
): Promise<void> {
  for (let i = 0; i < count; i++)
    await cluster.node(nodeId).replicate(partitionId, 'put', text(`${i}`));
}

/** Partition 2 keeps the node busy, and the notice of the tenth write to partition 1 is held. */
async function holdNotice(cluster: NodeCluster): Promise<void> {
  void Promise.allSettled([writeInTurn(cluster, 1_000, 2)]);
  await cluster.drive(writeInTurn(cluster, 10));
  await cluster.run(5);
  assert.equal(cluster.journal('b').entries.length, 9);
}

test('writes that follow each other carry the commit index, and the last one is announced at once', async () => {
  await using cluster = await ledCluster(1);
  const messages = listen(cluster);
  await cluster.drive(writeInTurn(cluster, 20));
  assert.equal(noticeCount(messages), 3 + 1);
  assert.equal(cluster.journal('b').entries.length, 20);
});

test('a busy node holds a notice for two ticks at most', async () => {
  await using cluster = await ledCluster(2);
  await holdNotice(cluster);
  const messages = listen(cluster);
  await cluster.run(2 * tickMs);
  assert.equal(noticeCount(messages), 1);
});

for (const consistency of ['linearizable', 'lease'] as const) {
  test(`a ${consistency} read on a follower does not wait for a held notice`, async () => {
    await using cluster = await ledCluster(2);
    await holdNotice(cluster);
    await cluster.drive(cluster.node('b').read(1, { consistency }), 10);
    assert.equal(cluster.journal('b').entries.length, 10);
  });
}

test('forwarded writes do not wait for a held notice', async () => {
  await using cluster = await ledCluster(2);
  await holdNotice(cluster);
  await cluster.drive(writeInTurn(cluster, 10, 1, 'b'), 50);
  assert.equal(cluster.journal('b').entries.length, 20);
});

test('among more than 64 partitions with writes, each sends five heartbeats per election timeout', async () => {
  await using cluster = await ledCluster(65, 1);
  const messages = listen(cluster);
  for (let round = 0; round < 4; round++) {
    const writes = Array.from({ length: 65 }, (_, at) => writeInTurn(cluster, 1, at + 1));
    await Promise.all([...writes, cluster.run(5 * tickMs)]);
  }
  assert.equal(messages.filter(({ type }) => type === 'heartbeat').length, 5);
});
