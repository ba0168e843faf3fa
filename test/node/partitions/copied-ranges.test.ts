// Splits and merges of state machines with `copyRange`: writes continue before any snapshot is
// stored, and survive a crash.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CounterCluster, counterCluster, withCopies } from '../../support/counter-cluster.ts';
import { electionMs, type NodeClusterOptions, text } from '../../support/node-cluster.ts';

async function copyingCluster(
  options: NodeClusterOptions = {},
  changesOf: (nodeId: string, partitionId: number) => object = () => ({}),
): Promise<CounterCluster> {
  const cluster = await counterCluster(
    { settings: { trailingEntries: 0 }, ...options },
    (machine, nodeId, id) => ({
      ...withCopies(machine),
      ...changesOf(nodeId, id),
    }),
  );
  for (const id of cluster.node('a').partitionIds()) await cluster.makeLeader('a', id);
  await cluster.countAll('a');
  return cluster;
}

/**
 * Begins a change that cannot end, because no disk takes snapshots, and waits until the keys have
 * their new owner.
 */
async function beginWithoutSnapshots(
  cluster: CounterCluster,
  change: () => Promise<unknown>,
): Promise<void> {
  for (const { disk } of cluster.seats.values()) disk.snapshotState = 'full';
  void Promise.allSettled([change()]);
  const phase = (): string | undefined => cluster.node('a').partitionMap().changes[0]?.phase;
  await cluster.until(() => phase() === 'settling', 'the map has the new owner');
}

/** The nodes start before their disks take snapshots again. */
async function crashAndCompare(cluster: CounterCluster, nodeIds: readonly string[]): Promise<void> {
  for (const nodeId of nodeIds) await cluster.crash(nodeId);
  for (const nodeId of nodeIds) await cluster.open(nodeId);
  for (const nodeId of nodeIds) cluster.seat(nodeId).disk.snapshotState = 'good';
  await cluster.run(5 * electionMs);
  await cluster.countAll('a');
  await cluster.check(20 * electionMs);
}

test('both halves of a split take writes before a snapshot is stored, and keep them when all nodes crash (slow)', async () => {
  await using cluster = await copyingCluster();
  await beginWithoutSnapshots(cluster, () => cluster.node('a').splitPartition(1));
  await cluster.countAll('b');
  await crashAndCompare(cluster, cluster.nodeIds);
});

for (const [targetId, sourceId] of [
  [1, 2],
  [2, 1],
] as const) {
  test(`so does the merge of partition ${sourceId} into ${targetId} (slow)`, async () => {
    await using cluster = await copyingCluster({ partitions: 2 });
    await beginWithoutSnapshots(cluster, () =>
      cluster.node('a').mergePartitions(targetId, sourceId),
    );
    await cluster.countAll('b');
    await cluster.run(3 * electionMs);
    await crashAndCompare(cluster, cluster.nodeIds);
  });
}

test('a change ends by itself once the disks take snapshots again (slow)', async () => {
  await using cluster = await copyingCluster();
  await beginWithoutSnapshots(cluster, () => cluster.node('a').splitPartition(1));
  await cluster.run(3 * electionMs);
  assert.equal(cluster.node('a').partitionMap().changes.length, 1);
  for (const { disk } of cluster.seats.values()) disk.snapshotState = 'good';
  await cluster.check();
});

test('a node that stores nothing of several splits and a merge starts from its logs (slow)', async () => {
  await using cluster = await copyingCluster();
  const node = cluster.node('a');
  cluster.seat('c').disk.snapshotState = 'full';
  for (const change of [
    () => node.splitPartition(1),
    () => node.splitPartition(2),
    () => node.mergePartitions(2, 1),
  ]) {
    await cluster.drive(change());
    await cluster.countAll('c');
  }
  await cluster.run(3 * electionMs);
  await crashAndCompare(cluster, ['c']);
});

