// The short form of the gossip: whom it reaches, and from whom it is accepted.
// Slow: clusters that change.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { newsOf } from '../../../src/node/control/gossip/news.ts';
import { newsTopic } from '../../../src/node/control/gossip/receiving.ts';
import type { Layers } from '../../../src/node/layers.ts';
import { joinAll, rosterOf } from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

function inside(cluster: NodeCluster, nodeId: string): Layers {
  return must(cluster.seat(nodeId).layers, 'the node was opened');
}

for (const member of ['that answers', 'that cannot answer']) {
  test(`changes reach a member ${member} that hears only one follower`, async () => {
    await using cluster = nodeCluster({ nodes: 7, firstMembers: 6 });
    await cluster.openAll();
    await cluster.makeLeader('a', 0);
    const isMute = member === 'that cannot answer';
    let wholeVersion = 0;
    cluster.network.dropWhen(({ from, to, frame }) => {
      for (const item of from === 'c' && to === 'f' ? frame.items : [])
        if (item.kind === 'genesis' && item.wantsAnswer) wholeVersion = item.mapVersion ?? 0;
      return (to === 'f' && from !== 'c') || (isMute && from === 'f');
    });
    await joinAll(cluster, 'g');
    await cluster.drive(cluster.node('a').createPartition());
    await cluster.run(3 * electionMs);
    assert.equal(rosterOf(cluster, 'f'), 'a b c d e f g');
    assert.equal(wholeVersion > 0, isMute);
    if (!isMute)
      assert.deepEqual(cluster.node('f').partitionMap(), cluster.node('a').partitionMap());
  });
}

test('all peers of a small cluster hear of a synced write, but not from another start', async () => {
  await using cluster = nodeCluster({ nodes: 5 });
  await cluster.openAll();
  await cluster.run(3 * electionMs);
  await cluster.drive(cluster.node('a').replicate(1, 'note', text('one')));
  const news = newsOf(inside(cluster, 'a').control);
  const writtenAt = inside(cluster, 'a').replicas.writer.syncedAt;
  await cluster.run(electionMs);
  const syncedAt = (nodeId: string): number =>
    inside(cluster, nodeId).peers.table.get('a')?.start?.syncedAt ?? 0;
  for (const nodeId of 'bcde') assert.ok(syncedAt(nodeId) >= writtenAt, nodeId);
  const before = syncedAt('b');
  const foreign = { ...news, startId: 'another', syncedAt: before + 1 };
  assert.equal(newsTopic.answer(inside(cluster, 'b').control, foreign, 'a'), undefined);
  assert.equal(syncedAt('b'), before);
});
