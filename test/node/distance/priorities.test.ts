// A connected majority elects a leader, and `electionPriority` counts wherever one is chosen.
// Slow: a cluster for each case.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../src/base/random.ts';
import { transfersMax } from '../../../src/node/replica/leadership/handing-over.ts';
import { Lane } from '../../../src/ports/transport.ts';
import { type Distances, distantCluster } from '../../support/distant-cluster.ts';
import { codeOf, type NodeCluster } from '../../support/node-cluster.ts';

/** @param priorities a digit for each node */
function clusterWith(priorities: string, distances: Distances = { roundTripMs: 10 }, seed = 1) {
  return distantCluster(distances, { nodes: priorities.length, seed }, (nodeId, { nodeIds }) => ({
    electionPriority: Number(priorities[nodeIds.indexOf(nodeId)]),
  }));
}

/** From now on, only these nodes get the entries of `a`, which appends one. */
async function appendOnlyTo(cluster: NodeCluster, receivers: readonly string[]): Promise<void> {
  cluster.network.dropWhen(
    ({ from, to, lane }) => from === 'a' && lane === Lane.bulk && !receivers.includes(to),
  );
  void cluster.node('a').replicate(1, 'put', 'last').catch(codeOf);
  await cluster.run(100);
}

/** The nodes that lead partition 1 from now on, in their order. */
function leadersFromNow(cluster: NodeCluster): string[] {
  const leaders: string[] = [];
  for (const nodeId of cluster.nodeIds) {
    cluster.node(nodeId).on('leaderChanged', ({ partitionId, leader }) => {
      if (partitionId === 1 && leader === nodeId) leaders.push(nodeId);
    });
  }
  return leaders;
}

test('priority 0 leads only if no other voter can win, and then hands over', async () => {
  let standInCount = 0;
  for (let seed = 1; seed <= 40; seed++) {
    const random = seededRandom(seed);
    const others = Array.from({ length: 1 + 2 * random.below(2) }, () => '00013'[random.below(5)]);
    const priorities = `3${1 + random.below(3)}${others.join('')}`;
    await using cluster = await clusterWith(
      priorities,
      { roundTripMs: 2 + random.below(99) },
      seed,
    );
    const lost = priorities.length === 5 && random.below(2) === 0 ? ['a', 'e'] : ['a'];
    const survivors = cluster.nodeIds.filter((nodeId) => !lost.includes(nodeId));
    const campaigns = (nodeId: string) => priorities[cluster.nodeIds.indexOf(nodeId)] !== '0';
    const complete = survivors.filter((nodeId) => random.below(4) < (campaigns(nodeId) ? 1 : 3));
    await appendOnlyTo(cluster, complete);
    const leaders = leadersFromNow(cluster);
    if (random.below(2) === 0) cluster.isolate(lost);
    else for (const nodeId of lost) await cluster.crash(nodeId);
    await cluster.run(10_000);
    const canAnotherWin =
      complete.some(campaigns) || 2 * (survivors.length - complete.length) > priorities.length;
    const at = `seed ${seed}: ${priorities} without ${lost}, the entry on ${complete}`;
    assert.deepEqual(leaders.map(campaigns), canAnotherWin ? [true] : [false, true], at);
    standInCount += Number(!canAnotherWin);
  }
  assert.ok(standInCount >= 10);
});

test('priority 0 stands in at once, and a later transfer to it holds', async () => {
  await using cluster = await clusterWith('330');
  await appendOnlyTo(cluster, ['c']);
  const leaders = leadersFromNow(cluster);
  await cluster.crash('a');
  await cluster.run(500);
  assert.deepEqual(leaders, ['c', 'b']);
  await cluster.makeLeader('c');
  await cluster.run(10_000);
  assert.deepEqual(leaders, ['c', 'b', 'c']);
});

test('priority 0 hands over as promptly after many elections of its own as after the first', async () => {
  await using cluster = await clusterWith('330');
  for (let round = 0; round < 5; round++) {
    await cluster.makeLeader('a');
    await appendOnlyTo(cluster, ['c']);
    cluster.isolate(['a']);
    await cluster.run(8_000);
    assert.equal(cluster.node('c').leaderOf(1), 'b', `round ${round}`);
    cluster.network.dropWhen(() => false);
    cluster.network.heal();
    await cluster.run(2_000);
  }
});

test('priority 0 does not wait for a former leader that is heard but deaf', async () => {
  await using cluster = await clusterWith('330');
  await appendOnlyTo(cluster, ['c']);
  const leaders = leadersFromNow(cluster);
  for (const nodeId of 'bc') cluster.network.setLink(nodeId, 'a', 'drop');
  await cluster.run(5_000);
  assert.deepEqual(leaders, ['c', 'b']);
});

