// Partitions that are created and removed, and how the map reaches all nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import { electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

test('a machine without ranges can be created and removed, and its split says what is missing (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  const node = cluster.node('b');
  await assert.rejects(cluster.drive(node.splitPartition(1)), {
    code: 'PARTITION_REFUSED',
    message: /need a state machine with snapshotRange\(\) and restoreRange\(\)/,
  });
  const { partitionId, voters } = await cluster.drive(node.createPartition());
  assert.deepEqual([partitionId, voters], [2, ['a', 'b', 'c']]);
  await cluster.drive(node.replicate(2, 'note', text('kept')), electionMs / 2);
  await cluster.drive(node.checkpoint(2));
  await cluster.run(electionMs);
  await cluster.restart('c');
  assert.equal(cluster.journal('c', 2).entries.length, 1);
  await cluster.crash('c');
  await cluster.leader(0);
  await cluster.drive(node.removePartition(2));
  await assert.rejects(node.replicate(2, 'note', text('')), {
    code: 'UNKNOWN_PARTITION',
    message: /it was removed/,
  });
  const released: unknown[] = [];
  await cluster.open('c', { listeners: { replicaReleased: (event) => released.push(event) } });
  await cluster.run(3 * electionMs);
  assert.deepEqual(released, [{ partitionId: 2, isFinal: true }]);
  for (const { disk } of cluster.seats.values()) assert.deepEqual(await disk.files.list(), []);
  await cluster.restart('c');
  assert.deepEqual([...cluster.seat('c').journals.keys()], [1]);
  assert.equal((await cluster.drive(node.createPartition())).partitionId, 3);
});

test('callers on different nodes get different partitions, and the status has them in pages', async () => {
  await using cluster = await counterCluster();
  const made = await cluster.drive(
    Promise.all(cluster.nodeIds.map((id) => cluster.node(id).createPartition())),
  );
  assert.deepEqual(
    made.map(({ partitionId }) => partitionId).sort((a, b) => a - b),
    [2, 3, 4],
  );
  const node = cluster.node('a');
  await cluster.drive(node.removePartition(2));
  const pages = [0, 3].map((fromPartition) => node.status({ fromPartition, limit: 2 }));
  assert.deepEqual(
    pages.map((page) => [
      page.partitions.map((each) => each.partitionId),
      page.roster[0]?.voterOf,
      page.nextPartition,
      page.partitionCount,
    ]),
    [
      [[0, 1], [0, 1], 3, 4],
      [[3, 4], [3, 4], undefined, 4],
    ],
  );
  assert.throws(() => node.status({ limit: -1 }), { code: 'INVALID_ARGUMENT' });
});

test('a node without any replica changes the partitions, follows the map and keeps it (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, firstMembers: 3 });
  const join = [cluster.seat('a').endpoint];
  const node = await cluster.open('d', { join, joinAs: 'none' });
  const end = cluster.beginCounting(['d']);
  await cluster.drive(node.splitPartition(1));
  await cluster.drive(cluster.node('a').splitPartition(2));
  await cluster.drive(node.mergePartitions(1, 2));
  assert.deepEqual(await end(), []);
  await cluster.check();
  cluster.isolate(['d']);
  assert.deepEqual((await cluster.restart('d', { join })).partitionIds(), [0, 1, 3]);
});

test('a node that is removed during splits stays in none of the new partitions (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4 });
  await cluster.countAll('a');
  const node = cluster.node('a');
  await cluster.drive(Promise.all([node.splitPartition(1), node.setMembers({ d: 'removed' })]));
  assert.deepEqual(
    node.status().partitions.map(({ confState }) => confState.voters),
    [
      [1, 2, 3],
      [1, 2, 3],
      [1, 2, 3],
    ],
  );
});

test('a state machine that cannot be created stops only the new replica (slow)', async () => {
  await using cluster = await counterCluster({}, (machine, nodeId, id) =>
    nodeId === 'c' && id === 2 ? assert.fail('no room') : machine,
  );
  await cluster.drive(cluster.node('c').createPartition());
  await assert.rejects(cluster.node('c').replicate(2, 'count', text('x')), {
    code: 'APPLY_FAILED',
    message: /could not be created/,
  });
  await cluster.drive(cluster.node('a').replicate(2, 'count', text('x')));
  await cluster.countAll('c');
});

test('partition 0 makes a checkpoint after 256 versions of the map (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 1 });
  const node = cluster.node('a');
  for (let id = 2; id < 130; id++) {
    assert.equal(node.status().partitions[0]?.log.checkpointIndex, 0);
    await cluster.drive(node.createPartition());
    await cluster.drive(node.removePartition(id));
  }
  await cluster.until(
    () => node.status().partitions[0]?.log.checkpointIndex !== 0,
    'it has one',
    electionMs,
  );
  assert.equal((await cluster.restart('a')).partitionMap().version, 256);
});

test('a call that was aborted changes nothing, also on the leader of partition 0', async () => {
  await using cluster = await counterCluster({ nodes: 1 });
  const node = cluster.node('a');
  await cluster.drive(node.createPartition());
  const removal = node.removePartition(2, { signal: AbortSignal.abort() });
  await assert.rejects(cluster.drive(removal), { code: 'ABORTED', mayHaveCommitted: false });
  assert.deepEqual(node.partitionIds(), [0, 1, 2]);
});

test('a learner that gets its vote while a partition is being created votes there too (slow)', async (t) => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a', 0);
  await cluster.drive(cluster.node('a').setMembers({ c: 'learner' }));
  const transport = must(cluster.seat('b').transport, 'it has a transport');
  const send = transport.send.bind(transport);
  let release: (() => void) | undefined;
  t.mock.method(transport, 'send', (...sent: Parameters<typeof send>) => {
    if (!sent[2].items.some((item) => item.kind === 'call' && item.topic === 'commit-map'))
      return send(...sent);
    release = () => send(...sent);
    return true;
  });
  const creating = cluster.node('b').createPartition();
  await cluster.until(() => release !== undefined, 'the first members are chosen');
  await cluster.drive(cluster.node('a').setMembers({ c: 'voter' }));
  release?.();
  const { partitionId } = await cluster.drive(creating);
  await cluster.run(electionMs);
  const status = cluster.node('a').status().partitions.at(-1);
  assert.deepEqual([status?.partitionId, status?.confState.voters], [partitionId, [1, 2, 3]]);
});
