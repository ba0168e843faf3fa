// Nodes that join a running cluster: how they get their replicas, what survives a crash, and who is
// refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { openNode } from '../../../src/whole-node/node.ts';
import {
  beginWrites,
  joinAll,
  joinsEnd,
  membersOf,
  rosterOf,
  through,
} from '../../support/changing-cluster.ts';
import { loseAppends } from '../../support/lost-appends.ts';
import {
  electionMs,
  type NodeCluster,
  nodeCluster,
  testSettings,
  text,
} from '../../support/node-cluster.ts';

async function running(nodes = 4, firstMembers = 3): Promise<NodeCluster> {
  const cluster = nodeCluster({
    nodes,
    firstMembers,
    partitions: 2,
    settings: { trailingEntries: 0 },
  });
  await cluster.openAll();
  for (const id of [0, 1, 2]) await cluster.leader(id);
  return cluster;
}

test('a cluster grows from one node to five under writes, by log and by snapshot (slow)', async () => {
  await using cluster = await running(5, 1);
  const phases: string[] = [];
  cluster.node('a').on('rosterChanged', ({ members }) => {
    phases.push(members.find(({ nodeId }) => nodeId === 'b')?.phase ?? 'none');
  });
  const writes = beginWrites(cluster, 'a');
  await joinAll(cluster, 'b');
  assert.deepEqual(phases, ['joining', 'member']);
  for (const id of [0, 1]) await cluster.drive(cluster.node('a').checkpoint(id));
  await joinAll(cluster, 'cde', through(cluster, 'b'));
  await writes.end();
  for (const id of [0, 1, 2]) await cluster.converge(id);
  for (const nodeId of cluster.nodeIds) {
    assert.deepEqual(membersOf(cluster, nodeId), ['abcde/', 'abcde/', 'abcde/']);
    assert.equal(cluster.node(nodeId).status().rosterVersion, 8);
    for (const id of [1, 2])
      assert.deepEqual(
        cluster.journal(nodeId, id).entries.map((entry) => entry.text),
        writes.acknowledged[id],
      );
  }
});

test('a node takes writes and reads as soon as it is open (slow)', async () => {
  await using cluster = await running();
  const node = await cluster.open('d', through(cluster, 'b'));
  assert.equal(rosterOf(cluster, 'd'), 'a b c d:joining');
  await cluster.drive(Promise.all([node.replicate(1, 'put', text('early')), node.read(2)]));
  assert.deepEqual(
    cluster.journal('d').entries.map((entry) => entry.text),
    ['early'],
  );
});

