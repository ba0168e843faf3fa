// A change of the members names differences. The leader judges it when it reaches the head of the
// queue, against the members at that time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';

test('a second removal is refused while the first is not applied, unless it waits behind a write until then', async () => {
  const applying = Promise.withResolvers<void>();
  await using cluster = nodeCluster({
    nodes: 4,
    machine: (nodeId) => ({ apply: () => (nodeId === 'a' ? applying.promise : undefined) }),
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const leader = cluster.node('a');
  const write = (idempotencyKey: string) => leader.replicate(1, 'put', 'x', { idempotencyKey });
  const remove = (nodeId: string) => leader.changeMembership(1, [{ kind: 'remove', nodeId }]);
  const writes = [write('before')];
  const first = remove('d');
  await cluster.run(electionMs / 2);
  await assert.rejects(cluster.drive(remove('c')), { code: 'MEMBERSHIP_REFUSED' });

  // The repetition of a write stays at the head of the queue until the write is applied.
  writes.push(write('after'), write('after'));
  const second = remove('c');
  await cluster.run(electionMs / 2);
  applying.resolve();
  assert.deepEqual((await cluster.drive(first)).voters, ['a', 'b', 'c']);
  assert.deepEqual((await cluster.drive(second)).voters, ['a', 'b']);
  await cluster.drive(Promise.all(writes));
});
