// A busy leader asks only a quorum at once, and who must not wait because of that.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  busyCluster,
  busyCount,
  countsOf,
  listen,
  timed,
  timedReads,
  timedWrites,
} from '../../support/busy-cluster.ts';

test('the slower follower of a busy leader gets batches, and all has arrived soon after the last write (slow)', async () => {
  await using cluster = await busyCluster();
  const sent = listen(cluster, 'appendEntries');
  assert.equal(await timedWrites(cluster, 60), 60);
  assert.deepEqual(countsOf(sent), [60, 3]);
  const commitIndexes = sent.b?.map((each) => 'leaderCommit' in each && each.leaderCommit);
  assert.equal(new Set(commitIndexes).size, 60, 'every append has the true commit index');
  await cluster.run(20);
  for (const id of ['b', 'c']) assert.equal(cluster.journal(id).entries.length, busyCount + 60);
});

test('a busy leader goes on batching after one pause, but not when it writes slowly (slow)', async () => {
  await using cluster = await busyCluster();
  await timedWrites(cluster, 60);
  await cluster.run(20);
  const sent = listen(cluster, 'appendEntries');
  await timedWrites(cluster, 10);
  assert.deepEqual(countsOf(sent), [10, 1]);
  for (let i = 0; i < 3; i++) {
    await cluster.run(20);
    await timedWrites(cluster, 1);
  }
  await cluster.run(4);
  assert.equal(cluster.journal('c').entries.length, busyCount + 60 + 10 + 3);
});

test('two of four followers get every append (slow)', async () => {
  await using cluster = await busyCluster(5);
  const sent = listen(cluster, 'appendEntries');
  assert.equal(await timedWrites(cluster, 60), 60);
  assert.deepEqual(countsOf(sent), [60, 60, 3, 3]);
});

test('when the quicker follower falls silent, one write waits 10 ms at most for the other (slow)', async () => {
  await using cluster = await busyCluster();
  cluster.isolate(['b'], 'drop');
  assert.ok((await timedWrites(cluster, 1)) <= 10 + 2 * 2);
  assert.equal(await timedWrites(cluster, 60), 60 * 2);
});

test('a follower that has become the quicker one gets every append after the next batch (slow)', async () => {
  await using cluster = await busyCluster();
  cluster.seat('b').disk.latencyMs = 3;
  cluster.seat('c').disk.latencyMs = 1;
  await timedWrites(cluster, 10);
  assert.equal(await timedWrites(cluster, 20), 20);
});

test('a batch is no larger than an append may be, or than the window (slow)', async () => {
  await using small = await busyCluster(3, { appendBytesMax: 1_024 });
  const sent = listen(small, 'appendEntries');
  await timedWrites(small, 20, 'a', 'x'.repeat(300));
  // The first batch has the short entries from before.
  const counts = sent.c?.slice(1).map((each) => ('entries' in each ? each.entries.length : 0));
  assert.equal(Math.max(...(counts ?? [])), 3);
  await using narrow = await busyCluster(3, { inflightMessagesMax: 2 });
  assert.equal(await timedWrites(narrow, 20), 20);
  assert.ok(narrow.journal('c').entries.length >= busyCount + 20 - 8);
});

test('a transfer of leadership does not wait for a batch (slow)', async () => {
  await using cluster = await busyCluster();
  assert.ok((await timed(cluster, () => cluster.node('a').transferLeadership(1, 'c'))) < 10);
});

test('the reads of a tick ask one follower after the first, and the other if that one is silent (slow)', async () => {
  await using cluster = await busyCluster();
  const sent = listen(cluster, 'heartbeat');
  await timedReads(cluster, 10);
  assert.deepEqual(countsOf(sent), [10, 1]);
  cluster.isolate(['b'], 'drop');
  assert.ok((await timedReads(cluster, 1)) <= 10);
  assert.equal(await timedReads(cluster, 10), 0);
  cluster.isolate(['c'], 'drop');
  await cluster.driveFailure(cluster.node('a').read(1, { timeoutMs: 100 }));
});

test('a busy leader that gives up its vote tells the others before its caller is answered (slow)', async () => {
  await using cluster = await busyCluster(5);
  const node = cluster.node('a');
  const writeOn = (): void => {
    node.replicate(1, 'put', 'x').catch(() => {});
    timer = cluster.time.setTimer(0.3, writeOn);
  };
  let timer = cluster.time.setTimer(0, writeOn);
  const removals = ['a', 'd', 'e'].map((nodeId) => ({ kind: 'remove', nodeId }) as const);
  const changed = node.changeMembership(1, removals).then(() => {
    timer.cancel();
    cluster.time.setTimer(0.1, () => cluster.isolate(['a', 'd', 'e']));
  });
  await cluster.drive(changed);
  await cluster.run(20);
  for (const id of 'bc')
    assert.deepEqual(cluster.node(id).status().partitions[1]?.confState.votersOutgoing, []);
});
