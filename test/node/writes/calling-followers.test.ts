// A busy leader asks only a quorum also when its callers are on followers: what each call costs,
// and that no caller waits for a batch.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { sleep } from '../../../src/base/sleep.ts';
import type { FrameItem } from '../../../src/ports/transport.ts';
import {
  busyCluster,
  busyCount,
  timed,
  timedReads,
  timedWrites,
} from '../../support/busy-cluster.ts';
import { type NodeCluster, text } from '../../support/node-cluster.ts';

const tickMs = 500;

/** `a` leads, and `callers` have been writing. Their syncs take a millisecond, like all others. */
async function calledOn(callers: string, nodes = 3): Promise<NodeCluster> {
  const cluster = await busyCluster(nodes);
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 1;
  for (const caller of callers) await timedWrites(cluster, busyCount, caller);
  return cluster;
}

function nameOf(item: FrameItem): string {
  if (item.kind !== 'raft') return item.kind;
  const { message } = item;
  return message.type === 'appendEntries' && message.entries.length === 0 ? 'notice' : message.type;
}

/** How often each frame of partition 1 was sent, and each node has synced, during `calls`. */
async function costOf(
  cluster: NodeCluster,
  calls: () => Promise<unknown>,
): Promise<{ frames: Record<string, number>; syncs: number[] }> {
  const frames: Record<string, number> = {};
  cluster.network.dropWhen(({ from, to, frame }) => {
    const items = frame.items.filter((item) => 'partitionId' in item && item.partitionId === 1);
    const name = `${from}>${to} ${items.map(nameOf).join(' ')}`;
    if (items.length > 0) frames[name] = (frames[name] ?? 0) + 1;
    return false;
  });
  const disks = [...cluster.seats.values()].map(({ disk }) => ({ disk, before: disk.syncCount }));
  await calls();
  cluster.network.dropWhen(undefined);
  return { frames, syncs: disks.map(({ disk, before }) => disk.syncCount - before) };
}

test('a single write on the leader takes two frames and two syncs (slow)', async () => {
  await using cluster = await calledOn('a');
  assert.deepEqual(await costOf(cluster, () => timedWrites(cluster, 60)), {
    frames: {
      'a>b appendEntries': 60,
      'b>a appendEntriesResponse': 60,
      'a>c appendEntries': 3,
      'c>a appendEntriesResponse': 3,
    },
    syncs: [60, 60, 3],
  });
});

test('so does a write of a client, which has a key and leaves the leader idle in between (slow)', async () => {
  await using cluster = await calledOn('a');
  const calls = async (): Promise<void> => {
    for (let i = 0; i < 40; i++) {
      await sleep(cluster.time, 1);
      await cluster.node('a').replicate(1, 'put', text('x'), { idempotencyKey: `key ${i}` });
    }
  };
  assert.deepEqual((await costOf(cluster, () => timed(cluster, calls))).frames, {
    'a>b appendEntries': 40,
    'b>a appendEntriesResponse': 40,
    'a>c appendEntries': 4,
    'c>a appendEntriesResponse': 4,
  });
});

test('a checkpoint reaches all followers at once, and the batches go on after it (slow)', async () => {
  await using cluster = await calledOn('c');
  assert.equal(await timed(cluster, () => cluster.node('a').checkpoint(1)), 1);
  assert.equal(cluster.journal('b').entries.length, 2 * busyCount);
  await timedWrites(cluster, 5, 'c');
  assert.deepEqual((await costOf(cluster, () => timedWrites(cluster, 60, 'c'))).syncs, [60, 3, 60]);
});

