// The members of all partitions, as a caller wants them: step by step, from any node, under writes,
// and again after an interruption. Which steps lead there is decided in
// `src/cluster/member-plan.ts`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { SetMembersResult } from '../../../src/node/shared/api/node.ts';
import { beginWrites, membersOf } from '../../support/changing-cluster.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

function shown({ steps }: SetMembersResult): string[] {
  return steps.map(({ partitionId, voters, learners }) => {
    return `${partitionId}: ${voters.join('')}/${learners.join('')}`;
  });
}

test('nodes leave and come to all partitions under writes, and no acknowledged write is lost (slow)', async () => {
  // The log is short, so those who come back need a snapshot.
  const settings = { trailingEntries: 0, checkpointEntries: 20 };
  await using cluster = nodeCluster({ nodes: 5, partitions: 2, settings });
  await cluster.openAll();
  const a = cluster.node('a');
  for (const id of a.partitionIds()) await cluster.leader(id);
  const writes = beginWrites(cluster, 'a');
  const fewer = await cluster.drive(a.setMembers({ d: 'none', e: 'none' }));
  assert.deepEqual(shown(fewer).toSorted(), ['0: abc/', '1: abc/', '2: abc/']);
  await cluster.run(5 * electionMs);
  const swapped = await cluster.drive(
    a.setMembers({ b: 'none', c: 'learner', d: 'voter', e: 'voter' }),
  );
  assert.deepEqual(shown(swapped).slice(-2), ['0: abc/de', '0: ade/c'], 'partition 0 is the last');
  assert.equal(swapped.steps.length, 6);
  assert.deepEqual(
    swapped.partitions.map(({ voters, learners }) => `${voters.join('')}/${learners.join('')}`),
    ['ade/c', 'ade/c', 'ade/c'],
  );
  await cluster.run(5 * electionMs);
  await writes.end();
  await cluster.until(() => membersOf(cluster).every((each) => each === 'ade/c'), 'a knows them');
  // The new members alone have everything.
  for (const nodeId of ['b', 'c', 'a']) await cluster.crash(nodeId);
  for (const id of [1, 2]) {
    await cluster.drive(cluster.node('d').read(id, { timeoutMs: 10 * electionMs }));
    const kept = new Set(cluster.journal('d', id).entries.map((entry) => entry.text));
    const acknowledged = writes.acknowledged[id] ?? [];
    assert.ok(acknowledged.length > 20, `${acknowledged.length} writes`);
    assert.ok(cluster.journal('d', id).restoreCount > 0, 'd got a snapshot');
    assert.deepEqual(
      acknowledged.filter((value) => !kept.has(value)),
      [],
    );
  }
});

test('a node without replicas, and one that was removed while it did not listen, can change the members', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader(0);
  await cluster.makeLeader('a');
  cluster.isolate(['c']);
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }));
  cluster.network.heal();
  const c = cluster.node('c');
  const back = await cluster.drive(c.setMembers({ b: 'none', c: 'voter' }));
  assert.deepEqual(shown(back), ['1: ab/c', '1: ac/', '0: ab/c', '0: ac/']);
  assert.deepEqual(shown(await cluster.drive(c.setMembers({ b: 'none', c: 'voter' }))), []);
  const own = await cluster.drive(c.setMembers({ c: 'learner' }, { partitions: [1] }));
  assert.deepEqual(shown(own), ['1: a/c']);
});

test('a leader that loses its vote hands over first: nobody waits for an election', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await cluster.openAll();
  for (const caller of ['a', 'd']) {
    await cluster.makeLeader('d');
    const beforeMs = cluster.time.monotonicMs();
    await cluster.drive(cluster.node(caller).setMembers({ d: 'learner' }, { partitions: [1] }));
    await cluster.drive(cluster.node(caller).replicate(1, 'put', text('x')));
    assert.ok(cluster.time.monotonicMs() - beforeMs < electionMs);
    await cluster.drive(cluster.node(caller).setMembers({ d: 'voter' }));
  }
});

