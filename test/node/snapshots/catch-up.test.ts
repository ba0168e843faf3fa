// A follower that works off the log under steady writes: the leader keeps what it lacks, within a
// bound.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const checkpointBytes = 16_384;
const entry = new Uint8Array(1_000);

/**
 * Node c has missed a checkpoint. Its disk takes `latencyMs` for four entries, and one is written
 * every 10 ms.
 */
async function withLateFollower(latencyMs: number) {
  const restores: string[] = [];
  const cluster = nodeCluster({
    settings: {
      checkpointBytes,
      trailingEntries: 0,
      snapshotBytesPerSecond: 250_000,
      entryBytesMax: 4_096,
      appendBytesMax: 4_200,
      inflightBytesMax: 4_200,
    },
    machine: (nodeId) => ({
      apply() {},
      snapshot: () => new Uint8Array(16_000),
      async restore(data) {
        await data.bytes();
        restores.push(nodeId);
      },
    }),
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  cluster.isolate(['c'], 'cut');
  await write(cluster, 40);
  cluster.seat('c').disk.latencyMs = latencyMs;
  cluster.network.heal();
  return { cluster, restores, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

async function write(cluster: NodeCluster, count: number, each = () => {}): Promise<void> {
  for (let done = 0; done < count; done++) {
    const written = cluster.node('a').replicate(1, 'put', entry);
    await cluster.run(10);
    await written;
    each();
  }
}

function replicaOf(cluster: NodeCluster, nodeId: string) {
  return must(cluster.node(nodeId).status().partitions[1], 'the partition is there');
}

const keptCount = (cluster: NodeCluster): number =>
  replicaOf(cluster, 'a').lastIndex - replicaOf(cluster, 'a').compactedIndex;

test('a follower that is a little faster than the writes needs one snapshot, and the log is then short again (slow)', async () => {
  await using run = await withLateFollower(30);
  const { cluster, restores } = run;
  const keepers = new Set<string>();
  await write(cluster, 300, () => keepers.add(JSON.stringify(replicaOf(cluster, 'a').log.keptBy)));
  assert.deepEqual(restores, ['c']);
  assert.ok(replicaOf(cluster, 'a').lastApplied - replicaOf(cluster, 'c').lastApplied <= 10);
  assert.ok(keepers.has('{"reason":"catchUp","nodeId":"c"}'), [...keepers].join());
  await cluster.run(2 * electionMs);
  assert.equal(replicaOf(cluster, 'a').compactedIndex, replicaOf(cluster, 'b').compactedIndex);
});

test('for a follower that is slower than the writes, the log grows by eight checkpoint intervals at most (slow)', async () => {
  await using run = await withLateFollower(200);
  const { cluster } = run;
  let countMax = 0;
  await write(cluster, 300, () => {
    countMax = Math.max(countMax, keptCount(cluster));
  });
  const abandoned = cluster.seat('a').observed.find(({ name }) => name === 'catch-up-abandoned');
  assert.equal(abandoned?.fields?.peer, 'c');
  const bytesMax = Number(abandoned?.fields?.bytesMax);
  assert.ok(bytesMax > 8 * checkpointBytes && bytesMax < 16 * checkpointBytes, `${bytesMax}`);
  // The bound is looked at once per election timeout, in which ten entries are written.
  assert.ok(countMax > 100 && countMax <= bytesMax / entry.length + 10, `${countMax}`);
});

test('the log is kept for a silent follower for thirty election timeouts, and no longer (slow)', async () => {
  await using run = await withLateFollower(90);
  const { cluster } = run;
  await write(cluster, 80);
  await cluster.crash('c');
  await cluster.run(25 * electionMs);
  assert.equal(replicaOf(cluster, 'a').log.keptBy.reason, 'catchUp');
  await cluster.run(8 * electionMs);
  assert.equal(replicaOf(cluster, 'a').compactedIndex, replicaOf(cluster, 'b').compactedIndex);
});
