// Changes of the members that meet a node with an emptied disk: it is connected, but its former
// replica never answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { membersOf } from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

/** Three nodes, of which a leads and c waits for its readmission. */
async function withEmptied(): Promise<NodeCluster> {
  const cluster = nodeCluster();
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c');
  await cluster.until(() => cluster.node('c').status().state === 'refused', 'c is refused');
  await cluster.run(electionMs);
  return cluster;
}

test('a node with an emptied disk does not count for the majority of the new voters', async () => {
  await using cluster = await withEmptied();
  const node = cluster.node('a');
  const error = await cluster.driveFailure(node.setMembers({ b: 'removed' }, { timeoutMs: 1_000 }));
  assert.equal(error.code, 'MEMBERSHIP_REFUSED');
  await cluster.drive(node.replicate(1, 'put', text('still')));
});

test('a voter is not removed while the lost replica of a readmitted node still has a vote (slow)', async () => {
  await using cluster = await withEmptied();
  const node = cluster.node('a');
  await cluster.drive(node.readmit('c'));
  await cluster.drive(node.setMembers({ b: 'none' }, { timeoutMs: 2_000 }));
  await cluster.run(5 * electionMs);
  assert.deepEqual(membersOf(cluster), ['ac/', 'ac/']);
});

test('a node that is made a learner during its readmission stays one (slow)', async () => {
  await using cluster = await withEmptied();
  const node = cluster.node('a');
  await cluster.drive(node.readmit('c'));
  await cluster.until(() => membersOf(cluster).join() === 'ab/c,ab/c', 'c catches up');
  await cluster.drive(node.setMembers({ c: 'learner' }));
  await cluster.run(5 * electionMs);
  assert.deepEqual(membersOf(cluster), ['ab/c', 'ab/c']);
});