test('a plan has the steps and changes nothing, and other partitions are left alone', async () => {
  await using cluster = nodeCluster({ partitions: 2 });
  await cluster.openAll();
  for (const id of [0, 1, 2]) await cluster.leader(id);
  const a = cluster.node('a');
  const plan = await cluster.drive(a.setMembers({ b: 'learner' }, { plan: true }));
  assert.deepEqual(shown(plan), ['1: ac/b', '2: ac/b', '0: ac/b']);
  assert.deepEqual(plan.partitions[0], {
    partitionId: 0,
    voters: ['a', 'b', 'c'],
    learners: [],
    isJoint: false,
  });
  await cluster.run(2 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/', 'abc/']);
  await cluster.drive(a.setMembers({ b: 'learner' }, { partitions: [2] }));
  await cluster.run(2 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/', 'ac/b']);
});

test('a call that was aborted, timed out, or died with its node is continued by the next one, from any node (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await cluster.openAll();
  await cluster.leader(0);
  await cluster.makeLeader('a');
  const wanted = { b: 'none', d: 'voter' } as const;
  await cluster.drive(cluster.node('a').setMembers({ d: 'none' }));
  const leaving = new AbortController();
  const aborted = cluster.node('b').setMembers(wanted, { signal: leaving.signal });
  aborted.catch(() => {});
  // d becomes a learner but gets nothing, so it has no vote.
  cluster.network.setLink('a', 'd', 'drop');
  await cluster.run(2 * electionMs);
  leaving.abort();
  const end = await cluster.driveFailure(aborted);
  assert.ok(isKommanderError(end, 'ABORTED') && end.mayHaveCommitted, end.message);
  const late = await cluster.driveFailure(
    cluster.node('b').setMembers(wanted, { timeoutMs: 5 * electionMs }),
  );
  assert.ok(isKommanderError(late, 'MEMBERSHIP_TIMEOUT'), late.message);
  assert.equal(late.details.reason, 'd must catch up first');
  const lost = cluster.node('c').setMembers(wanted);
  lost.catch(() => {});
  await cluster.run(electionMs);
  await cluster.crash('c');
  await cluster.open('c');
  cluster.network.heal();
  const rest = await cluster.drive(cluster.node('b').setMembers(wanted));
  assert.deepEqual(shown(rest).slice(0, 1), ['1: acd/']);
  await cluster.until(() => membersOf(cluster).every((each) => each === 'acd/'), 'all are changed');
});

test('a change that somebody else has under way is waited for, and then planned again', async () => {
  await using cluster = nodeCluster({ nodes: 4 });
  await cluster.openAll();
  await cluster.leader(0);
  await cluster.makeLeader('a');
  const a = cluster.node('a');
  const other = a.changeMembership(1, [
    { kind: 'remove', nodeId: 'b' },
    { kind: 'addLearner', nodeId: 'c' },
  ]);
  const own = a.setMembers({ c: 'voter', d: 'learner' }, { partitions: [1] });
  await cluster.drive(other);
  await cluster.drive(own);
  await cluster.run(2 * electionMs);
  assert.equal(membersOf(cluster)[1], 'ac/d');
  await Promise.all(
    ['b', 'c'].map((nodeId) =>
      cluster.drive(cluster.node(nodeId).setMembers({ b: 'voter', d: 'none' })),
    ),
  );
  await cluster.run(2 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/']);
});

test('what cannot be done is refused before anything is changed (slow)', async () => {
  await using cluster = nodeCluster({ partitions: 2 });
  await cluster.openAll();
  for (const id of [0, 1, 2]) await cluster.leader(id);
  const a = cluster.node('a');
  type Call = Parameters<typeof a.setMembers>;
  const refusal = async (...call: Call): Promise<string> =>
    codeOf(await cluster.driveFailure(a.setMembers(...call)));
  assert.equal(await refusal({ z: 'voter' }), 'UNKNOWN_NODE');
  assert.equal(await refusal(null as unknown as Call[0]), 'INVALID_ARGUMENT');
  assert.equal(await refusal({ a: 'none', b: 'learner', c: 'none' }), 'MEMBERSHIP_REFUSED');
  assert.equal(await refusal({ b: 'none' }, { partitions: [1, 9] }), 'UNKNOWN_PARTITION');
  for (const options of [{ partitions: 1 }, { plan: 'yes' }, { timeoutMs: 0 }, { signal: 1 }]) {
    assert.equal(await refusal({ b: 'none' }, options as unknown as Call[1]), 'INVALID_ARGUMENT');
  }
  await cluster.crash('c');
  await cluster.run(2 * electionMs);
  assert.equal(await refusal({ b: 'none' }), 'MEMBERSHIP_REFUSED');
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/', 'abc/']);
  await cluster.crash('b');
  assert.equal(await refusal({ c: 'none' }), 'NO_LEADER');
  await cluster.close('a');
  assert.equal(await refusal({ c: 'none' }), 'NODE_CLOSED');
});
