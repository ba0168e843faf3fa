// A node with hundreds of partitions: elections are paced, the log stays short, and idle cores give
// memory back.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { campaignsMax, lonelyCampaignsMax } from '../../../src/node/replica/elections/campaigns.ts';
import { transfersMax } from '../../../src/node/replica/leadership/handing-over.ts';
import { uncrowdedPartitionsMax } from '../../../src/node/replica/replicas.ts';
import {
  electionMs,
  nodeCluster,
  type Seat,
  testSettings,
  text,
} from '../../support/node-cluster.ts';
import { assertSettles, talking } from '../../support/quiet-cluster.ts';

const partitions = uncrowdedPartitionsMax;

/** What the node sends waits until the result is called. */
function holdFrames(seat: Seat): () => void {
  const transport = must(seat.transport, 'the node runs');
  const send = transport.send.bind(transport);
  const held: Parameters<typeof send>[] = [];
  transport.send = (...call) => held.push(call) > 0;
  return () => {
    transport.send = send;
    for (const call of held) send(...call);
  };
}

test('campaigns are paced, a waiting caller goes first, and the log sums the elections up (slow)', async () => {
  const count = 6 * campaignsMax;
  await using cluster = nodeCluster({
    nodes: 1,
    partitions: count,
    settings: { electionTicks: 3 },
  });
  await cluster.openAll();
  const node = cluster.node('a');
  const wanted = [1, 200, 400, 600, count];
  const waits = Promise.all(wanted.map((id) => node.waitForLeader(id)));
  const ledCount = (): number =>
    node.partitionIds().filter((id) => id > 0 && node.isLeader(id)).length;
  await cluster.until(() => ledCount() > 0, 'the first campaigns are over');
  for (let tick = 1; tick <= 6; tick++) {
    assert.equal(ledCount(), tick * campaignsMax);
    if (tick === 3) assert.ok(wanted.every((id) => node.isLeader(id)));
    await cluster.run(testSettings.tickMs);
  }
  await waits;
  await cluster.run(electionMs);
  const logged = cluster.seat('a').observed.filter(({ level }) => level === 'info');
  const shownCount = logged.filter(({ name }) => name === 'leader-changed').length;
  const sums = logged.filter(({ name }) => name === 'events-omitted');
  assert.equal(shownCount, sums.length);
  for (const { fields } of sums) assert.deepEqual(Object.keys(fields), ['eventName', 'count']);
  assert.equal(
    sums.reduce((sum, { fields }) => sum + Number(fields.count), shownCount),
    count + 1,
  );
});

test('campaigns that cross split no vote, and a node that returns gets entries that the leader has freed (slow)', async () => {
  await using cluster = nodeCluster({ partitions });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').replicate(7, 'put', text('before')));
  await assertSettles(cluster);
  const releases = [holdFrames(cluster.seat('a')), holdFrames(cluster.seat('b'))];
  await cluster.crash('c');
  await cluster.run(3 * testSettings.tickMs);
  const leaderless = (): number =>
    cluster
      .node('a')
      .status()
      .partitions.filter(({ leader }) => leader === undefined).length;
  assert.ok(leaderless() > 0);
  for (const release of releases) release();
  await cluster.run(testSettings.tickMs);
  assert.equal(leaderless(), 0);
  await cluster.drive(cluster.node('a').replicate(7, 'put', text('after')));
  await assertSettles(cluster, 'ab');
  await cluster.open('c');
  await assertSettles(cluster);
});

test('a crowded node campaigns from its first tick on, and slowly while it hears no peer', async () => {
  await using cluster = nodeCluster({ nodes: 2, partitions: partitions + 5 * lonelyCampaignsMax });
  await cluster.openAll();
  await cluster.run(testSettings.tickMs);
  await cluster.crash('b');
  const node = await cluster.restart('a');
  await cluster.run(3.5 * testSettings.tickMs);
  const campaigning = node.status().partitions.filter(({ role }) => role === 'preCandidate');
  assert.equal(campaigning.length, 3 * lonelyCampaignsMax);
});

test('a silent node is replaced soon after one election timeout, and the partitions that it followed sleep on (slow)', async () => {
  await using cluster = nodeCluster({ partitions });
  await cluster.openAll();
  await assertSettles(cluster);
  const node = cluster.node('a');
  const lost = node.partitionIds().filter((id) => id > 0 && node.leaderOf(id) === 'c');
  assert.ok(lost.length > 0);
  cluster.seat('c').clock?.pause();
  assert.deepEqual(await talking(cluster, 1.5 * electionMs), lost);
  for (const id of lost) assert.match(node.leaderOf(id) ?? '', /[ab]/);
  cluster.seat('c').clock?.resume();
  await assertSettles(cluster);
});

test('a node that closes hands its leaderships over in portions (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 2, partitions: transfersMax + 10 });
  await cluster.drive(
    Promise.all([cluster.begin('a'), cluster.begin('b', { electionPriority: 0 })]),
  );
  await assertSettles(cluster, 'ab');
  const node = cluster.node('b');
  const ledCount = (): number => node.partitionIds().filter((id) => node.isLeader(id)).length;
  const closed = cluster.node('a').close();
  await cluster.run(1);
  assert.equal(ledCount(), transfersMax);
  await cluster.drive(closed);
  assert.equal(ledCount(), node.partitionIds().length);
});

test('a start keeps and restores the snapshots of all partitions (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 1, partitions });
  await cluster.openAll();
  const node = cluster.node('a');
  const ids = node.partitionIds().slice(1);
  await cluster.drive(Promise.all(ids.map((id) => node.replicate(id, 'put', text(`${id}`)))));
  await cluster.drive(Promise.all(ids.map((id) => node.checkpoint(id))));
  await cluster.run(20 * electionMs);
  await cluster.restart('a');
  for (const id of ids) assert.equal(cluster.journal('a', id).restoreCount, 1);
});

test('a crowded node restores small snapshots, large ones and plain logs, each before its later entries (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 1, partitions });
  await cluster.openAll();
  const node = cluster.node('a');
  const firstOf = (id: number): string => String(id).repeat(id === 2 ? 70_000 : 1);
  const ids = [1, 2, 3, 63, 64, partitions];
  for (const id of ids) {
    await cluster.drive(node.replicate(id, 'put', text(firstOf(id))));
    if (id !== 3) await cluster.drive(node.checkpoint(id));
    await cluster.drive(node.replicate(id, 'put', text('later')));
  }
  await cluster.close('a');
  await cluster.open('a');
  for (const id of ids) {
    const { entries, restoreCount } = cluster.journal('a', id);
    assert.deepEqual(
      [restoreCount, ...entries.map((entry) => entry.text)],
      [id === 3 ? 0 : 1, firstOf(id), 'later'],
    );
  }
});
