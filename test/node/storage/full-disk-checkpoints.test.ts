// A log that has filled its disk: the replica takes a checkpoint by itself, if that frees anything.

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { NodeOptions } from '../../../src/index.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const texts = ['one', 'two', 'three', 'four'];

function clusterWith(settings: Partial<NodeOptions>, nodes = 1): NodeCluster {
  return nodeCluster({ nodes, settings: { trailingEntries: 1, ...settings } });
}

/** Fills the disks after `texts`. @returns the write that they refuse */
async function fillLogs(
  cluster: NodeCluster,
  beforeFull?: () => void,
): Promise<{ readonly refused: Promise<unknown> }> {
  await cluster.openAll();
  return await fillOpenLogs(cluster, beforeFull);
}

async function fillOpenLogs(
  cluster: NodeCluster,
  beforeFull?: () => void,
): ReturnType<typeof fillLogs> {
  const node = cluster.node(await cluster.leader());
  for (const each of texts) await cluster.drive(node.replicate(1, 'put', text(each)));
  await cluster.converge();
  beforeFull?.();
  for (const nodeId of cluster.nodeIds) cluster.seat(nodeId).disk.fill({ untilCompaction: true });
  const refused = node.replicate(1, 'put', text('refused'), { timeoutMs: 600_000 });
  refused.catch(() => {});
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  return { refused };
}

function textsOf(cluster: NodeCluster, nodeId: string): string[] {
  return cluster.journal(nodeId).entries.map((entry) => entry.text);
}

function hasWrittenBase(cluster: NodeCluster): boolean {
  const writes = cluster.seat('a').disk.batches.flatMap((batch) => batch.writes);
  return writes.some(({ partitionId, base }) => partitionId === 1 && (base?.index ?? 0) > 2);
}

test('logs that have filled all disks are shortened, and the refused write follows (slow)', async () => {
  await using cluster = clusterWith({}, 3);
  await cluster.drive((await fillLogs(cluster)).refused);
  await cluster.converge();
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await cluster.leader();
  await cluster.converge();
  for (const nodeId of cluster.nodeIds)
    assert.deepEqual(textsOf(cluster, nodeId), [...texts, 'refused']);
});

test('a node starts from a base that has gone ahead of a refused write', async () => {
  await using cluster = clusterWith({});
  await fillLogs(cluster);
  const { disk } = cluster.seat('a');
  disk.beforeDurable = () => disk.hold();
  await cluster.until(() => !cluster.node('a').status().diskFull, 'the log is shortened');
  assert.ok(hasWrittenBase(cluster));
  disk.beforeDurable = undefined;
  await cluster.crash('a');
  await cluster.open('a');
  await cluster.leader();
  assert.deepEqual(textsOf(cluster, 'a'), texts);
});

test('a held log gets its checkpoint only when the hold ends', async () => {
  await using cluster = clusterWith({});
  let hold: Disposable | undefined;
  const { refused } = await fillLogs(cluster, () => {
    const node = cluster.node('a');
    hold = node.retain(1, 1, 'reader');
  });
  await cluster.run(20 * electionMs);
  assert.ok(!hasWrittenBase(cluster));
  hold?.[Symbol.dispose]();
  await cluster.drive(refused);
});

test('a hold that ends while the queue of a full disk is full frees its entries', async () => {
  await using cluster = clusterWith({ appendBytesMax: 1_024, inflightBytesMax: 1_024 });
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  const hold = node.retain(1, 1, 'reader');
  for (const each of texts) await cluster.drive(node.replicate(1, 'put', text(each)));
  await cluster.drive(node.checkpoint(1));
  await cluster.run(electionMs);
  cluster.seat('a').disk.fill({ untilCompaction: true });
  const refused = node.replicate(1, 'put', text('x'.repeat(20_000)), { timeoutMs: 600_000 });
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  hold.release();
  await cluster.drive(refused);
});

test('a checkpoint that has found no space is repeated, but not at every tick', async () => {
  await using cluster = clusterWith({});
  const { disk, observed } = cluster.seat('a');
  disk.snapshotState = 'full';
  const { refused } = await fillLogs(cluster);
  await cluster.run(15 * electionMs);
  assert.equal(observed.filter(({ name }) => name === 'snapshot-not-stored').length, 2);
  disk.snapshotState = 'good';
  await cluster.drive(refused);
});

