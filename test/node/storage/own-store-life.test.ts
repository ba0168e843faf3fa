// A machine's own store through splits, merges, restores, checkpoints and the end of its node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { sleep } from '../../../src/base/sleep.ts';
import { runningCallsMsMax } from '../../../src/node/replica/machine-store/managed-store.ts';
import { takeSnapshot } from '../../../src/node/replica/snapshots/snapshots.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { backedUp, restored } from '../../support/backups.ts';
import { electionMs, type NodeClusterOptions, text } from '../../support/node-cluster.ts';
import {
  emptyStore,
  keyMachine,
  type StoreCluster,
  storeCluster,
} from '../../support/own-stores.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

type Change = (
  machine: Required<StateMachine>,
  nodeId: string,
  id: number,
) => Partial<StateMachine>;

async function opened(options: NodeClusterOptions, change?: Change): Promise<StoreCluster> {
  const cluster = storeCluster(options, (store, nodeId, id) => {
    const machine = keyMachine(store, true) as Required<StateMachine>;
    return { ...machine, ...change?.(machine, nodeId, id) };
  });
  await cluster.openAll();
  for (const id of cluster.node('a').partitionIds()) await cluster.makeLeader('a', id);
  return cluster;
}

const compacting = { settings: { trailingEntries: 0 } };

for (const step of ['split', 'merge'] as const)
  test(`a store from before a ${step} that is below the base gets the right state (slow)`, async () => {
    await using cluster = await opened({ partitions: 2, nodes: step === 'split' ? 1 : 3 });
    await cluster.write('old', 12);
    const old = { ...cluster.store('a') };
    await cluster.write('middle', 12);
    const node = cluster.node('a');
    await cluster.drive(step === 'split' ? node.splitPartition(1) : node.mergePartitions(1, 2));
    await cluster.write('new', 12);
    await cluster.checkpoint();
    const expected = { ...cluster.store('a') };
    await cluster.crash('a');
    Object.assign(cluster.store('a'), old);
    await cluster.drive((await cluster.open('a')).read(1));
    assert.deepEqual(cluster.store('a'), expected);
  });

test('a recovered log, which lacks its old splits, is not replayed into an empty store (slow)', async () => {
  await using old = await opened({ nodes: 1 });
  await old.write('old', 12);
  await old.drive(old.node('a').splitPartition(1));
  await old.write('new', 12);
  await old.run(3 * electionMs);
  await old.checkpoint();
  await using fresh = storeCluster({ nodes: 1 }, (store) => keyMachine(store, true));
  await assert.rejects(recoverInto(fresh, await storesOf(old, 'a')), /the store was lost/);
  Object.assign(fresh.store('a'), old.store('a'));
  await fresh.open('a');
  await fresh.write('last', 1);
  assert.equal(fresh.store('a').keys.length + fresh.store('a', 2).keys.length, 25);
});

test('when all stores were lost, one that is put back heals the others (slow)', async () => {
  await using cluster = await opened(compacting);
  await cluster.write('key', 3);
  await cluster.checkpoint();
  const kept = { ...cluster.store('a') };
  for (const id of cluster.nodeIds) await cluster.crash(id);
  for (const id of cluster.nodeIds) Object.assign(cluster.store(id), emptyStore());
  await cluster.openAll();
  const error = await cluster.driveFailure(cluster.node('b').replicate(1, 'add', 'refused'));
  assert.match(error.message, /Put the store of one node back/);
  Object.assign(cluster.store('a'), kept);
  await cluster.restart('a');
  await cluster.until(() => cluster.nodeIds.every((id) => cluster.store(id).index > 0), 'all heal');
  for (const id of cluster.nodeIds) assert.deepEqual(cluster.store(id), kept);
});

test('a new cluster refuses a store even if its first writes pass that index (slow)', async () => {
  await using cluster = storeCluster({}, (store) => keyMachine(store));
  const foreign = { index: 1, keys: ['foreign'] };
  Object.assign(cluster.store('c'), foreign);
  await cluster.drive(
    Promise.all(
      cluster.nodeIds.map((id) => cluster.begin(id, { electionPriority: id === 'c' ? 0 : 1 })),
    ),
  );
  await cluster.write('key', 3);
  assert.match((await cluster.driveFailure(cluster.node('c').read(1))).message, /empty store/);
  assert.deepEqual(cluster.store('c'), foreign);
});

test('a foreign store answers no read, and is not emptied when its partition is merged away (slow)', async () => {
  await using cluster = await opened({ partitions: 2 });
  await cluster.write('key', 6);
  const foreign = { index: 500, keys: ['foreign'] };
  await cluster.close('c');
  Object.assign(cluster.store('c', 2), foreign);
  const reading = cluster.begin('c').then((node) => node.read(2));
  assert.match((await cluster.driveFailure(reading)).message, /empty store/);
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.run(5 * electionMs);
  assert.deepEqual(cluster.node('c').partitionIds(), [0, 1]);
  assert.deepEqual(cluster.store('c', 2), foreign);
});

for (const cause of ['snapshot', 'split', 'rebuild'] as const)
  test(`a quiet store that has got its state by a ${cause} is not restored at a start (slow)`, async () => {
    let restoreCount = 0;
    await using cluster = await opened(compacting, (machine, nodeId) => ({
      restore(data) {
        if (nodeId === 'c') restoreCount += 1;
        return machine.restore(data);
      },
    }));
    if (cause === 'snapshot') await cluster.crash('c');
    await cluster.write('key', 10);
    await cluster.checkpoint();
    if (cause === 'rebuild') Object.assign(cluster.store('c'), emptyStore());
    if (cause === 'split') await cluster.drive(cluster.node('a').splitPartition(1));
    else await cluster.restart('c');
    await cluster.until(() => restoreCount === 1, 'c restores');
    await cluster.run(electionMs);
    await cluster.restart('c');
    await cluster.run(electionMs);
    await cluster.checkpoint();
    assert.doesNotMatch(
      JSON.stringify(await cluster.seat('c').disk.files.list()),
      /p1-i\d+-b|rebuilt/,
    );
    await cluster.restart('c');
    assert.equal(restoreCount, 1);
    for (const id of [1, 2]) assert.deepEqual(cluster.store('c', id), cluster.store('a', id));
  });

