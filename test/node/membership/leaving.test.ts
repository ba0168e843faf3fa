// Nodes that leave a cluster permanently: they stop and keep their data, and those that stay do not
// need them any more.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import {
  beginWrites,
  joinAll,
  membersOf,
  rosterOf,
  through,
} from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

async function running(nodes = 3, firstMembers = 3): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes, firstMembers });
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  return cluster;
}

function stops(cluster: NodeCluster, nodeId: string): Promise<void> {
  return cluster.until(() => cluster.node(nodeId).status().state === 'removed', `${nodeId} stops`);
}

test('a leader leaves, its directory starts no node any more, and its name may join again (slow)', async () => {
  await using cluster = await running();
  await cluster.drive(cluster.node('a').leave());
  assert.equal(cluster.node('a').status().state, 'closed');
  assert.equal(rosterOf(cluster, 'b'), 'b c');
  await cluster.crash('a');
  const error = await cluster.driveFailure(cluster.begin('a'));
  assert.equal(error.code, 'NODE_REMOVED');
  assert.match(error.message, /start it with an empty data directory and the option join/);
  await cluster.seat('a').disk.wipe();
  await joinAll(cluster, 'a', through(cluster, 'b'));
  assert.deepEqual(cluster.node('a').status().partitions[1]?.confState.voters, [2, 3, 4]);
});

test('a list of the wanted nodes moves the cluster to others without an election timeout (slow)', async () => {
  await using cluster = await running(6);
  await joinAll(cluster, 'd', { joinAs: 'learner' });
  await joinAll(cluster, 'ef', { joinAs: 'none' });
  const wanted = ['d', 'e', { nodeId: 'f', role: 'learner' }] as const;
  const plan = await cluster.drive(cluster.node('f').setMembers(wanted, { plan: true }));
  assert.deepEqual(plan.removed, ['a', 'b', 'c']);
  assert.equal(rosterOf(cluster), 'a b c d e f');
  const events: string[] = [];
  cluster.node('b').on('removed', () => events.push('removed'));
  cluster.node('b').on('replicationError', () => events.push('error'));
  const writes = beginWrites(cluster, 'd');
  const appliedMs: number[] = [];
  cluster.node('d').on('entryReplicated', () => appliedMs.push(cluster.time.monotonicMs()));
  await cluster.drive(cluster.node('b').setMembers(wanted));
  for (const nodeId of ['a', 'b', 'c']) await stops(cluster, nodeId);
  await writes.end();
  await cluster.converge();
  assert.deepEqual(events, ['removed']);
  assert.deepEqual(membersOf(cluster, 'f'), ['de/f', 'de/f']);
  assert.deepEqual(
    cluster.journal('f').entries.map((entry) => entry.text),
    writes.acknowledged[1],
  );
  const pauses = appliedMs.map((ms, at) => ms - (appliedMs[at - 1] ?? ms));
  assert.ok(Math.max(...pauses) < electionMs / 2);
  const again = await cluster.drive(cluster.node('e').setMembers(wanted));
  assert.deepEqual([again.steps, again.removed], [[], []]);
});

test('a node that was removed while it was down learns it, and changes no term (slow)', async () => {
  await using cluster = await running(4);
  await cluster.crash('c');
  await cluster.drive(cluster.node('b').setMembers({ c: 'removed' }));
  // Another node has taken its name, and is down.
  await joinAll(cluster, 'd', { nodeId: 'c' });
  await cluster.crash('d');
  await cluster.run(2 * electionMs);
  const { roster, partitions } = cluster.node('a').status();
  await cluster.open('c');
  await stops(cluster, 'c');
  const error = await cluster.driveFailure(cluster.node('c').replicate(1, 'put', text('late')));
  assert.equal(error.code, 'NODE_REMOVED');
  assert.deepEqual(cluster.node('a').status().roster, roster);
  assert.deepEqual(cluster.node('a').status().partitions, partitions);
});