test('priority 0 stands in at once for a leader that could not bring its successor up to date', async () => {
  await using cluster = await clusterWith('330');
  await appendOnlyTo(cluster, ['c']);
  const leaders = leadersFromNow(cluster);
  cluster.seat('a').disk.hold();
  void cluster.node('a').replicate(1, 'put', 'entry').catch(codeOf);
  await cluster.run(3_000);
  assert.deepEqual(leaders, ['c', 'b']);
});

test('a replica that stands in repeats a failed transfer less and less often', async () => {
  await using cluster = await clusterWith('330');
  await appendOnlyTo(cluster, ['c']);
  await cluster.crash('a');
  const startsMs: number[] = [];
  cluster.network.dropWhen(({ frame }) => {
    const isTransfer = frame.items.some(
      (item) => item.kind === 'raft' && item.message.type === 'timeoutNow',
    );
    const nowMs = cluster.time.monotonicMs();
    if (isTransfer && nowMs - (startsMs.at(-1) ?? 0) > 1_500) startsMs.push(nowMs);
    return isTransfer;
  });
  await cluster.run(200_000);
  const pauses = startsMs.slice(1).map((ms, at) => Math.round((ms - (startsMs[at] ?? 0)) / 1_000));
  // The first attempt comes at once, and the others at the node's rounds, which are 2 s apart.
  assert.deepEqual(pauses, [3, 4, 8, 16, 32, 64, 64]);
});

test('a transfer to priority 0 holds after it has tried to stand in for a living leader', async () => {
  await using cluster = await clusterWith('330');
  await appendOnlyTo(cluster, ['c']);
  let hasCampaigned = false;
  cluster.network.dropWhen(({ from, frame }) => {
    const isRequest = frame.items.some(
      (item) => item.kind === 'raft' && item.message.type === 'requestVote',
    );
    hasCampaigned ||= isRequest && from === 'c';
    return isRequest && from === 'c';
  });
  cluster.isolate(['a'], 'cut');
  await cluster.until(() => hasCampaigned, 'c campaigns');
  cluster.network.heal();
  cluster.network.dropWhen(undefined);
  assert.equal(await cluster.leader(), 'a');
  await cluster.converge();
  await cluster.makeLeader('c');
  await cluster.run(10_000);
  assert.equal(await cluster.leader(), 'c');
});

test('priority 0 stands in also beside a voter that is heard but cannot campaign', async () => {
  await using cluster = await clusterWith('33030');
  cluster.seat('d').disk.fill();
  await appendOnlyTo(cluster, ['c', 'd']);
  const leaders = leadersFromNow(cluster);
  await cluster.crash('a');
  await cluster.run(10_000);
  assert.deepEqual(leaders, ['c', 'b']);
});

test('a majority of priority 0 elects a leader, which hands over once another voter is back', async () => {
  await using cluster = await clusterWith('300');
  await cluster.crash('a');
  const leads = (nodeId: string): boolean => cluster.node(nodeId).isLeader(1);
  await cluster.until(() => ['b', 'c'].some(leads), 'one of them leads', 6_000);
  await cluster.open('a');
  await cluster.until(() => cluster.node('a').isLeader(1), 'a leads', 6_000);
});

const reasons: Record<string, (cluster: NodeCluster) => unknown> = {
  closes: (cluster) => cluster.close('a'),
  leaves: (cluster) => cluster.drive(cluster.node('a').leave()),
  'has a full disk': (cluster) => cluster.seat('a').disk.fill(),
  'has a failed disk': (cluster) => cluster.seat('a').disk.fail(),
  'has a hung disk': (cluster) => cluster.seat('a').disk.hold(),
};

for (const [reason, cause] of Object.entries(reasons)) {
  test(`a leader that ${reason} hands over to the highest priority, however far`, async () => {
    for (const [priorities, best] of Object.entries({ 330: 'b', 303: 'c', 321: 'b', 323: 'c' })) {
      await using cluster = await clusterWith(priorities, { roundTripMs: 2, far: { [best]: 100 } });
      const a = cluster.node('a');
      const write = (): void => {
        void a.replicate(1, 'put', 'entry').catch(codeOf);
        timer = cluster.time.setTimer(20, write);
      };
      let timer = cluster.time.setTimer(0, write);
      const leaders = leadersFromNow(cluster);
      await cluster.run(300);
      await cause(cluster);
      await cluster.until(() => leaders.length > 0, 'another node leads');
      timer.cancel();
      await cluster.run(3_000);
      assert.deepEqual(leaders, [best], priorities);
    }
  });
}