test('after a start, the node reads no store of a partition that it does not list (slow)', async () => {
  let readCount = 0;
  await using cluster = await opened({ partitions: 2 }, (machine, nodeId, id) => ({
    snapshot: () =>
      nodeId === 'c' && id === 2 && ++readCount === 1 ? new Promise(() => {}) : machine.snapshot(),
  }));
  const keys = await cluster.write('key', 12);
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.until(() => !cluster.node('c').partitionIds().includes(2), 'c knows the merge');
  cluster.isolate(['c']);
  await cluster.close('c');
  assert.deepEqual((await cluster.open('c')).partitionIds(), [0, 1]);
  Object.assign(cluster.store('c', 2), emptyStore());
  await cluster.run(3 * electionMs);
  for (const peer of ['a', 'b']) {
    cluster.network.setLink(peer, 'c', 'up');
    cluster.network.setLink('c', peer, 'up');
  }
  await cluster.drive(cluster.node('c').read(1));
  assert.deepEqual(cluster.store('c').keys.toSorted(), keys.toSorted());
  assert.equal(readCount, 1, 'only the snapshot from before the restart');
});

test('the final snapshot of a merged partition is not replaced by one of its deleted store (slow)', async () => {
  const held = Promise.withResolvers<void>();
  await using cluster = await opened({ partitions: 2 }, (machine, nodeId) => ({
    async restoreRange(...parameters) {
      if (nodeId === 'c') await held.promise;
      await machine.restoreRange(...parameters);
    },
  }));
  const keys = await cluster.write('key', 12);
  const { replicas } = cluster.seat('c').layers ?? assert.fail();
  const source = replicas.partitions.get(2) ?? assert.fail();
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.until(() => replicas.ranges.retiredPartitions.has(source), 'c knows the merge');
  Object.assign(cluster.store('c', 2), emptyStore());
  const position = { index: source.applyState.lastApplied, term: source.raft.currentTerm };
  assert.equal(takeSnapshot(replicas, source, position), undefined);
  held.resolve();
  await cluster.converge();
  assert.deepEqual(cluster.store('c').keys.toSorted(), keys.toSorted());
});

test('a query that a restore overlaps is repeated (slow)', async () => {
  const emptied = Promise.withResolvers<void>();
  await using cluster: StoreCluster = await opened({}, (machine) => ({
    stateDigest: machine.snapshot,
    query: (request) => emptied.promise.then(() => machine.query(request)),
    async restore(data) {
      Object.assign(cluster.store('c'), emptyStore());
      emptied.resolve();
      await sleep(cluster.time, 20);
      await machine.restore(data);
    },
  }));
  const keys = await cluster.write('key', 2);
  const asking = cluster.node('c').route('key').query(text(''));
  await cluster.run(10);
  await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'c', from: 'a' }));
  assert.equal(utf8Text((await cluster.drive(asking)).answer), keys.join());
});

for (const cost of ['bytes', 'time'] as const)
  test(`digests that are costly in ${cost} are as rare as the writes allow (slow)`, async () => {
    const piece = new Uint8Array(16_384);
    const counts: Record<string, number> = {};
    const settings = { checkpointBytes: piece.length };
    await using cluster: StoreCluster = await opened({ settings }, (_, nodeId) => ({
      async stateDigest() {
        counts[nodeId] = (counts[nodeId] ?? 0) + 1;
        if (cost === 'time') await sleep(cluster.time, 120);
        return Array.from({ length: cost === 'bytes' ? 8 : 1 }, () => piece);
      },
    }));
    for (let count = 0; count < 20; count++) {
      await cluster.drive(cluster.node('a').replicate(1, 'add', piece, { retry: true }));
      await cluster.run(30);
    }
    const count = cost === 'bytes' ? 3 : 1;
    assert.deepEqual(counts, { a: count, b: count, c: count });
  });

for (const applyMs of [runningCallsMsMax, 3 * runningCallsMsMax])
  test(`close waits for a running apply, within a bound: ${applyMs} ms (slow)`, async () => {
    let isApplied = false;
    await using cluster: StoreCluster = await opened({ nodes: 1 }, () => ({
      async apply() {
        await sleep(cluster.time, applyMs);
        isApplied = true;
      },
    }));
    const writing = Promise.allSettled([cluster.node('a').replicate(1, 'add', 'key')]);
    await cluster.run(10);
    await cluster.close('a');
    assert.equal(isApplied, applyMs === runningCallsMsMax);
    await writing;
  });

test('the restored backup of a split cluster takes the option partitions as it was, but no impossible one (slow)', async (t) => {
  await using cluster = await opened({ nodes: 1 });
  await cluster.drive(cluster.node('a').splitPartition(1));
  const { directory } = await backedUp(t, cluster, 'a');
  const machine = () => keyMachine(emptyStore(), true);
  await using fresh = await restored(directory, { nodes: 1, partitions: 1, machine });
  assert.deepEqual(fresh.node('a').partitionIds(), [0, 1, 2]);
  await fresh.restart('a', { partitions: 2 });
  await assert.rejects(fresh.restart('a', { partitions: 3 }), { code: 'INVALID_OPTION' });
});