test('no state is written again whose last snapshot would not fit', async () => {
  await using cluster = clusterWith({});
  const { disk } = cluster.seat('a');
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  await cluster.drive(node.replicate(1, 'put', text('first')));
  await cluster.drive(node.checkpoint(1));
  await fillOpenLogs(cluster, () => {
    disk.space = { freeBytes: 1, totalBytes: 1_000_000 };
  });
  await cluster.run(20 * electionMs);
  assert.ok(node.status().diskFull);
  disk.space = { freeBytes: 100_000, totalBytes: 1_000_000 };
  await cluster.until(() => !node.status().diskFull, 'the log is shortened');
});

test('a full disk has at most two states written at a time', async () => {
  const { promise: released, resolve: release } = Promise.withResolvers<Uint8Array>();
  let snapshotCount = 0;
  const snapshot = (): Promise<Uint8Array> => {
    snapshotCount += 1;
    return released;
  };
  const machine = () => ({ apply() {}, restore() {}, snapshot });
  const settings = { trailingEntries: 0 };
  await using cluster = nodeCluster({ nodes: 1, partitions: 4, machine, settings });
  await cluster.openAll();
  const node = cluster.node('a');
  for (const id of [1, 2, 3, 4]) await cluster.drive(node.replicate(id, 'put', text('first')));
  cluster.seat('a').disk.fill();
  node.replicate(1, 'put', text('refused')).catch(() => {});
  await cluster.run(30 * electionMs);
  const begunCount = snapshotCount;
  release(new Uint8Array(1));
  cluster.seat('a').disk.makeRoom();
  assert.equal(begunCount, 2);
});

test('a slow checkpoint on a full disk gets no others queued behind it', async () => {
  const { promise: released, resolve: release } = Promise.withResolvers<Uint8Array>();
  const snapshot = mock.fn(() => released);
  const machine = () => ({ apply() {}, restore() {}, snapshot });
  await using cluster = nodeCluster({ nodes: 1, machine, settings: { trailingEntries: 1 } });
  await fillLogs(cluster);
  await cluster.run(50 * electionMs);
  const { partitions } = must(cluster.seat('a').layers, 'it is open').replicas;
  const pauses = partitions.get(1)?.applyState.pauses;
  release(new Uint8Array(1));
  assert.equal(snapshot.mock.callCount(), 1);
  assert.equal(pauses, undefined);
});

test('a log whose base is its last applied entry is shortened without another snapshot', async () => {
  await using cluster = clusterWith({}, 3);
  await cluster.openAll();
  const leader = await cluster.leader();
  for (const each of texts)
    await cluster.drive(cluster.node(leader).replicate(1, 'put', text(each)));
  await cluster.converge();
  const [follower = ''] = cluster.followers(leader);
  cluster.node(follower).retain(1, 1, 'reader');
  await cluster.drive(cluster.node(leader).checkpoint(1));
  await cluster.run(electionMs);
  await cluster.close(follower);
  const node = await cluster.open(follower);
  await cluster.converge();
  const { disk } = cluster.seat(follower);
  const earlierCount = disk.batches.length;
  disk.fill({ untilCompaction: true });
  await cluster.drive(cluster.node(leader).replicate(1, 'put', text('refused')));
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  await cluster.converge();
  assert.deepEqual(textsOf(cluster, follower), [...texts, 'refused']);
  const writes = disk.batches.slice(earlierCount).flatMap((batch) => batch.writes);
  assert.ok(writes.every(({ partitionId, base }) => partitionId !== 1 || base === undefined));
});

for (const [what, settings] of [
  ['automatic checkpoints are off', { checkpointBytes: 0, checkpointEntries: 0 }],
  ['all entries are to be kept', { trailingEntries: 100 }],
] as const)
  test(`a full disk causes no checkpoint if ${what}`, async () => {
    await using cluster = clusterWith(settings);
    await fillLogs(cluster);
    await cluster.run(20 * electionMs);
    assert.ok(!hasWrittenBase(cluster));
  });