test('a node has no vote until it has caught up (slow)', async () => {
  await using cluster = await running();
  const endLosses = loseAppends(cluster, ({ to }) => to === 'd');
  await cluster.open('d', through(cluster, 'a'));
  await cluster.run(25 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/d', 'abc/d']);
  const waits = cluster.seat('d').observed.filter(({ name }) => name === 'join-waits');
  assert.match(String(waits.at(-1)?.fields.reason), /d must catch up first/);
  const error = await cluster.driveFailure(
    cluster.node('a').setMembers({ d: 'learner' }, { timeoutMs: 500 }),
  );
  assert.match(error.message, /another change is under way: d is still joining/);
  endLosses();
  await joinsEnd(cluster, 'ad');
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/', 'abcd/']);
});

test('a node that joins as a learner or without replicas stays so, also after a restart (slow)', async () => {
  await using cluster = await running(5);
  await joinAll(cluster, 'd', { joinAs: 'learner' });
  const discovery = staticDiscovery(through(cluster, 'ce').join);
  await joinAll(cluster, 'e', { join: true, discovery, joinAs: 'none' });
  await cluster.restart('d', through(cluster, 'a'));
  await cluster.run(10 * electionMs);
  assert.equal(rosterOf(cluster), 'a b c d e');
  assert.deepEqual(membersOf(cluster), ['abc/d', 'abc/d', 'abc/d']);
});

test('a join is finished after a crash of all nodes at any moment, and admits the node once (slow)', async () => {
  for (const crashMs of [0, 1, 5, 20, 30, 60, 70, 80, 100, 130, 170]) {
    await using cluster = await running();
    cluster.begin('d', through(cluster, 'a')).catch(() => {});
    await cluster.run(crashMs);
    for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
    await cluster.openAll();
    await joinAll(cluster, 'd');
    assert.deepEqual(membersOf(cluster, 'd'), ['abcd/', 'abcd/', 'abcd/'], `after ${crashMs} ms`);
    assert.equal(cluster.node('d').status().rosterVersion, 2);
  }
});

test('a node that cannot join is told why, and is not admitted (slow)', async () => {
  await using cluster = await running(5);
  await cluster.open('e', { bootstrapExpect: 1 });
  const withoutAsk = cluster.network.transport();
  Reflect.deleteProperty(withoutAsk, 'ask');
  for (const [options, code, says] of [
    [{ nodeId: 'b' }, 'NODE_ID_TAKEN', /"b" is taken by the node at 127.0.0.1:2/],
    [{ partitions: 5 }, 'INVALID_OPTION', /is 5, but the cluster was formed with 2/],
    [{ advertise: '127.0.0.1:99' }, 'JOIN_TIMEOUT', /cannot reach this node at 127.0.0.1:99/],
    [{ listen: '0.0.0.0:4' }, 'INVALID_OPTION', /advertise is needed/],
    [{ join: ['127.0.0.1:99'] }, 'JOIN_TIMEOUT', /no member of a cluster has answered.*:99/],
    [through(cluster, 'ae'), 'WRONG_CLUSTER', /belong to different clusters/],
    [{ transport: withoutAsk }, 'INVALID_OPTION', /has no ask\(\)/],
    [{ members: ['d'] }, 'INVALID_OPTION', /cannot be combined/],
    [{ join: true }, 'INVALID_OPTION', /discovery is missing/],
    [{ join: 'a:1' as never }, 'INVALID_OPTION', /expected true, or a list/],
    [{ join: Array<string>(1_025).fill('a:1') }, 'INVALID_OPTION', /at most 1024/],
    [{ joinAs: 'learner', bootstrapExpect: 3 }, 'INVALID_OPTION', /form a cluster vote/],
  ] as const) {
    const error = await cluster.driveFailure(
      cluster.begin('d', { ...through(cluster, 'a'), joinTimeoutMs: 1_000, ...options }),
    );
    assert.equal(error.code, code);
    assert.match(error.message, says);
  }
  assert.equal(cluster.node('a').status().rosterVersion, 0);
  await joinAll(cluster, 'd');
});

test('a member admits eight nodes at a time, and the others afterwards (slow)', async () => {
  await using cluster = await running(3);
  const reasons = new Set<unknown>();
  cluster.isolate(['b']);
  cluster.isolate(['c']);
  const opening = Array.from({ length: 10 }, (_, at) =>
    openNode({
      ...{ nodeId: `n${at}`, listen: `127.0.0.1:${100 + at}`, joinAs: 'none' },
      ...{
        wal: memoryWal(),
        transport: cluster.network.transport(),
        clock: cluster.time,
        seed: at,
      },
      ...through(cluster, 'a'),
      ...testSettings,
      logger: ({ fields }) => void reasons.add(fields.reason),
    }),
  );
  await cluster.until(() => reasons.has('8 other nodes are being admitted'), 'a member is busy');
  cluster.network.heal();
  const nodes = await cluster.drive(Promise.all(opening));
  assert.equal(
    new Set(
      cluster
        .node('a')
        .status()
        .roster.map((each) => each.replicaId),
    ).size,
    13,
  );
  await cluster.drive(Promise.all(nodes.map((node) => node.close())));
});

test('a single node with the data of another cluster does not pretend to have joined', async () => {
  await using cluster = await running();
  await cluster.open('d', { bootstrapExpect: 1 });
  const node = await cluster.restart('d', through(cluster, 'a'));
  await cluster.until(() => node.status().state === 'failed', 'it stops');
  assert.match(node.status().failure ?? '', /to join that one, start with an empty directory/);
});

test('a node that began alone and was emptied gives its cluster time to refuse it (slow)', async () => {
  await using cluster = await running(3, 1);
  await joinAll(cluster, 'bc');
  await cluster.crash('a');
  await cluster.seat('a').disk.wipe();
  // Real transports connect again only after a pause.
  cluster.isolate(['a'], 'cut');
  cluster.time.setTimer(electionMs / 2, () => cluster.network.heal());
  const node = await cluster.open('a');
  const error = await cluster.driveFailure(node.replicate(1, 'put', text('would be lost')));
  assert.equal(error.code, 'NODE_REPLACED');
});

test('a member that asks to join with an emptied disk waits for its readmission (slow)', async () => {
  await using cluster = await running();
  await joinAll(cluster, 'd');
  assert.equal(
    (await cluster.driveFailure(cluster.node('a').readmit('d'))).code,
    'READMISSION_REFUSED',
  );
  await cluster.crash('d');
  await cluster.seat('d').disk.wipe();
  const error = await cluster.driveFailure(
    cluster.begin('d', { ...through(cluster, 'a'), joinTimeoutMs: 500 }),
  );
  assert.equal(error.code, 'NODE_WIPED');
  const opening = cluster.begin('d', through(cluster, 'a'));
  assert.equal(cluster.node('c').status().roster[3]?.refused, true);
  assert.deepEqual(await cluster.drive(cluster.node('c').readmit('d')), {
    nodeId: 'd',
    replicaId: 1_028,
  });
  await cluster.drive(opening);
  await cluster.until(() => membersOf(cluster, 'd').join() === 'abcd/,abcd/,abcd/', 'd votes');
});

test('the only first member, started on an emptied disk, stops and does not disturb those who joined it (slow)', async () => {
  await using cluster = await running(3, 1);
  await joinAll(cluster, 'bc');
  await cluster.crash('a');
  await cluster.seat('a').disk.wipe();
  const node = await cluster.open('a');
  await cluster.until(() => node.status().state === 'failed', 'it stops');
  assert.match(node.status().failure ?? '', /with another data directory.*--join/);
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'join-advised'));
  await cluster.leader();
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('on')));
});