test('right after a quorum check, a leader waits for the answer of the best successor', async () => {
  await using cluster = await clusterWith('303', { roundTripMs: 2, far: { c: 200 } });
  const { progress } = cluster.seat('a').layers?.replicas.partitions.get(1)?.raft ?? assert.fail();
  while (progress.get(3)?.isRecentlyActive) {
    await cluster.drive(cluster.node('a').replicate(1, 'put', 'entry'));
  }
  const far = progress.get(3) ?? assert.fail();
  const near = progress.get(2) ?? assert.fail();
  assert.deepEqual([near.isRecentlyActive, far.isRecentlyActive], [true, false]);
  await cluster.close('a');
  assert.equal(await cluster.leader(), 'c');
});

test('priority 0 takes over if no other voter can', async () => {
  await using cluster = await clusterWith('33000');
  for (const nodeId of 'ab') cluster.seat(nodeId).disk.fill();
  const leaders = leadersFromNow(cluster);
  void cluster.node('a').replicate(1, 'put', 'entry').catch(codeOf);
  await cluster.run(5_000);
  assert.deepEqual(leaders, ['c']);
});

test('the first leader of a new partition has the highest priority, without a timeout', async () => {
  await using cluster = await clusterWith('130');
  for (let count = 0; count < 3; count++) {
    const { partitionId } = await cluster.drive(cluster.node('a').createPartition(), 500);
    assert.equal(await cluster.drive(cluster.node('a').waitForLeader(partitionId), 500), 'b');
  }
});

test('after a failed transfer, the next priority is not passed over', async () => {
  for (const waitMs of [0, 250, 500, 750]) {
    await using cluster = await clusterWith('33200');
    await cluster.run(waitMs);
    await cluster.drive(cluster.node('a').replicate(1, 'put', 'entry'));
    const leaders = leadersFromNow(cluster);
    cluster.isolate(['b']);
    await cluster.close('a');
    await cluster.run(5_000);
    assert.deepEqual(leaders, ['c'], `after ${waitMs} ms`);
  }
});

for (const [reason, cause] of Object.entries(reasons)) {
  test(`priority 0 returns the lead of a node that ${reason}, once another is fit`, async () => {
    await using cluster = await clusterWith('33000');
    await cluster.crash('b');
    await cluster.run(3_000);
    await cause(cluster);
    void cluster.node('c').replicate(1, 'put', 'entry').catch(codeOf);
    await cluster.run(6_000);
    const { leader = '', term } = cluster.node('c').status().partitions[1] ?? {};
    assert.match(leader, /[cde]/);
    await cluster.run(10_000);
    assert.equal(cluster.node('c').status().partitions[1]?.term, term);
    await cluster.open('b', { electionPriority: 3 });
    await cluster.run(30_000);
    assert.ok(cluster.node('b').isLeader(1));
    await cluster.drive(cluster.node('b').transferLeadership(1, leader));
    await cluster.run(10_000);
    assert.ok(cluster.node(leader).isLeader(1), 'an explicit transfer still holds');
  });
}

test('priority 0 returns many leaderships with few calls, and a bounded number at a time', async () => {
  const partitions = transfersMax + 20;
  await using cluster = await distantCluster({ roundTripMs: 10 }, { partitions }, (nodeId) => ({
    electionPriority: nodeId === 'a' ? 3 : 0,
  }));
  await cluster.crash('c');
  await cluster.run(3_000);
  await cluster.close('a');
  await cluster.open('c', { electionPriority: 0 });
  await cluster.run(3_000);
  const ledBy = (nodeId: string) =>
    cluster
      .node(nodeId)
      .status()
      .partitions.filter(({ leader }) => leader === nodeId).length;
  assert.equal(ledBy('b'), partitions + 1);
  let callCount = 0;
  cluster.network.dropWhen(({ from, frame }) => {
    for (const item of frame.items)
      if (from === 'b' && item.kind === 'call' && item.topic === 'progress') callCount += 1;
    return false;
  });
  await cluster.open('a', { electionPriority: 3 });
  await cluster.until(() => ledBy('a') > 0, 'a leads');
  await cluster.run(500);
  assert.equal(ledBy('a'), transfersMax);
  await cluster.run(3_000);
  assert.equal(ledBy('a'), partitions + 1);
  assert.ok(callCount < 10, `${callCount} calls`);
});
