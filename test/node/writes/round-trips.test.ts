// Writes over a long network, in virtual time. Only the callers take time to compute.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { sleep } from '../../../src/base/sleep.ts';
import { collected } from '../../support/backups.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const data = text('sixteen bytes...');

/** `a` leads, and has written once. */
async function distantCluster(
  roundTripMs: number,
  syncMs: number,
  queue = { ms: 0 },
): Promise<NodeCluster> {
  const cluster = nodeCluster({
    settings: { electionTicks: 50 },
    machine: () => ({ apply() {} }),
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  for (const seat of cluster.seats.values()) {
    seat.disk.latencyMs = syncMs;
    const transport = must(seat.transport, 'the node runs');
    const send = transport.send.bind(transport);
    transport.send = (...sent) => {
      cluster.time.setTimer(roundTripMs / 2 + queue.ms, () => send(...sent));
      return true;
    };
  }
  await cluster.run(100);
  await cluster.drive(cluster.node('a').replicate(1, 'put', data));
  return cluster;
}

/** Each caller writes eight times, and computes after every answer. @returns the median wait */
async function medianMsOf(
  cluster: NodeCluster,
  callerCount: number,
  workMs: number,
  retry = false,
) {
  const { time } = cluster;
  const waitsMs: number[] = [];
  let lastIndex = 0;
  const call = async (): Promise<void> => {
    for (let count = 0; count < 8; count++) {
      const beganMs = time.monotonicMs();
      const { index } = await cluster.node('a').replicate(1, 'put', data, { retry });
      assert.ok(index > lastIndex, 'answers come in the order of the log');
      lastIndex = index;
      if (count >= 4) waitsMs.push(time.monotonicMs() - beganMs);
      time.stall(workMs);
    }
  };
  await cluster.drive(Promise.all(Array.from({ length: callerCount }, call)));
  return must(waitsMs.sort((a, b) => a - b)[waitsMs.length >> 1], 'there were writes');
}

test('with thousands in flight, a write takes one round trip, and not the work of all callers too (slow)', async () => {
  await using cluster = await distantCluster(20, 0.5);
  // The callers compute for 16 ms together.
  const medianMs = await medianMsOf(cluster, 4_096, 0.004);
  assert.ok(medianMs > 20 && medianMs < 1.2 * 20, `${medianMs} ms`);
});

test('retried writes take one round trip too, because a group is no larger than a portion (slow)', async () => {
  await using cluster = await distantCluster(20, 0.5);
  // The callers compute for 15 ms together.
  const medianMs = await medianMsOf(cluster, 1_024, 0.015, true);
  assert.ok(medianMs > 20 && medianMs < 1.3 * 20, `${medianMs} ms`);
});

test('a slow disk on a short network gets all writes in one batch (slow)', async () => {
  await using cluster = await distantCluster(0.2, 10);
  const syncCount = (): number => cluster.node('a').status().wal.syncCount;
  const before = syncCount();
  await medianMsOf(cluster, 512, 0.004);
  assert.equal(syncCount() - before, 8);
});

test('where messages wait for busy nodes much longer than for the network, writes stay in one batch (slow)', async () => {
  const queue = { ms: 0 };
  await using cluster = await distantCluster(6, 0.5, queue);
  queue.ms = 20;
  await medianMsOf(cluster, 1, 0);
  const syncCount = (): number => cluster.node('a').status().wal.syncCount;
  const before = syncCount();
  await medianMsOf(cluster, 512, 0.004);
  assert.equal(syncCount() - before, 8);
});

test('no answer is held for more than half a round trip (slow)', async () => {
  await using cluster = await distantCluster(20, 0.5);
  const { time } = cluster;
  const answeredMs: number[] = [];
  const write = async (): Promise<void> => {
    await cluster.node('a').replicate(1, 'put', data);
    answeredMs.push(time.monotonicMs());
  };
  // Other work of the process takes 2 ms in every round of the event loop.
  const work = (): void => {
    time.stall(2);
    if (answeredMs.length < 4_096) time.defer(work);
  };
  time.defer(work);
  await cluster.drive(Promise.all(Array.from({ length: 4_096 }, write)));
  const heldMs = Math.max(...answeredMs) - Math.min(...answeredMs);
  assert.ok(heldMs > 0 && heldMs <= 10 + 2, `${heldMs} ms`);
});

test('a node that closes has answered the writes that it has applied (slow)', async () => {
  await using cluster = await distantCluster(20, 0);
  const node = cluster.node('a');
  let answerCount = 0;
  const writes = Array.from({ length: 4_096 }, async () => {
    await node.replicate(1, 'put', data);
    answerCount += 1;
  });
  const closing = Promise.race(writes).then(async () => {
    assert.ok(answerCount < writes.length);
    await node.close();
    assert.equal(answerCount, writes.length);
  });
  await cluster.drive(closing);
});

test('the cut of a backup delays no write by more than two round trips (slow)', async () => {
  const roundTripMs = 20;
  await using cluster = await distantCluster(roundTripMs, 1);
  const { time } = cluster;
  /** A write begins every millisecond, so one meets the beginning of the pause. */
  const longestMsDuring = async (work: Promise<unknown>): Promise<number> => {
    const writes: Promise<number>[] = [];
    const write = (): void => {
      const beganMs = time.monotonicMs();
      writes.push(
        cluster
          .node('a')
          .replicate(1, 'put', data)
          .then(() => time.monotonicMs() - beganMs),
      );
      timer = time.setTimer(1, write);
    };
    let timer = time.setTimer(0, write);
    await cluster.drive(work);
    timer.cancel();
    return Math.max(...(await cluster.drive(Promise.all(writes))));
  };
  const usualMs = await longestMsDuring(sleep(time, 5 * roundTripMs));
  for (const nodeId of ['a', 'b']) {
    const delayMs = (await longestMsDuring(collected(cluster.node(nodeId).backup()))) - usualMs;
    assert.ok(delayMs > 0, 'a write has met the pause');
    assert.ok(delayMs <= 2 * roundTripMs, `a cut by ${nodeId} has delayed one by ${delayMs} ms`);
  }
});