test('new addresses are committed, and known after a restart of all nodes with the first list (slow)', async () => {
  await using cluster = await running(3);
  const moved = (port: number) => ({ listen: `127.0.0.1:${port}`, advertise: `127.0.0.1:${port}` });
  await cluster.restart('b', moved(12));
  await cluster.restart('c', moved(13));
  await cluster.run(10 * electionMs);
  assert.equal(cluster.node('a').status().rosterVersion, 2);
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  await cluster.open('b', moved(12));
  await cluster.open('c', moved(13));
  assert.equal(cluster.node('c').status().roster[1]?.endpoint, '127.0.0.1:12');
  await cluster.drive(cluster.node('c').replicate(1, 'put', text('found')));
});

test('nodes that have all moved find each other by a discovery that knows only addresses (slow)', async () => {
  await using cluster = await running(3);
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  const endpoints = ['127.0.0.1:11', '127.0.0.1:12', '127.0.0.1:13'];
  for (const [at, listen] of endpoints.entries())
    await cluster.open('abc'.charAt(at), {
      listen,
      join: true,
      discovery: staticDiscovery(endpoints),
    });
  await cluster.leader();
  assert.deepEqual(
    cluster
      .node('a')
      .status()
      .roster.map((each) => each.endpoint),
    endpoints,
  );
});

test('members that have all moved find each other through a node that waits to join (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 3, firstMembers: 1 });
  await cluster.openAll();
  await joinAll(cluster, 'b');
  const moved = { a: '127.0.0.1:11', b: '127.0.0.1:12' };
  for (const nodeId of Object.keys(moved)) await cluster.crash(nodeId);
  for (const [nodeId, listen] of Object.entries(moved))
    await cluster.open(nodeId, { listen, ...through(cluster, 'c') });
  await joinAll(cluster, 'c', { join: Object.values(moved), joinTimeoutMs: 3_000 });
  assert.equal(rosterOf(cluster, 'c'), 'a b c');
});