for (const [caller, other] of ['bc', 'cb']) {
  test(`a single write on the follower ${caller} takes four frames and two syncs (slow)`, async () => {
    await using cluster = await calledOn(`${caller}`);
    assert.deepEqual(await costOf(cluster, () => timedWrites(cluster, 60, caller)), {
      frames: {
        [`${caller}>a propose`]: 60,
        [`a>${caller} proposeResponse appendEntries`]: 60,
        [`${caller}>a appendEntriesResponse`]: 60,
        [`a>${caller} notice`]: 60,
        [`a>${other} appendEntries`]: 3,
        [`${other}>a appendEntriesResponse`]: 3,
      },
      syncs: caller === 'b' ? [60, 60, 3] : [60, 3, 60],
    });
  });
}

test('of five voters, the caller and one other follower make the quorum (slow)', async () => {
  await using cluster = await calledOn('e', 5);
  const { syncs } = await costOf(cluster, () => timedWrites(cluster, 60, 'e'));
  assert.deepEqual(syncs, [60, 60, 3, 3, 60]);
});

test('callers on two followers wait for no batch, and make the quorum of five (slow)', async () => {
  await using cluster = await calledOn('de', 5);
  const { syncs } = await costOf(cluster, async () => {
    for (let i = 0; i < 30; i++)
      for (const caller of 'de') assert.equal(await timedWrites(cluster, 1, caller), 1);
  });
  assert.deepEqual(syncs, [60, 3, 3, 60, 60]);
});

test('a learner with callers waits for no batch, and takes no place in the quorum (slow)', async () => {
  await using cluster = await busyCluster(4);
  await cluster.drive(cluster.node('a').setMembers({ d: 'learner' }, { partitions: [1] }));
  await timedWrites(cluster, 2 * busyCount, 'd');
  const { syncs } = await costOf(cluster, async () => {
    assert.equal(await timedWrites(cluster, 30, 'd'), 30 * 2);
  });
  assert.deepEqual(syncs, [30, 30, 3, 30]);
});

test('a follower whose callers have stopped gets batches again (slow)', async () => {
  await using cluster = await calledOn('c');
  cluster.seat('c').disk.latencyMs = 2;
  await cluster.run(20 * tickMs);
  await timedWrites(cluster, 2 * busyCount);
  assert.deepEqual((await costOf(cluster, () => timedWrites(cluster, 60))).syncs, [60, 60, 3]);
});

test('a slow follower with callers slows down no others (slow)', async () => {
  await using cluster = await calledOn('c');
  cluster.seat('c').disk.latencyMs = 2;
  // The leader relies on it for three more batches.
  await timedWrites(cluster, 40, 'c');
  assert.equal(await timedWrites(cluster, 60), 60);
});

for (const fault of ['silent', 'paused', 'dead', 'without a disk'] as const) {
  test(`when the follower with callers is ${fault}, one write waits 10 ms at most (slow)`, async () => {
    await using cluster = await calledOn('c');
    if (fault === 'silent') cluster.isolate(['c'], 'drop');
    else if (fault === 'paused') must(cluster.seat('c').clock, 'it runs').pause();
    else if (fault === 'dead') await cluster.crash('c');
    else cluster.seat('c').disk.hold();
    assert.ok((await timedWrites(cluster, 1)) <= 10 + 2);
    assert.equal(await timedWrites(cluster, 60), 60);
  });
}

for (const consistency of ['linearizable', 'lease'] as const) {
  test(`a ${consistency} read on either follower waits for no batch, and its next for no sync (slow)`, async () => {
    for (const reader of 'bc') {
      await using cluster = await calledOn('a');
      const readNow = (): Promise<number> =>
        timed(cluster, () => cluster.node(reader).read(1, { consistency }));
      await timedWrites(cluster, 5);
      // One sync for the entries, and one for the first promise of a lease.
      assert.ok((await readNow()) <= 2);
      assert.equal(cluster.journal(reader).entries.length, 2 * busyCount + 5);
      await timedWrites(cluster, 5);
      assert.equal(await readNow(), 0);
      assert.equal(cluster.journal(reader).entries.length, 2 * busyCount + 10);
    }
  });
}

