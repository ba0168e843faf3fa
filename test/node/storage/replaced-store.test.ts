// A machine's own store may get a new state at the index that it has reported before. Until it
// reports a later one, a power loss may bring the old state back, and only the snapshot is safe.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Bytes, utf8Text } from '../../../src/base/bytes.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { bytesOfSnapshot } from '../../../src/testing/snapshot-bytes.ts';
import { electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

/** A counter of entries, whose store syncs only when the test says so. */
function lazyStore() {
  const empty = { index: 0, count: 0 };
  const store = { written: empty, synced: empty, restoreCount: 0 };
  const snapshot = () => utf8Bytes(JSON.stringify(store.written));
  const machine: StateMachine = {
    apply(entries) {
      for (const { index } of entries) store.written = { index, count: store.written.count + 1 };
    },
    appliedIndex: () => store.synced.index,
    snapshot,
    snapshotRange: snapshot,
    stateDigest: snapshot,
    async restore(data) {
      store.restoreCount += 1;
      store.written = JSON.parse(utf8Text(await data.bytes())) as typeof empty;
    },
    restoreRange() {
      store.written = { ...store.written, count: 0 };
    },
  };
  return { store, machine };
}

/** Node c has counted one entry. Its disk has the count 0 at the same index. */
async function replacedOnC(cause: 'return' | 'rebuild') {
  const { store, machine } = lazyStore();
  const cluster = nodeCluster({
    settings: { trailingEntries: 0, compareReplicas: false },
    machine: (nodeId, id) => (nodeId === 'c' && id === 1 ? machine : lazyStore().machine),
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const leader = cluster.node('a');
  const settle = async (call: Promise<unknown>) => {
    await cluster.drive(call);
    await cluster.run(electionMs / 2);
  };
  const steps = {
    write: () => settle(leader.replicate(1, 'count', text(''))),
    checkpoint: () => settle(leader.checkpoint(1)),
    async snapshot() {
      // A new leader's entry makes the log longer, but does not reach the machine.
      for (const nodeId of ['b', 'a']) await cluster.makeLeader(nodeId);
      await settle(bytesOfSnapshot(cluster.node('c').backup()));
    },
    async 'power loss'() {
      await cluster.crash('c');
      store.written = store.synced;
      await cluster.open('c');
      await settle(cluster.node('c').read(1));
    },
  };
  await steps.write();
  if (cause === 'rebuild') {
    store.synced = { ...store.written, count: 0 };
    store.written = store.synced;
    await settle(leader.rebuild(1, { nodeId: 'c', from: 'a' }));
  } else {
    // Removed replicas are emptied only once the map has changed.
    await settle(leader.createPartition());
    await settle(leader.changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]));
    await cluster.until(() => store.written.count === 0, 'the store is emptied');
    store.synced = store.written;
    await settle(leader.changeMembership(1, [{ kind: 'addVoter', nodeId: 'c' }]));
    await cluster.until(() => store.written.count === 1, 'the store is filled again');
  }
  assert.deepEqual(store.written, { ...store.synced, count: 1 });
  return { cluster, store, steps, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

const stepNames = ['checkpoint', 'snapshot', 'write', 'power loss'] as const;

for (const cause of ['return', 'rebuild'] as const) {
  test(`after the ${cause} of a replica, no two steps and a power loss bring its old store back (slow)`, async () => {
    const lost = [];
    for (const names of stepNames.flatMap((first) => stepNames.map((next) => [first, next]))) {
      await using stage = await replacedOnC(cause);
      for (const name of names) await stage.steps[name]();
      await stage.steps['power loss']();
      const count = 1 + names.filter((name) => name === 'write').length;
      if (stage.store.written.count !== count) lost.push(names.join(', '));
    }
    assert.deepEqual(lost, []);
  });

  test(`after the ${cause} of a replica, its store is trusted again once it has a later entry (slow)`, async () => {
    for (const name of ['checkpoint', 'snapshot'] as const) {
      await using stage = await replacedOnC(cause);
      const { cluster, store, steps } = stage;
      await steps.write();
      store.synced = store.written;
      await steps[name]();
      const snapshots = await cluster.seat('c').disk.files.list();
      if (name === 'checkpoint') assert.doesNotMatch(JSON.stringify(snapshots), /p1-/);
      await steps['power loss']();
      assert.deepEqual([store.written.count, store.restoreCount], [2, 1]);
    }
  });
}
