// A replica that has lost its machine's store counts for nothing, and can always get its state
// back. Two of three nodes lose their stores, before a change or at some moment of it.
// Slow: a cluster for each case.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { sleep } from '../../../src/base/sleep.ts';
import type { KommanderNode } from '../../../src/index.ts';
import { electionMs, text } from '../../support/node-cluster.ts';
import {
  emptyStore,
  keyMachine,
  type StoreCluster,
  storeCluster,
} from '../../support/own-stores.ts';
import { sized } from '../../support/test-size.ts';

const patient = { timeoutMs: 200 * electionMs };
/** More than a node rebuilds at a time, so that some replicas wait for their turn. */
const partitionIds = [1, 2, 3, 4];

const changes: Record<string, (node: KommanderNode) => Promise<unknown>> = {
  'a merge': (node) => node.mergePartitions(3, 4, patient),
  'a split': (node) => node.splitPartition(4, patient),
  'the removal of the third': (node) => node.leave(patient),
};

async function checkpointed(): Promise<{ cluster: StoreCluster; keys: string[] }> {
  const settings = { partitions: partitionIds.length, trailingEntries: 0 };
  const cluster: StoreCluster = storeCluster({ settings }, (store, nodeId) => {
    const machine = keyMachine(store, true);
    async function* snapshot() {
      yield (await machine.snapshot?.()) as Uint8Array;
      await sleep(cluster.seat(nodeId).clock ?? assert.fail(), 2 * electionMs);
    }
    return { ...machine, snapshot, concurrentSnapshots: true };
  });
  await cluster.openAll();
  for (const id of [0, ...partitionIds]) await cluster.makeLeader('a', id);
  const keys = await cluster.write('key-', 24);
  for (const id of partitionIds) await cluster.checkpoint(id);
  await cluster.run(electionMs);
  return { cluster, keys };
}

async function loseStores(cluster: StoreCluster): Promise<void> {
  for (const nodeId of ['b', 'c']) {
    await cluster.crash(nodeId);
    for (const id of [...partitionIds, 5]) Object.assign(cluster.store(nodeId, id), emptyStore());
  }
  for (const nodeId of ['b', 'c']) await cluster.open(nodeId);
}

async function expectKeys(cluster: StoreCluster, keys: readonly string[]): Promise<void> {
  for (const key of keys) {
    const { answer } = await cluster.drive(cluster.node('b').route(key).query(text(''), patient));
    assert.equal(
      utf8Text(answer)
        .split(',')
        .filter((each) => each === key).length,
      1,
      key,
    );
  }
}

for (const [name, change] of Object.entries(changes)) {
  test(`${name} that begins after two nodes have lost their stores ends, and loses no key`, async () => {
    const all = await checkpointed();
    await using cluster = all.cluster;
    await loseStores(cluster);
    await cluster.run(electionMs);
    await cluster.drive(change(cluster.node('a')));
    await expectKeys(cluster, all.keys);
  });
}

// A removal is left out here: once it has begun, the two may have the only copies.
for (const name of ['a merge', 'a split'])
  for (let delayMs = 0; delayMs <= 4 * electionMs; delayMs = Math.ceil(sized(6, 1.2) * delayMs) + 1)
    test(`${name} ends and loses no key if two nodes lose their stores after ${delayMs} ms`, async () => {
      const all = await checkpointed();
      await using cluster = all.cluster;
      const changing = changes[name]?.(cluster.node('a')) ?? assert.fail();
      await cluster.run(delayMs);
      await loseStores(cluster);
      await cluster.drive(changing);
      await expectKeys(cluster, all.keys);
    });

for (const role of ['voter', 'learner'] as const) {
  const end = role === 'voter' ? 'gets its state back' : 'is refused';
  test(`a founder that has lost its store ${end} if its learner is a ${role} after its checkpoint`, async () => {
    const options = { nodes: 2, firstMembers: 1, settings: { trailingEntries: 0 } };
    await using cluster = storeCluster(options, (store) => keyMachine(store));
    await cluster.openAll();
    await cluster.open('b', { join: [cluster.seat('a').endpoint], joinAs: 'learner' });
    await cluster.drive(cluster.node('b').waitForReady(patient));
    const keys = await cluster.write('key-', 4);
    await cluster.checkpoint();
    await cluster.drive(cluster.node('a').setMembers({ b: role }));
    await cluster.run(electionMs);
    await cluster.crash('a');
    Object.assign(cluster.store('a'), emptyStore());
    if (role === 'learner')
      return await assert.rejects(cluster.open('a'), /the store was lost or replaced/);
    await cluster.open('a');
    await cluster.until(() => cluster.store('a').keys.length > 0, 'a is rebuilt');
    assert.deepEqual(cluster.store('a').keys, keys);
  });
}
