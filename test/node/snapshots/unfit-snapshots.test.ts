// A snapshot that is wrong, unreadable or overtaken never becomes a replica's state.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import {
  descriptorOf,
  encodeDescriptor,
  sessionTablePart,
} from '../../../src/node/shared/index.ts';
import type { SnapshotWriter } from '../../../src/ports/snapshot-store.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import {
  compacted,
  damage,
  leaveBehind,
  reported,
  storedNames,
  watched,
  write,
} from '../../support/snapshot-cluster.ts';

/** Lets `change` alter the writer of the next snapshot that the node stores. */
function onNextWriter(
  cluster: NodeCluster,
  nodeId: string,
  change: (writer: SnapshotWriter) => void,
): void {
  const { snapshots } = must(cluster.seat(nodeId).layers, 'the node runs').replicas.wal;
  const create = snapshots.create.bind(snapshots);
  snapshots.create = async (name) => {
    snapshots.create = create;
    const writer = await create(name);
    change(writer);
    return writer;
  };
}

test('a received snapshot whose stored bytes are not those announced is fetched again', async () => {
  const all = watched(1);
  await using cluster = all.cluster;
  await cluster.openAll();
  await leaveBehind(cluster);
  cluster.network.dropWhen(({ to, lane }) => to === 'c' && lane !== 'control');
  await cluster.open('c');
  onNextWriter(cluster, 'c', (writer) => {
    const append = writer.append.bind(writer);
    writer.append = (bytes) => append(new Uint8Array(bytes.byteLength));
  });
  cluster.network.dropWhen(undefined);
  await cluster.converge();
  assert.equal(all.machines.get('c')?.count, 4);
  assert.ok(reported(cluster, 'c', 'snapshot-refused'));
});

test("a replica discards its own snapshot if the leader's has overtaken it", async () => {
  await using cluster = nodeCluster({ settings: { trailingEntries: 0 } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const held = Promise.withResolvers<void>();
  let isFinishing = false;
  onNextWriter(cluster, 'c', (writer) => {
    const finish = writer.finish.bind(writer);
    writer.finish = () => {
      isFinishing = true;
      return held.promise.then(finish);
    };
  });
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.until(() => isFinishing, 'c has written its own snapshot');
  cluster.isolate(['c'], 'cut');
  await write(cluster, 'a');
  const { index } = await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.until(() => compacted(cluster, 'a') === index, 'a has compacted its log');
  cluster.network.heal();
  await cluster.until(() => compacted(cluster, 'c') === index, 'c has the newer snapshot');
  await cluster.run(electionMs);
  held.resolve();
  await cluster.run(electionMs);
  const partition = cluster.seat('c').layers?.replicas.partitions.get(1);
  assert.equal(partition?.snapshots.latest?.index, index);
  assert.equal((await storedNames(cluster, 'c')).length, 1);
});

/** Stores a snapshot with a session table, and closes the node. */
async function checkpointAndClose(cluster: NodeCluster): Promise<void> {
  const node = await cluster.open('a');
  await cluster.drive(node.replicate(1, 'put', text('x'), { idempotencyKey: 'once' }));
  await cluster.drive(node.checkpoint(1));
  await cluster.run(electionMs);
  await cluster.close('a');
}

/** The description of the same snapshot, in which the session table has only its first byte. */
function withShortTable(data: Uint8Array): Uint8Array {
  const descriptor = must(descriptorOf(data), 'the base has a snapshot');
  const { byteLength } = must(descriptor.stored, 'the snapshot is stored');
  const parts = descriptor.parts.map(({ name }) => ({
    name,
    byteLength: name === sessionTablePart ? 1 : byteLength - 1,
  }));
  return encodeDescriptor({ ...descriptor, parts });
}

for (const [what, change, message] of [
  ['description', (data: Uint8Array) => data.subarray(0, 2), /the base of partition 1 /],
  ['session table', withShortTable, /the sessions and tickets in the snapshot/],
] as const) {
  test(`a node does not start from a snapshot whose ${what} is malformed`, async () => {
    await using cluster = nodeCluster({ nodes: 1 });
    await checkpointAndClose(cluster);
    const { disk } = cluster.seat('a');
    const last = disk.batches
      .flatMap(({ writes }) => writes)
      .findLast(({ partitionId, base }) => partitionId === 1 && base !== undefined);
    assert.ok(last?.base?.data !== undefined);
    const base = { ...last.base, data: change(last.base.data) };
    const wal = disk.attach(cluster.time);
    await wal.open();
    await cluster.drive(wal.write({ writes: [{ ...last, base }], meta: new Map(), sync: true }));
    await wal.close();
    await assert.rejects(cluster.open('a'), { code: 'WAL_CORRUPT', message });
  });
}

test('a node does not start from a snapshot whose session table is damaged', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await checkpointAndClose(cluster);
  await damage(cluster, 'a', 30);
  const message = /^the snapshot of partition 1 at index \d+ cannot be read/;
  await assert.rejects(cluster.open('a'), { code: 'WAL_CORRUPT', message });
});