test('a node that was down while all others were replaced follows the new ones (slow)', async () => {
  await using cluster = await running(5);
  await cluster.crash('c');
  await joinAll(cluster, 'de');
  await cluster.drive(cluster.node('d').setMembers(['c', 'd', 'e']));
  await cluster.drive(cluster.node('d').replicate(1, 'put', text('new')));
  await cluster.run(electionMs);
  await cluster.open('c');
  await cluster.converge();
  assert.equal(rosterOf(cluster, 'c'), 'c d e');
  assert.deepEqual(
    cluster.journal('c').entries.map((entry) => entry.text),
    ['new'],
  );
});

test('a removal is finished by another node after a crash of all nodes at any moment (slow)', async () => {
  for (let crashMs = 0; crashMs <= 100; crashMs += 10) {
    await using cluster = await running();
    cluster
      .node('a')
      .setMembers(['c'])
      .catch(() => {});
    await cluster.run(crashMs);
    for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
    for (const nodeId of cluster.nodeIds) {
      await cluster
        .open(nodeId)
        .catch((error: unknown) => assert.ok(isKommanderError(error, 'NODE_REMOVED')));
    }
    await cluster.drive(cluster.node('c').setMembers(['c']));
    for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
    const node = await cluster.open('c');
    await cluster.drive(node.replicate(1, 'put', text('alone')));
    assert.equal(rosterOf(cluster, 'c'), 'c');
  }
});

test('a leaving node gets no role from a leader, until a caller takes its removal back', async () => {
  await using cluster = await running();
  const node = cluster.node('a');
  const abort = new AbortController();
  node.on('rosterChanged', () => abort.abort());
  await cluster.driveFailure(node.setMembers({ c: 'removed' }, { signal: abort.signal }));
  assert.equal(rosterOf(cluster), 'a b c:leaving');
  const error = await cluster.driveFailure(
    node.changeMembership(1, [{ kind: 'addLearner', nodeId: 'c' }]),
  );
  assert.match(error.message, /"c" is being removed from the cluster/);
  await cluster.drive(node.setMembers({ c: 'learner' }));
  assert.equal(rosterOf(cluster), 'a b c');
  assert.deepEqual(membersOf(cluster), ['ab/c', 'ab/c']);
});

test('a removal that would leave no majority is refused before anything is changed (slow)', async () => {
  await using cluster = await running();
  await cluster.crash('c');
  const node = cluster.node('a');
  for (const [call, code, says] of [
    [() => node.leave(), 'MEMBERSHIP_REFUSED', /2 must be reachable, but c is not/],
    [
      () => node.setMembers([{ nodeId: 'a', role: 'learner' }]),
      'MEMBERSHIP_REFUSED',
      /no voter would remain/,
    ],
    [() => node.setMembers(['a', 'x']), 'UNKNOWN_NODE', /Start a new node with the option join/],
    [() => node.setMembers(['a'], { partitions: [1] }), 'INVALID_ARGUMENT', /removed from all/],
  ] as const) {
    const error = await cluster.driveFailure(call());
    assert.equal(error.code, code);
    assert.match(error.message, says);
  }
  assert.deepEqual([node.status().state, node.status().rosterVersion], ['running', 0]);
  await cluster.crash('b');
  const error = await cluster.driveFailure(node.setMembers(['a'], { timeoutMs: 500 }));
  assert.equal(error.code, 'NO_LEADER');
  assert.match(error.message, /b, c cannot be reached/);
});

test('a node of an earlier cluster with the same first members removes nobody from the new one (slow)', async () => {
  await using cluster = await running(4);
  await joinAll(cluster, 'd');
  await cluster.drive(cluster.node('a').setMembers({ c: 'removed' }));
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  for (const nodeId of ['a', 'b', 'c']) await cluster.seat(nodeId).disk.wipe();
  await cluster.openAll();
  await cluster.leader();
  await cluster.open('d', through(cluster, 'a'));
  await cluster.run(5 * electionMs);
  for (const nodeId of ['a', 'b', 'c']) {
    assert.equal(cluster.node(nodeId).status().state, 'running');
    assert.equal(rosterOf(cluster, nodeId), 'a b c');
  }
  assert.equal(
    cluster.seat('a').observed.filter(({ name }) => name === 'roster-refused').length,
    1,
  );
});

