// Restarts do not begin the wait for a failing or absent member again, and one broken node or
// partition does not hold up the repair of the others.
// Slow: each test lets a cluster run for hundreds of election timeouts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { membersOf, through } from '../../support/changing-cluster.ts';
import { codeOf, electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { standbyCluster } from '../../support/standby-cluster.ts';

/** Fails on the nodes that are in `broken`. */
const machineFor = (broken: ReadonlySet<string>) => (nodeId: string) => {
  const store = (): void => {
    if (broken.has(nodeId)) throw new Error('EACCES');
  };
  return { apply: store, restore: store, snapshot: () => new Uint8Array(1) };
};

const isMember = (cluster: NodeCluster, nodeId: string, at: string): boolean =>
  cluster
    .node(at)
    .status()
    .roster.some((each) => each.nodeId === nodeId && each.phase === 'member');

for (const [trouble, upElections, voters] of [
  ['fails', 4, 'bcd'],
  ['fails', 8, 'bcd'],
  ['works', 1, 'bcd'],
  ['works', 4, 'abc'],
] as const) {
  test(`if a ${trouble} for ${upElections} timeouts after each start, ${voters} vote`, async () => {
    const broken = new Set<string>();
    await using cluster = await standbyCluster({ partitions: 1, machine: machineFor(broken) });
    await cluster.launch('d');
    for (let count = 0; count < 8; count++) {
      await cluster.crash('a');
      await cluster.run(2 * electionMs);
      broken.clear();
      await cluster.open('a');
      if (trouble === 'fails') broken.add('a');
      await cluster.write('c');
      await cluster.run(upElections * electionMs);
    }
    assert.deepEqual(
      membersOf(cluster, 'c').map((members) => members.slice(0, 3)),
      [voters, voters],
    );
  });
}

for (const isNew of [false, true]) {
  test(`beside a partition that has stopped everywhere, ${isNew ? 'a new node' : 'a standby'} takes a dead voter's votes`, async () => {
    await using cluster = await standbyCluster({
      partitions: 2,
      machine: (_, id) => machineFor(new Set(id === 1 ? ['all'] : []))('all'),
    });
    if (!isNew) await cluster.launch('d');
    await cluster.drive(cluster.node('c').replicate(1, 'put', 'bug').catch(codeOf));
    await cluster.run(5 * electionMs);
    await cluster.crash('a');
    if (isNew) await cluster.start('d');
    await cluster.run(60 * electionMs);
    assert.notDeepEqual(await cluster.unready('d'), [], 'no platform ends the next old node');
    await cluster.crash('b');
    await cluster.drive(cluster.node('c').replicate(2, 'put', 'x', { retry: true }));
  });
}

for (const how of ['restarted', 'replaced'] as const) {
  test(`an absent member is removed in time, although the others are ${how} more often`, async () => {
    const removeAfterMs = 150 * electionMs;
    const settings = { voters: 3, removeAfterMs };
    await using cluster = await standbyCluster({ nodes: 16, partitions: 1, settings });
    await cluster.launch('d');
    await cluster.crash('d');
    const startMs = cluster.time.monotonicMs();
    const [running, spares] = [['a', 'b', 'c'], cluster.nodeIds.slice(4)];
    for (let share = 0; share < 1.1;) {
      await cluster.run(15 * electionMs);
      const oldest = running.shift() ?? '';
      share = (cluster.time.monotonicMs() - startMs) / removeAfterMs;
      if (share < 1 || share >= 1.1) assert.equal(isMember(cluster, 'd', oldest), share < 1);
      const next = how === 'restarted' ? oldest : (spares.shift() ?? '');
      if (next !== oldest) await cluster.launch(next, through(cluster, oldest));
      await cluster.close(oldest);
      if (next === oldest) await cluster.open(next);
      running.push(next);
    }
  });
}

test('a node that starts does not take over an absence that only one peer has seen', async () => {
  const removeAfterMs = 30 * electionMs;
  const settings = { voters: 3, removeAfterMs };
  await using cluster = await standbyCluster({ partitions: 1, settings });
  await cluster.launch('d');
  await cluster.makeLeader('b', 0);
  cluster.network.setLink('d', 'c', 'drop');
  await cluster.run(2 * removeAfterMs);
  await cluster.crash('d');
  await cluster.restart('a');
  await cluster.run(2 * electionMs);
  await cluster.makeLeader('a', 0);
  await cluster.run(removeAfterMs / 2);
  assert.ok(isMember(cluster, 'd', 'a'));
});

for (const trouble of ['machine', 'snapshots'] as const) {
  test(`a repair passes over a node whose ${trouble} cannot store, and tries it later`, async () => {
    const broken = new Set<string>();
    await using cluster = nodeCluster({
      nodes: 5,
      firstMembers: 4,
      partitions: 4,
      settings: { replicationFactor: 3, trailingEntries: 0, tickMs: 20, electionTicks: 5 },
      machine: machineFor(broken),
    });
    await cluster.openAll();
    await cluster.run(30 * electionMs);
    const leaders = () =>
      [...cluster.seats.values()].flatMap(({ node }) =>
        (node?.status().partitions ?? [])
          .filter(({ partitionId }) => partitionId > 0 && node?.isLeader(partitionId))
          .map((partition) => ({ ...partition, node })),
      );
    const voteCount = (nodeId: string): number => {
      const id = cluster.seat('a').layers?.peers.replicaIds.get(nodeId) ?? 0;
      return leaders().filter(({ confState }) => confState.voters.includes(id)).length;
    };
    for (const { node = assert.fail(), partitionId } of leaders()) {
      await cluster.drive(node.replicate(partitionId, 'put', 'x'));
      await cluster.drive(node.checkpoint(partitionId));
    }
    await cluster.crash('d');
    await cluster.run(280 * electionMs);
    await cluster.open('e', through(cluster, 'a'));
    if (trouble === 'machine') broken.add('e');
    else cluster.seat('e').disk.snapshotState = 'failing';
    await cluster.run(100 * electionMs);
    assert.deepEqual([leaders().length, voteCount('d'), voteCount('e')], [4, 0, 0]);
    broken.clear();
    cluster.seat('e').disk.snapshotState = 'good';
    await cluster.restart('e', through(cluster, 'a'));
    await cluster.run(350 * electionMs);
    assert.equal(voteCount('e'), 3);
  });
}
