// With the option `voters`, a vote follows the health of the nodes and their present options.
// Slow: each test lets a cluster of five nodes run for many election timeouts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { replacedElections } from '../../../src/cluster/standbys.ts';
import { backgroundOperation } from '../../../src/node/control/operation.ts';
import { surveyCluster } from '../../../src/node/control/standbys/survey.ts';
import { tryMoveVotes } from '../../../src/node/control/standbys/vote-moves.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { nodeOf, openLayers } from '../../../src/whole-node/node.ts';
import { membersOf } from '../../support/changing-cluster.ts';
import { loseAppends } from '../../support/lost-appends.ts';
import { electionMs, nodeCluster, testSettings } from '../../support/node-cluster.ts';
import { type StandbyCluster, standbyCluster } from '../../support/standby-cluster.ts';

const replacedMs = replacedElections * electionMs;

/** The voters a, b and c, and the standbys d and e. An entry names the nodes on which it fails. */
async function fiveNodes(settings: Partial<NodeOptions> = {}): Promise<StandbyCluster> {
  const cluster = await standbyCluster({
    partitions: 2,
    settings: { voters: 3, ...settings },
    machine: (nodeId) => ({
      apply(entries) {
        const entry = entries.find(({ data }) => new TextDecoder().decode(data).includes(nodeId));
        if (entry?.type === 'throw') throw new Error('EIO');
        return entry?.type === 'hang' ? new Promise<void>(() => {}) : undefined;
      },
    }),
  });
  await cluster.launch('de');
  return cluster;
}

/** The options of a node f that the test opens itself. */
function outsider(cluster: StandbyCluster): NodeOptions {
  return {
    ...testSettings,
    nodeId: 'f',
    listen: cluster.seat('f').endpoint,
    join: [cluster.seat('b').endpoint],
    wal: memoryWal(),
    transport: cluster.network.transport(),
    clock: cluster.time,
    seed: 1,
  };
}

function send(cluster: StandbyCluster, type: string, nodeIds: string): void {
  cluster
    .node('c')
    .replicate(1, type, nodeIds, { retry: true })
    .catch(() => {});
}

async function findings(cluster: StandbyCluster, nodeId = 'b') {
  return (await cluster.drive(cluster.node(nodeId).explain())).findings;
}

function isMember(cluster: StandbyCluster, nodeId: string): boolean {
  const { roster } = cluster.node('c').status();
  return roster.some((each) => each.nodeId === nodeId && each.phase === 'member');
}

for (const trouble of ['fill', 'hold', 'throw', 'hang'] as const) {
  for (const leader of ['a', 'b']) {
    test(`a failing voter gives its vote to the healthy standby: ${trouble}, ${leader} leads`, async () => {
      await using cluster = await fiveNodes();
      for (const id of [0, 1, 2]) await cluster.makeLeader(leader, id);
      if (trouble === 'fill' || trouble === 'hold')
        for (const id of 'ad') cluster.seat(id).disk[trouble]();
      send(cluster, trouble, 'ad');
      await cluster.run(replacedMs - electionMs);
      assert.deepEqual(new Set(membersOf(cluster, 'c')), new Set(['abc/de']));
      await cluster.run(2 * replacedMs);
      assert.deepEqual(new Set(membersOf(cluster, 'c')), new Set(['bce/ad']));
      await cluster.crash('b');
      await cluster.write('c');
      for (const id of 'ad') await cluster.crash(id);
    });
  }
}

test('many short failures cost no vote', async () => {
  await using cluster = await fiveNodes();
  for (let count = 0; count < 4; count++) {
    cluster.seat('a').disk.hold();
    send(cluster, 'put', 'x');
    await cluster.run(replacedMs / 2);
    cluster.seat('a').disk.release();
    await cluster.run(electionMs);
  }
  assert.equal(membersOf(cluster, 'c')[0], 'abc/de');
});

for (const [type, nodeIds] of [
  ['throw', 'abcde'],
  ['hang', 'abcde'],
  ['throw', 'ab'],
] as const) {
  test(`a trouble that a majority shares moves no vote: ${type} on ${nodeIds}`, async () => {
    await using cluster = await fiveNodes();
    await cluster.makeLeader('c');
    send(cluster, type, nodeIds);
    await cluster.run(4 * replacedMs);
    assert.equal(membersOf(cluster, 'c')[0], 'abc/de');
    for (const id of nodeIds) await cluster.crash(id);
  });
}

test('differing values are a finding, and that of an ended node does not count', async () => {
  await using cluster = await standbyCluster();
  assert.deepEqual(await findings(cluster), []);
  await cluster.launch('d', { voters: 5, removeAfterMs: 0 });
  await cluster.reach('abcd/', 'b');
  for (const nodeId of 'abcd')
    assert.deepEqual(
      (await findings(cluster, nodeId)).map(
        ({ cause, evidence }) => `${cause}: ${evidence.join('; ')}`,
      ),
      ['voters-differ: 3 on a, b and c; 5 on d', 'voters-differ: 30000 on a, b and c; 0 on d'],
    );
  await cluster.close('d');
  await cluster.reach('abc/d', 'b');
  assert.deepEqual(
    (await findings(cluster)).map(({ severity }) => severity),
    ['info'],
  );
  await cluster.until(() => !isMember(cluster, 'd'), 'd is removed');
});