test('a node stays in the roster until the remaining voters have committed an entry without it (slow)', async () => {
  await using cluster = await running();
  const node = cluster.node('a');
  await cluster.drive(node.setMembers({ c: 'none' }));
  cluster.network.dropWhen(({ frame }) =>
    frame.items.some(
      (item) =>
        item.kind === 'raft' && item.partitionId === 1 && item.message.type === 'appendEntries',
    ),
  );
  const removal = node.setMembers({ c: 'removed' });
  await cluster.run(10 * electionMs);
  assert.equal(rosterOf(cluster), 'a b c:leaving');
  cluster.network.dropWhen(undefined);
  await cluster.drive(removal);
  assert.equal(rosterOf(cluster), 'a b');
});

test('a removal that was overtaken leaves alone a new node with the same name (slow)', async () => {
  await using cluster = await running(5, 4);
  const slow = cluster.node('b');
  slow.on('rosterChanged', ({ version }) => {
    if (version === 1) cluster.isolate(['b'], 'cut');
  });
  const removal = slow.setMembers({ c: 'removed' });
  await cluster.run(electionMs);
  await cluster.drive(cluster.node('c').leave());
  await joinAll(cluster, 'e', { nodeId: 'c' });
  cluster.network.heal();
  await cluster.drive(removal);
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/']);
});

test('no vote is taken away while the remaining majority would need a voter that is behind (slow)', async () => {
  await using cluster = await running(4, 4);
  const node = cluster.node('a');
  cluster.network.setLink('a', 'b', 'drop');
  await cluster.drive(node.setMembers({ d: 'none' }));
  const error = await cluster.driveFailure(node.setMembers({ c: 'none' }, { timeoutMs: 500 }));
  assert.match(error.message, /b must catch up first/);
  await cluster.drive(node.replicate(1, 'put', text('still')));
});

test('a node that has fallen silent does not count for the new majority, although it is connected (slow)', async () => {
  for (const caller of ['a', 'b']) {
    for (const silentMs of [0, electionMs / 2, 2 * electionMs]) {
      await using cluster = await running();
      const node = cluster.node(caller);
      cluster.isolate(['c'], 'drop');
      await cluster.run(silentMs);
      for (const plan of [true, false]) {
        const removal = node.setMembers({ b: 'removed' }, { plan, timeoutMs: 5 * electionMs });
        const error = await cluster.driveFailure(removal);
        assert.match(error.message, /were not changed: .* 2 must be reachable, but c is not/);
      }
      assert.equal(rosterOf(cluster), 'a b c');
      await cluster.drive(node.replicate(1, 'put', 'x'));
      // A change that does not need the silent node waits neither for it nor for a heartbeat.
      await cluster.drive(node.setMembers({ c: 'learner' }, { timeoutMs: electionMs / 10 }));
      assert.deepEqual(membersOf(cluster), ['ab/c', 'ab/c']);
    }
  }
});

test('a silent learner is promoted only if the others are a majority (slow)', async () => {
  await using cluster = await running(4, 4);
  const node = cluster.node('a');
  await cluster.drive(node.setMembers({ d: 'learner' }));
  await cluster.run(electionMs);
  cluster.isolate(['c', 'd'], 'drop');
  const error = await cluster.driveFailure(node.setMembers({ d: 'voter' }, { timeoutMs: 1_000 }));
  assert.match(error.message, /3 must be reachable, but c, d are not/);
  // The call's own questions are lost, but nodes that are heard later count too.
  const promotion = node.setMembers({ d: 'voter' });
  await cluster.run(2 * electionMs);
  cluster.network.heal();
  await cluster.drive(promotion);
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/']);
});
