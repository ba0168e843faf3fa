// A node that starts from an older copy of its directory has forgotten votes and acknowledged
// entries. Its peers know, and it takes no part until it is readmitted like one with an emptied
// disk.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ackOf } from '../../support/core-messages.ts';
import { fakeMember } from '../../support/fake-member.ts';
import {
  codeOf,
  electionMs,
  type NodeCluster,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';

const entriesOf = (cluster: NodeCluster, nodeId: string): string[] =>
  cluster.journal(nodeId).entries.map(({ text }) => text);

async function write(cluster: NodeCluster, values: readonly string[]): Promise<void> {
  for (const value of values) {
    await cluster.drive(cluster.node('a').replicate(1, 'put', text(value)));
  }
}

test('an older copy and a member that was away cannot forget what was acknowledged without them (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a');
  await write(cluster, ['early']);
  await cluster.converge();
  await cluster.close('b');
  const mountImage = cluster.seat('b').disk.image();
  await cluster.open('b');
  await cluster.converge();

  await cluster.close('c');
  await cluster.makeLeader('a');
  await write(cluster, ['one', 'two', 'three']);
  await cluster.crash('a');
  await cluster.crash('b');
  await mountImage();

  const b = await cluster.open('b');
  await cluster.open('c');
  await cluster.until(() => b.status().state === 'failed', 'b learns that its directory is old');
  const error = await cluster.driveFailure(b.replicate(1, 'put', text('x')));
  assert.equal(codeOf(error), 'NODE_OUTDATED');
  assert.match(error.message, /kommander members readmit b/);
  await cluster.run(20 * electionMs);
  assert.equal(cluster.node('c').leaderOf(1), undefined, 'an old copy is no part of a quorum');

  await cluster.open('a');
  await cluster.leader();
  await cluster.converge();
  for (const nodeId of ['a', 'c']) {
    assert.deepEqual(entriesOf(cluster, nodeId), ['early', 'one', 'two', 'three']);
  }

  await cluster.crash('b');
  await cluster.seat('b').disk.wipe();
  const emptied = await cluster.open('b');
  await cluster.until(
    () => emptied.status().state === 'refused',
    'b waits with an empty directory',
  );
  await cluster.drive(cluster.node('a').readmit('b'));
  await cluster.until(() => emptied.status().state === 'running', 'b takes part again');
  await cluster.converge();
  assert.deepEqual(entriesOf(cluster, 'b'), ['early', 'one', 'two', 'three']);
});

test('an ordinary restart is never taken for an older copy, and the newest directory is welcome again (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  for (let round = 0; round < 3; round++) {
    for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
    await cluster.leader();
  }
  await cluster.close('b');
  const newest = cluster.seat('b').disk.setAside();
  const mountImage = cluster.seat('b').disk.image();
  await cluster.open('b');
  await cluster.leader();
  await cluster.crash('b');
  await mountImage();
  const old = await cluster.open('b');
  await cluster.until(() => old.status().state === 'failed', 'the copy is refused');
  for (let count = 0; count < 70; count++) {
    const again = await cluster.restart('b');
    await cluster.until(() => again.status().state === 'failed', 'and at every later start');
  }
  await cluster.crash('b');
  await newest();
  const b = await cluster.open('b');
  await cluster.leader();
  await cluster.converge();
  assert.equal(b.status().state, 'running');
});

test('an image of a running node is older too: its leader knows what the node had acknowledged (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a');
  await write(cluster, ['early']);
  await cluster.converge();
  const mountImage = cluster.seat('b').disk.image();
  await write(cluster, ['one', 'two', 'three']);
  await cluster.converge();
  await cluster.crash('b');
  await mountImage();
  const b = await cluster.open('b');
  await cluster.until(() => b.status().state === 'failed', 'b learns that its directory is old');
  assert.equal(codeOf(await cluster.driveFailure(b.read(1))), 'NODE_OUTDATED');
  assert.equal(cluster.node('a').isLeader(1), true);

  const again = await cluster.restart('b');
  await cluster.until(() => again.status().state === 'failed', 'another start does not help');
  await cluster.crash('b');
  await cluster.seat('b').disk.wipe();
  await cluster.open('b');
  await cluster.until(() => cluster.node('b').status().state === 'refused', 'b waits');
  await cluster.drive(cluster.node('c').readmit('b'));
  await cluster.until(() => cluster.node('b').status().state === 'running', 'b is back');
  await cluster.converge();
  assert.deepEqual(entriesOf(cluster, 'b'), ['early', 'one', 'two', 'three']);
});

for (const isLossy of [false, true]) {
  const when = isLossy ? 'also when the first messages are lost' : 'when the leader is gone';
  test(`a member that was behind recognises the image of a running node, ${when} (slow)`, async () => {
    await using cluster = nodeCluster();
    await cluster.openAll();
    await cluster.makeLeader('a');
    await cluster.converge();
    const mountImage = cluster.seat('b').disk.image();
    cluster.network.setLink('a', 'c', 'drop');
    await write(cluster, ['only on a and b']);
    await cluster.run(2 * electionMs);
    for (const nodeId of ['a', 'b']) await cluster.crash(nodeId);
    await cluster.close('c');
    await mountImage();
    if (isLossy)
      cluster.network.dropWhen(({ frame }) => frame.items.some(({ kind }) => kind === 'genesis'));
    const b = await cluster.open('b');
    const c = await cluster.open('c');
    await cluster.run(10 * electionMs);
    assert.equal(c.leaderOf(1), undefined);
    cluster.network.dropWhen(undefined);
    await cluster.until(() => b.status().state === 'failed', 'b stops');
    assert.equal(codeOf(await cluster.driveFailure(b.read(1))), 'NODE_OUTDATED');
  });
}

test('a start with an empty directory does not make peers forget the admitted one', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a');
  const mountImage = cluster.seat('b').disk.image();
  await cluster.restart('b');
  await cluster.converge();
  await cluster.crash('b');
  await cluster.seat('b').disk.wipe();
  await cluster.open('b');
  await cluster.run(electionMs);
  for (const nodeId of ['a', 'b']) await cluster.crash(nodeId);
  await mountImage();
  const b = await cluster.open('b');
  await cluster.run(electionMs);
  assert.match(b.status().failure ?? '', /is an older copy/);
});

test('many late rejections at once do not make an older copy of a healthy node', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a');
  await write(cluster, ['one']);
  await cluster.converge();
  const { term = 0, lastIndex = 0 } = cluster.node('a').status().partitions[1] ?? {};
  const b = await fakeMember(cluster, 'b');
  const late = { ...ackOf({ from: 2, to: 1, term }, lastIndex), rejected: true };
  for (let count = 0; count < 50; count++) b.tell('a', late);
  await cluster.run(electionMs);
  assert.equal(cluster.node('a').status().roster[1]?.refused, false);
});