const threats: Record<string, (cluster: CounterCluster) => Promise<unknown>> = {
  'a checkpoint': (cluster) => cluster.drive(cluster.node('a').checkpoint(1)),
  'its removal': (cluster) =>
    cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] })),
  async 'a snapshot from the leader'(cluster) {
    let isCut = true;
    cluster.network.dropWhen(({ to }) => isCut && to === 'c');
    await cluster.countAll('a');
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(electionMs);
    isCut = false;
  },
  'its merge': (cluster) => cluster.drive(cluster.node('a').mergePartitions(2, 1)),
};

for (const [name, threaten] of Object.entries(threats)) {
  test(`the source keeps its split through ${name} while the new replica has stored nothing (slow)`, async () => {
    let stuck: object = { snapshot: () => new Promise(() => {}) };
    await using cluster = await copyingCluster({}, (nodeId, id) =>
      nodeId === 'c' && id === 2 ? stuck : {},
    );
    await cluster.drive(cluster.node('a').splitPartition(1));
    stuck = {};
    await threaten(cluster);
    await cluster.run(10 * electionMs);
    await crashAndCompare(cluster, ['c']);
  });
}

test('sessions follow their keys through a split and a merge in memory (slow)', async () => {
  await using cluster = await copyingCluster();
  const node = cluster.node('a');
  const writeAll = (): Promise<unknown[]> =>
    cluster.drive(
      Promise.all(
        ['p', 'q', 'r', 's', 't', 'u'].map(async (key) => {
          const idempotencyKey = `${key} ${round}`;
          return (await node.route(key).replicate('count', text(key), { idempotencyKey })).result;
        }),
      ),
    );
  let round = 1;
  for (const change of [() => node.splitPartition(1), () => node.mergePartitions(1, 2)]) {
    await writeAll();
    await cluster.drive(change());
    assert.deepEqual(new Set(await writeAll()), new Set([round]));
    round += 1;
  }
});

test('a borrowed base opens without copyRange; a full disk then fails the start instead of blocking it (slow)', async () => {
  let changes = {};
  await using cluster = await copyingCluster({}, () => changes);
  const { disk } = cluster.seat('c');
  disk.snapshotState = 'full';
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.countAll('c');
  await cluster.crash('c');
  changes = { copyRange: undefined };
  disk.snapshotState = 'good';
  disk.beforeDurable = () => disk.fill();
  await assert.rejects(cluster.open('c'), { code: 'DISK_FULL', message: /must store a split/ });
  disk.beforeDurable = undefined;
  disk.makeRoom();
  await cluster.open('c');
  await cluster.check();
});

test('when a replica stops before it has stored its range, its source stops too (slow)', async () => {
  const failing = { copyRange: () => assert.fail() };
  await using cluster = await copyingCluster({}, (nodeId) => (nodeId === 'c' ? failing : {}));
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.run(2 * electionMs);
  for (const id of [1, 2])
    assert.match(cluster.node('c').status().partitions[id]?.stopped ?? '', /failed in copyRange/);
});

test('a hold keeps the log of a merged source whose snapshot was refused at first (slow)', async () => {
  await using cluster = await copyingCluster({ partitions: 2 });
  const [node, { disk }] = [cluster.node('c'), cluster.seat('c')];
  const released: number[] = [];
  node.on('replicaReleased', ({ partitionId }) => released.push(partitionId));
  const hold = node.retain(2, 1, 'export');
  disk.snapshotState = 'full';
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.run(2 * electionMs);
  disk.snapshotState = 'good';
  await cluster.run(20 * electionMs);
  assert.equal(released.length, 0);
  hold.release();
  await cluster.run(electionMs);
  assert.deepEqual(released, [2]);
});

test('the leader that appended a split leads both halves in its term, but not after a restart (slow)', async () => {
  await using cluster = await copyingCluster();
  const termOf = (id: number): number => cluster.node('b').status().partitions[id]?.term ?? 0;
  const term = termOf(1);
  await beginWithoutSnapshots(cluster, () => cluster.node('a').splitPartition(1));
  await cluster.countAll('b');
  assert.deepEqual([await cluster.leader(2), termOf(2)], ['a', term]);
  await crashAndCompare(cluster, cluster.nodeIds);
  assert.ok(termOf(2) > term);
});