test('a read gets the entries that were kept from its follower, while the next write hangs (slow)', async () => {
  await using cluster = await calledOn('a');
  await timedWrites(cluster, 5);
  for (const id of 'ab') cluster.seat(id).disk.latencyMs = 50;
  const hanging = cluster.node('a').replicate(1, 'put', text('x'));
  await cluster.time.settle();
  assert.ok(cluster.journal('c').entries.length < 2 * busyCount + 5);
  const reading = cluster.node('c').read(1);
  await cluster.run(3);
  assert.equal(cluster.journal('c').entries.length, 2 * busyCount + 5);
  await cluster.drive(Promise.all([hanging, reading]));
});

test('a single read on a follower of three voters takes two frames (slow)', async () => {
  await using cluster = await busyCluster();
  await cluster.run(20);
  assert.deepEqual((await costOf(cluster, () => timedReads(cluster, 10, 'c'))).frames, {
    'c>a readIndex': 10,
    'a>c readIndexResponse': 10,
  });
});

test('a single read takes one turn, on the node of its caller (slow)', async (t) => {
  await using cluster = await busyCluster();
  await cluster.run(20);
  for (const reader of 'ac') await timedReads(cluster, 2, reader);
  const defers = [...cluster.seats.values()].map(
    ({ clock }) => t.mock.method(must(clock, 'the node runs'), 'defer').mock,
  );
  for (const reader of 'ac') {
    for (const defer of defers) defer.resetCalls();
    const { frames } = await costOf(cluster, () => timedReads(cluster, 10, reader));
    // The network defers each frame too.
    const frameCount = Object.values(frames).reduce((sum, count) => sum + count);
    const turnCount = defers.reduce((sum, defer) => sum + defer.callCount(), 0) - frameCount;
    assert.equal(turnCount, 10);
  }
});

test('the reads on a follower of five voters ask two followers after the first (slow)', async () => {
  await using cluster = await busyCluster(5);
  await cluster.run(20);
  const { frames } = await costOf(cluster, () => timedReads(cluster, 10, 'e'));
  assert.deepEqual(
    'bcde'.split('').map((to) => frames[`a>${to} heartbeat`]),
    [10, 10, 1, 1],
  );
});

test('a feed on the follower without callers is at most a batch behind (slow)', async () => {
  await using cluster = await calledOn('c');
  await cluster.run(15);
  const feed = cluster.node('b').entries(1);
  let fedCount = 0;
  const feeding = (async () => {
    for await (const _ of feed) if (++fedCount === 100) return;
  })();
  for (let count = 1; count <= 100; count++) {
    await timedWrites(cluster, 1, 'c');
    assert.ok(count - fedCount <= 21, `${fedCount} of ${count}`);
  }
  await cluster.drive(feeding, 20);
});

test('when the leader dies, the follower that got batches loses no write, and the caller goes on (slow)', async () => {
  await using cluster = await calledOn('c');
  await timedWrites(cluster, 5, 'c');
  assert.ok(cluster.journal('b').entries.length < 2 * busyCount + 5);
  await cluster.crash('a');
  assert.equal(await cluster.leader(), 'c');
  await timedWrites(cluster, 5, 'b');
  await cluster.converge();
  assert.equal(cluster.journal('b').entries.length, 2 * busyCount + 10);
});

test('a leader that has missed an acknowledgement gets it after its next heartbeat (slow)', async () => {
  await using cluster = await busyCluster();
  await cluster.run(tickMs);
  cluster.network.dropWhen(({ from, to }) => from === 'c' && to === 'a');
  await timedWrites(cluster, 1);
  await cluster.run(20);
  cluster.network.dropWhen(undefined);
  const { frames } = await costOf(cluster, () => cluster.run(3 * tickMs));
  assert.equal(frames['a>c notice'], 1);
  assert.equal(frames['c>a appendEntriesResponse'], 1);
});
