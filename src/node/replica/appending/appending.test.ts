// What the leader does when its core drops a batch.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeCluster, text } from '../../../../test/support/node-cluster.ts';
import { must } from '../../../base/assert.ts';

test('a write that the core drops does not lock its session, and its retry takes effect', async (t) => {
  await using cluster = nodeCluster({ nodes: 1 });
  const node = await cluster.open('a');
  const first = await cluster.drive(node.replicate(1, 'put', text('x')));
  const partition = must(cluster.seat('a').layers?.replicas.partitions.get(1), 'the node runs');
  // Once, after the session is locked, the core does not find itself among the members.
  let isDropped = false;
  t.mock.method(partition.raft.progress, 'has', () => {
    if (isDropped || !partition.sessionTable?.lockedIds.size) return true;
    isDropped = true;
    return false;
  });
  const writing = node.replicate(1, 'put', text('y'), { idempotencyKey: 'once' });
  assert.equal((await cluster.drive(writing, 1_000)).index, first.index + 1);
  assert.ok(isDropped);
});
