// What errors and warnings tell about a cluster that has not formed, has two voters, or has removed
// a replica without its knowledge.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

const brief = { timeoutMs: 50 };

test('a call to a cluster that has not formed names the members that the node waits for', async () => {
  await using cluster = nodeCluster();
  const a = await cluster.open('a');
  await cluster.open('b');
  await cluster.run(electionMs);
  for (const call of [
    () => a.replicate(1, 'x', text('x'), brief),
    () => a.replicate(1, 'x', text('x'), { ...brief, retry: true }),
    () => a.route('key').replicate('x', text('x'), brief),
    () => a.read(1, brief),
    () => a.waitForLeader(1, brief),
    () => a.setMembers({ c: 'learner' }, brief),
  ]) {
    const { code, message } = await cluster.driveFailure(call());
    assert.equal(code, 'NO_LEADER');
    assert.match(message, /has not formed yet: this node waits for "c" at 127\.0\.0\.1:3 \(/);
  }
});

test('a failed read says nothing about writes', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  const a = cluster.node('a');
  cluster.isolate(['a'], 'cut');
  await cluster.run(3 * electionMs);
  const write = await cluster.driveFailure(a.replicate(1, 'x', text('x'), brief));
  assert.match(write.message, /no known leader now; nothing was written/);
  const errors = [
    await cluster.driveFailure(a.read(1, brief)),
    await cluster.driveFailure(a.read(1, { signal: AbortSignal.abort() })),
    await cluster.driveFailure(Promise.all([a.read(1), a.close()])),
    await cluster.driveFailure(a.read(1)),
  ];
  assert.deepEqual(errors.map(codeOf), ['NO_LEADER', 'ABORTED', 'NODE_CLOSED', 'NODE_CLOSED']);
  for (const { message } of errors) assert.doesNotMatch(message, /writ/);
});

test('two voters get one warning, at the start and when a change ends there, but not on the way to three (slow)', async () => {
  await using cluster = nodeCluster({ firstMembers: 2 });
  const warnings = (nodeId: string): unknown[] =>
    cluster
      .seat(nodeId)
      .observed.flatMap(({ name, fields }) => (name === 'two-voters' ? [fields.partitionIds] : []));
  const change = async (wanted: Record<string, 'voter' | 'learner'>): Promise<void> => {
    await cluster.drive(cluster.node('a').setMembers(wanted, { partitions: [1] }));
  };
  await cluster.openAll();
  await cluster.open('c', { join: ['127.0.0.1:1'] });
  await cluster.run(10 * electionMs);
  assert.deepEqual([warnings('a'), warnings('c')], [[[0, 1]], []]);
  await change({ c: 'learner' });
  await change({ c: 'voter' });
  await cluster.run(2 * electionMs);
  assert.equal(warnings('a').length, 1);
  await change({ c: 'learner' });
  await cluster.run(5 * electionMs);
  assert.deepEqual(warnings('a'), [[0, 1], [1]]);
});

for (const [partitionId, role, options] of [
  [1, 'voter', {}],
  [1, 'learner', { machine: undefined }],
  [0, 'voter', {}],
] as const) {
  test(`a ${role} of partition ${partitionId} that missed its removal names the members, and serves again when it is added (slow)`, async () => {
    await using cluster = nodeCluster({ nodes: 4, ...options });
    await cluster.openAll();
    const [a, d] = [cluster.node('a'), cluster.node('d')];
    const only = { partitions: [partitionId] };
    await cluster.drive(a.setMembers({ d: role }, only));
    await cluster.makeLeader('a', partitionId);
    cluster.isolate(['d'], 'cut');
    await cluster.drive(a.setMembers({ d: 'none' }, only));
    await cluster.run(3 * electionMs);
    cluster.network.heal();

    const waiting = d.waitForLeader(partitionId).catch(codeOf);
    const error = await cluster.driveFailure(d.read(partitionId));
    assert.ok(isKommanderError(error, 'NO_REPLICA'), error.message);
    assert.deepEqual(error.details.members, ['a', 'b', 'c']);
    await assert.rejects(d.checkpoint(partitionId), { code: 'NO_REPLICA' });
    assert.equal(d.status().partitions[partitionId]?.hasReplica, false);
    assert.equal(await waiting, 'NO_REPLICA');
    await cluster.drive(d.route('key').replicate('x', text('routed')));

    await cluster.drive(a.setMembers({ d: 'voter' }, only));
    await cluster.run(electionMs);
    const { index } = await cluster.drive(d.checkpoint(partitionId));
    assert.ok((await cluster.drive(d.read(partitionId))).index >= index);
    await cluster.makeLeader('d', partitionId);
  });
}

test('a node that was removed from the cluster while it was down tells its first caller so (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await cluster.openAll();
  await cluster.leader();
  await cluster.crash('d');
  await cluster.drive(cluster.node('a').setMembers({ d: 'removed' }));
  await cluster.run(3 * electionMs);
  const d = await cluster.open('d');
  assert.equal(codeOf(await cluster.driveFailure(d.replicate(1, 'x', text('x')))), 'NODE_REMOVED');
});
