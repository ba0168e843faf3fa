// A large state takes long to copy and to restore. Meanwhile writes go on and checkpoints become
// due, and the follower must still get by with one snapshot.

import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';

const entry = new Uint8Array(1_000);
const burstMs = 50;

test('a follower needs one snapshot, although that takes many checkpoint intervals (slow)', async () => {
  const counts = { snapshots: 0, restores: 0 };
  const later = (): Promise<void> =>
    new Promise((resolve) => void cluster.time.setTimer(40 * electionMs, resolve));
  await using cluster = nodeCluster({
    settings: { checkpointBytes: 8_192, trailingEntries: 0 },
    machine() {
      let index = 0;
      return {
        concurrentSnapshots: true,
        apply(entries) {
          index = entries.at(-1)?.index ?? index;
        },
        appliedIndex: () => index,
        async *snapshot() {
          counts.snapshots += 1;
          yield Buffer.from(String(index));
          await later();
        },
        async restore(data) {
          counts.restores += 1;
          index = Number(Buffer.from(await data.bytes()).toString());
          await later();
        },
      };
    },
  });
  const write = async (forMs: number): Promise<void> => {
    for (let passedMs = 0; passedMs < forMs; passedMs += burstMs) {
      await cluster.drive(cluster.node('a').replicate(1, 'put', entry));
      await cluster.run(burstMs);
    }
  };
  const appliedAt = (nodeId: string): number =>
    cluster.node(nodeId).status().partitions[1]?.lastApplied ?? 0;
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.close('c');
  await write(30 * electionMs);
  await cluster.open('c');
  await write(100 * electionMs);
  assert.deepEqual(counts, { snapshots: 1, restores: 1 });
  assert.equal(appliedAt('c'), appliedAt('a'));
});

test('entries are applied while a machine prepares a snapshot, which then serves all who wait (slow)', async () => {
  const calls: string[] = [];
  const preparation = Promise.withResolvers<void>();
  await using cluster = nodeCluster({
    settings: { trailingEntries: 0 },
    machine() {
      let index = 0;
      return {
        apply(entries) {
          index = entries.at(-1)?.index ?? index;
        },
        appliedIndex: () => index,
        _prepareSnapshot() {
          calls.push('prepare');
          return preparation.promise;
        },
        snapshot() {
          calls.push(`snapshot at ${index}`);
          return Buffer.from(String(index));
        },
        async restore(data) {
          index = Number(Buffer.from(await data.bytes()).toString());
        },
      };
    },
  });
  const write = () => cluster.drive(cluster.node('a').replicate(1, 'put', entry));
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.close('c');
  await write();
  await cluster.run(30 * electionMs);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.open('c');
  await cluster.run(5 * electionMs);
  assert.deepEqual(calls, ['prepare']);
  const backup = buffer(cluster.node('a').backup());
  await cluster.run(electionMs);
  const { index } = await write();
  preparation.resolve();
  await cluster.drive(backup);
  await cluster.run(5 * electionMs);
  assert.deepEqual(calls, ['prepare', `snapshot at ${index}`]);
  assert.equal(cluster.node('c').status().partitions[1]?.lastApplied, index);
});