test('a successor at the address of its predecessor is no mismatch', async () => {
  await using cluster = await standbyCluster();
  await cluster.close('a');
  await cluster.launch('d', { listen: cluster.seat('a').endpoint });
  await cluster.run(replacedMs);
  for (const nodeId of 'bd')
    assert.deepEqual(
      (await findings(cluster, nodeId)).map(({ severity, summary }) => `${severity}: ${summary}`),
      ['info: node a is down, and another node has its address'],
    );
});

test('an absent member is removed after removeAfterMs, and never while one node has 0', async () => {
  await using cluster = await fiveNodes({ removeAfterMs: 2 * replacedMs });
  await cluster.crash('e');
  await cluster.run(1.8 * replacedMs);
  assert.ok(isMember(cluster, 'e'));
  await cluster.run(replacedMs);
  assert.ok(!isMember(cluster, 'e'));
  await cluster.launch('f', { removeAfterMs: 0 });
  await cluster.crash('d');
  await cluster.run(35 * replacedMs);
  assert.equal(
    (await findings(cluster, 'f')).find(({ nodeId }) => nodeId === 'd')?.severity,
    'warning',
  );
  await cluster.launch('d');
});

test('removeAfterMs is refused without voters, and if a restart would take longer', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await assert.rejects(cluster.open('a', { removeAfterMs: 0 }), /without the option voters/);
  await assert.rejects(cluster.open('a', { voters: 1, removeAfterMs: 999 }), /at least 1000 milli/);
  await cluster.open('a', { voters: 1, removeAfterMs: 1_000 });
});

/** Partition 1 needs a for its quorum, although a has lost its vote everywhere else. */
async function withLeaderlessPartition(systemLeader: string): Promise<StandbyCluster> {
  const cluster = await fiveNodes({ removeAfterMs: 2 * replacedMs });
  await cluster.makeLeader(systemLeader, 0);
  send(cluster, 'throw', 'b');
  await cluster.run(electionMs);
  await cluster.crash('a');
  await cluster.run(4 * replacedMs);
  assert.deepEqual(membersOf(cluster, 'c'), ['bcd/ae', 'abc/de', 'bcd/ae']);
  return cluster;
}

for (const leader of 'bc') {
  test(`no removal begins while a partition has not told its voters, when ${leader} leads`, async () => {
    await using cluster = await withLeaderlessPartition(leader);
    await cluster.open('a');
    await cluster.run(3 * replacedMs);
    assert.ok(isMember(cluster, 'a'));
    await cluster.write('a');
  });
}

test('a standby that starts expects a move while a partition has not told its voters', async () => {
  await using cluster = await withLeaderlessPartition('c');
  await cluster.crash('e');
  await cluster.start('e');
  await cluster.run(replacedMs);
  assert.match((await cluster.unready('e')).join(), /a vote may be about to move/);
});

test('a new node expects a move in a partition whose quorum it does not reach', async () => {
  await using cluster = await standbyCluster();
  for (const id of [0, 1, 2, 3]) await cluster.makeLeader('b', id);
  await cluster.crash('a');
  await cluster.start('d');
  await cluster.until(() => isMember(cluster, 'd'), 'd has joined');
  cluster.network.setLink('c', 'd', 'cut');
  cluster.network.setLink('d', 'c', 'cut');
  const heal = loseAppends(cluster, ({ partitionId }) => partitionId === 1);
  await cluster.until(() => membersOf(cluster, 'b')[0] === 'bcd/a', 'd votes in partition 0');
  await cluster.run(2 * electionMs);
  assert.equal(membersOf(cluster, 'b')[1], 'abc/d');
  assert.match((await cluster.unready('d')).join(), /a vote may be about to move/);
  heal();
  await cluster.ready('d');
});

test('partitions do not follow voters that have changed since the survey', async () => {
  await using cluster = await fiveNodes();
  const options = { ...outsider(cluster), joinAs: 'learner' } as const;
  const layers = await cluster.drive(openLayers(options, nodeOf));
  await cluster.drive(nodeOf(layers).waitForReady());
  const survey = () => cluster.drive(surveyCluster(backgroundOperation(layers.control)));
  const { system } = await survey();
  await cluster.close('a');
  await cluster.open('a');
  await cluster.run(replacedMs);
  const moving = tryMoveVotes(backgroundOperation(layers.control), { ...(await survey()), system });
  await assert.rejects(cluster.drive(moving), /have changed again/);
  assert.deepEqual(new Set(membersOf(cluster, 'c')), new Set(['bcd/aef']));
  await cluster.drive(layers.lifecycle.close());
});
