// The messages that a busy leader leaves out, and who must not wait because of that.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { RaftItem } from '../../../src/ports/transport.ts';
import { codeOf, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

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

test('a node whose writes wait for the disks of its followers is not idle (slow)', async () => {
  await using cluster = await ledCluster(2);
  cluster.seat('b').disk.latencyMs = cluster.seat('c').disk.latencyMs = 6;
  const messages = listen(cluster);
  void Promise.allSettled([writeInTurn(cluster, 1_000, 2)]);
  for (let i = 0; i < 20; i++) {
    await cluster.drive(writeInTurn(cluster, 1));
    await cluster.run(15);
  }
  assert.equal(noticeCount(messages), 3);
});

test('a caller whose entry is applied in a later turn, with a large batch, gets its turn to write again (slow)', async () => {
  await using cluster = await ledCluster(2);
  const messages = listen(cluster);
  const callers = Array.from({ length: 300 }, () => writeInTurn(cluster, 20, 2));
  await cluster.drive(Promise.all([writeInTurn(cluster, 20), ...callers]));
  assert.equal(noticeCount(messages), 3 + 1);
});

test('a busy node holds a notice for two ticks at most (slow)', async () => {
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

/**
 * The heartbeats of partition 1 in one election timeout, while 65 partitions get a write every
 * `gapTicks`.
 */
async function heartbeatsAmongMany(
  gapTicks: number,
  { followerSyncMs = 1, heartbeatTicks = 1 } = {},
): Promise<number> {
  await using cluster = await ledCluster(65, heartbeatTicks);
  const writeFor = async (ticks: number): Promise<void> => {
    for (let tick = 0; tick < ticks; tick += gapTicks) {
      const writes = Array.from({ length: 65 }, (_, at) => writeInTurn(cluster, 1, at + 1));
      await Promise.all([...writes, cluster.run(gapTicks * tickMs)]);
    }
  };
  await writeFor(8);
  cluster.seat('b').disk.latencyMs = followerSyncMs;
  await writeFor(8);
  const messages = listen(cluster);
  await writeFor(40);
  cluster.seat('b').disk.latencyMs = 1;
  return messages.filter(({ type }) => type === 'heartbeat').length / 2;
}

test('among more than 64 partitions with writes, an acknowledged append stands for a heartbeat (slow)', async () => {
  assert.equal(await heartbeatsAmongMany(2), 0);
  assert.equal(await heartbeatsAmongMany(8), 3);
});

test('among them, a follower that acknowledges nothing gets five heartbeats per election timeout (slow)', async () => {
  assert.equal(await heartbeatsAmongMany(2, { followerSyncMs: 60 * tickMs }), 5);
});

test('with fewer than five heartbeats per election timeout, none is left out (slow)', async () => {
  assert.equal(await heartbeatsAmongMany(2, { heartbeatTicks: 5 }), 4);
});

test('a leader that leaves out heartbeats does not take a healthy voter for unreachable (slow)', async () => {
  await using cluster = await ledCluster(100, 1);
  const outcomes: Promise<string>[] = [];
  // Each partition is written every seventh tick. After two rounds, one is transferred in each
  // tick.
  for (let tick = 0; tick < 54; tick++) {
    const next = tick - 13;
    if (tick % 7 === 0)
      for (let id = Math.max(1, next + 1); id <= 100; id++) void writeInTurn(cluster, 1, id);
    if (next > 0)
      outcomes.push(
        cluster
          .node('a')
          .transferLeadership(next, 'b')
          .then(() => 'moved', codeOf),
      );
    await cluster.run(tickMs);
  }
  assert.deepEqual(await cluster.drive(Promise.all(outcomes)), Array(40).fill('moved'));
});

test('an idle partition 0 sends its heartbeats with the pulses, and one after a quorum check', async () => {
  await using cluster = await ledCluster(1, 1);
  await cluster.run(40 * tickMs);
  let frameCount = 0;
  cluster.network.dropWhen(({ from, to, frame }) => {
    const isHeartbeat = frame.items.some(({ kind }) => kind === 'raft');
    if (from === 'a' && to === 'b' && isHeartbeat) frameCount += 1;
    return false;
  });
  await cluster.run(20 * tickMs);
  assert.ok(frameCount === 5 || frameCount === 6, `${frameCount} in an election timeout`);
});
