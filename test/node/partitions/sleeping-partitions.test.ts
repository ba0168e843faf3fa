// Partitions that sleep: they send nothing, and notice everything that heartbeats would have shown.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../src/base/random.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';
import { assertSettles, talking } from '../../support/quiet-cluster.ts';

/** "a" leads partitions 1 and 2, which sleep. */
async function sleeping(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = nodeCluster({ partitions: 2, ...options });
  await cluster.openAll();
  for (const id of [1, 2]) await cluster.makeLeader('a', id);
  await cluster.run(electionMs);
  assert.deepEqual(await talking(cluster, electionMs / 2), []);
  return cluster;
}

function terms(cluster: NodeCluster): number[] {
  return cluster
    .node('a')
    .status({ fromPartition: 1 })
    .partitions.map(({ term }) => term);
}

test('a write or a read concerns only its partition, which keeps its leader and sleeps again (slow)', async () => {
  await using cluster = await sleeping();
  const before = terms(cluster);
  const write = cluster.node('b').replicate(1, 'put', text('x'));
  assert.deepEqual(await talking(cluster), [1]);
  const read = cluster.node('c').read(2);
  assert.deepEqual(await talking(cluster), [2]);
  await cluster.drive(Promise.all([write, read]));
  await assertSettles(cluster);
  assert.deepEqual(terms(cluster), before);
});

test('two nodes sleep without a third that is down, and it catches up when it returns (slow)', async () => {
  await using cluster = await sleeping();
  await cluster.crash('a');
  await assertSettles(cluster, 'bc');
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('x')));
  await assertSettles(cluster, 'bc');
  await cluster.open('a');
  await assertSettles(cluster);
});

test('sleeping followers replace a silent leader within two election timeouts (slow)', async () => {
  await using cluster = await sleeping();
  cluster.seat('a').clock?.pause();
  await cluster.run(2 * electionMs);
  for (const id of [1, 2]) assert.match(cluster.node('b').leaderOf(id) ?? '', /[bc]/);
  await assertSettles(cluster, 'bc');
  cluster.seat('a').clock?.resume();
  await assertSettles(cluster);
});

test('a busy leader, all of whose ticks come late, keeps its sleeping partitions (slow)', async () => {
  await using cluster = await sleeping();
  const before = terms(cluster);
  const { clock } = cluster.seat('a');
  for (const share of [0.1, 0.2, 0.3, 0.45, 0.7])
    for (let round = 0; round < 20; round++) {
      clock?.pause();
      await cluster.run(share * electionMs);
      clock?.resume();
      await cluster.run(1);
      assert.deepEqual(terms(cluster), before, `with turns of ${share} election timeouts`);
    }
});

for (const lost of ['ab ac', 'ba ca', 'ab ac ba ca']) {
  test(`a sleeping leader steps down and is replaced when frames vanish on the ways ${lost} (slow)`, async () => {
    await using cluster = await sleeping();
    for (const [from = '', to = ''] of lost.split(' ')) cluster.network.setLink(from, to, 'drop');
    await cluster.run(6 * electionMs);
    assert.equal(cluster.node('a').isLeader(1), false);
    assert.match(cluster.node('b').leaderOf(1) ?? '', /[bc]/);
    cluster.network.heal();
    await assertSettles(cluster);
  });
}

test('a follower that does not hear the leader gets no vote from one that sleeps (slow)', async () => {
  await using cluster = await sleeping();
  const before = terms(cluster);
  cluster.network.setLink('a', 'c', 'drop');
  await cluster.run(8 * electionMs);
  assert.equal(cluster.node('c').leaderOf(1), undefined);
  cluster.network.heal();
  await assertSettles(cluster);
  assert.deepEqual(terms(cluster), before);
});

test('a replica that never campaigns learns its leader again after a restart, and after forgetting it (slow)', async () => {
  await using cluster = await sleeping();
  await cluster.restart('c', { electionPriority: 0 });
  await assertSettles(cluster);
  cluster.node('c').forgetLeader(1);
  await assertSettles(cluster);
});

test('the followers wake when their leader steps down for a disk that another partition found stalled (slow)', async () => {
  await using cluster = await sleeping();
  cluster.seat('a').disk.hold();
  await cluster.drive(
    Promise.allSettled([
      cluster.node('a').replicate(2, 'put', text('x'), { timeoutMs: electionMs }),
    ]),
  );
  await cluster.run(5 * electionMs);
  assert.match(cluster.node('b').leaderOf(1) ?? '', /[bc]/);
  cluster.seat('a').disk.release();
  await assertSettles(cluster);
});

test('a wait in a sleeping partition ends at its deadline', async () => {
  await using cluster = await sleeping();
  cluster.network.dropWhen(({ frame }) =>
    frame.items.some((item) => item.kind === 'raft' && item.partitionId === 1),
  );
  const limits = { timeoutMs: 2 * electionMs };
  const calls = [
    cluster.node('b').read(1, limits),
    cluster.node('c').transferLeadership(1, 'c', limits),
  ];
  const outcomes = await cluster.drive(Promise.allSettled(calls), 3 * electionMs);
  assert.deepEqual(
    outcomes.map((outcome) => 'reason' in outcome && (outcome.reason as { code: string }).code),
    ['READ_TIMEOUT', 'TRANSFER_TIMEOUT'],
  );
});

test('a sleeping leader does not hand over to a silent node', async () => {
  await using cluster = await sleeping();
  cluster.seat('b').clock?.pause();
  await assertSettles(cluster, 'ac');
  const error = await cluster.driveFailure(cluster.node('a').transferLeadership(1, 'b'));
  assert.equal(error.code, 'TRANSFER_REFUSED');
  await cluster.close('a');
  assert.equal(cluster.node('c').isLeader(1), true);
});

test('all agree on who sleeps after a time in which half of the frames were lost (slow)', async () => {
  await using cluster = await sleeping();
  const random = seededRandom(1);
  cluster.network.dropWhen(() => random.below(2) === 0);
  for (let round = 0; round < 20; round++) {
    cluster.node('abc'.charAt(random.below(3))).forgetLeader(1 + random.below(2));
    await cluster.run(random.below(2 * electionMs));
  }
  cluster.network.dropWhen(undefined);
  await assertSettles(cluster);
});
