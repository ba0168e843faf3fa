// With the default options, every replica keeps its log while that is cheaper than a snapshot, and
// while the disk has room for it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type NodeOptions } from '../../../src/index.ts';
import { partitionOf } from '../../../src/node/replica/replicas.ts';
import { cheaperLogLimits } from '../../../src/node/replica/snapshots/cheaper-log.ts';
import { bytesAt, markLimits, weighApplied } from '../../../src/node/replica/snapshots/marks.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { layersOf } from '../../support/layers.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { compacted, counting, pieceBytes, reported } from '../../support/snapshot-cluster.ts';

const entryBytes = 10_000;
const stateBytes = 4 * pieceBytes;
/** The entries that are as large as the state. */
const stateCount = Math.floor(stateBytes / entryBytes);
/** Without `trailingBytes`, only as many bytes as `checkpointBytes` are kept in any case. */
const settings = { checkpointBytes: 65_536 };

async function opened(nodes: number, own: Partial<NodeOptions> = {}): Promise<NodeCluster> {
  const machine = () => counting(4);
  const cluster = nodeCluster({ nodes, settings: { ...settings, ...own }, machine });
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').checkpoint(1));
  return cluster;
}

/** Writes entries, and a checkpoint after them. */
async function fill(cluster: NodeCluster, count: number): Promise<void> {
  const entry = { type: 'put', data: new Uint8Array(entryBytes) };
  for (let left = count; left > 0; left -= 5)
    await cluster.drive(cluster.node('a').replicate(1, new Array(Math.min(5, left)).fill(entry)));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(2 * electionMs);
}

function assertKept(cluster: NodeCluster, count: number): void {
  const { lastApplied = 0 } = cluster.node('a').status().partitions[1] ?? {};
  const keptCount = lastApplied - compacted(cluster, 'a');
  assert.ok(Math.abs(keptCount - count) <= 8, `${keptCount} entries are kept, and not ${count}`);
}

function isCopied(cluster: NodeCluster): boolean {
  return cluster.seat('c').disk.batches.some(({ writes }) => writes.some((each) => each.resetLog));
}

test('a node that lacks less than the state gets entries, also from a restarted follower (slow)', async () => {
  await using cluster = await opened(3);
  await fill(cluster, 2 * stateCount);
  await cluster.close('c');
  await fill(cluster, stateCount / 2);
  await cluster.restart('b');
  await cluster.makeLeader('a');
  await fill(cluster, 10);
  await cluster.makeLeader('b');
  await cluster.open('c');
  await cluster.converge();
  assert.equal(isCopied(cluster), false);
  await cluster.makeLeader('a');
  await cluster.close('c');
  await fill(cluster, 1.5 * stateCount);
  await cluster.open('c');
  await cluster.converge();
  assert.equal(isCopied(cluster), true);
});

test('the size of a state in SQLite is that of its database (slow)', async () => {
  const blobs = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE blobs (data)' }),
    commands: {
      grow: (db) => void db.run('INSERT INTO blobs VALUES (zeroblob(?))', stateBytes),
      pass: (_db, _text: string) => {},
    },
  });
  await using cluster = nodeCluster({ nodes: 1, settings: { ...settings, stateMachine: blobs } });
  await cluster.openAll();
  const handle = cluster.node('a').service(blobs);
  await cluster.drive(handle.grow());
  for (let count = 0; count < 2 * stateCount; count++)
    await cluster.drive(handle.pass('x'.repeat(entryBytes)));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  assertKept(cluster, stateCount);
});

for (const own of [{ trailingEntries: 5 }, { trailingBytes: 5 * entryBytes }]) {
  test(`no more is kept than ${Object.keys(own)} says (slow)`, async () => {
    await using cluster = await opened(1, own);
    await fill(cluster, stateCount);
    assertKept(cluster, 5);
  });
}

test('the log takes a tenth of the disk and a quarter of its free space, also after a restart (slow)', async (t) => {
  await using cluster = await opened(1);
  const { disk } = cluster.seat('a');
  const shrink = async (totalCount: number, freeCount: number): Promise<void> => {
    disk.space = { totalBytes: totalCount * entryBytes, freeBytes: freeCount * entryBytes };
    await cluster.run(2 * electionMs);
  };
  const always = settings.checkpointBytes / entryBytes;
  await fill(cluster, 2 * stateCount);
  assertKept(cluster, stateCount);
  t.mock.property(cheaperLogLimits, 'blindBytes', 80 * entryBytes);
  await cluster.run(2 * electionMs);
  assertKept(cluster, always + 80);
  await shrink(600, 600);
  assertKept(cluster, always + 60);
  await shrink(600, 160);
  assertKept(cluster, always + 40);
  await cluster.restart('a');
  await cluster.run(2 * electionMs);
  await shrink(600, 0);
  assertKept(cluster, 4);
});

test('a full disk gets the room of the log, although a refused write waits before that (slow)', async () => {
  await using cluster = await opened(1);
  await fill(cluster, stateCount);
  const { disk } = cluster.seat('a');
  disk.fill({ untilCompaction: true });
  await cluster.drive(cluster.node('a').replicate(1, 'put', new Uint8Array(entryBytes)));
  assert.ok(reported(cluster, 'a', 'disk-full'));
  assertKept(cluster, settings.checkpointBytes / entryBytes);
});

test('few marks tell the size of a long log', async () => {
  const { replicas } = (await layersOf()).host;
  const partition = partitionOf(replicas, 1);
  const bytes = replicas.settings.trailingBytes / markLimits.fineCount;
  // Only every second thousand entries has bytes.
  for (let index = 1; index <= 4_000; index++) {
    weighApplied(replicas, partition, { index, bytes: (index - 1) % 2_000 < 1_000 ? bytes : 1 });
    partition.applyState.lastApplied = index;
  }
  assert.equal(partition.retention.byteMarks.length, markLimits.countMax);
  assert.ok(Math.abs(bytesAt(partition, 1_500) / bytes - 1_000) < 70);
});
