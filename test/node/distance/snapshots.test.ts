// The bytes of a snapshot that are under way fill a long link, but not a slow receiver's memory.
// Slow: large snapshots.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { distantCluster } from '../../support/distant-cluster.ts';

const mib = 1_048_576;

/** Sends `c` a snapshot over links with a round trip of 100 ms. */
async function transfer({ sizeMib = 12, chunkWriteMs = 0, isFromFollower = false }) {
  const machine = (): StateMachine => ({
    apply() {},
    *snapshot() {
      for (let count = 0; count < sizeMib; count++) yield new Uint8Array(mib);
    },
    restore() {},
  });
  const snapshotsFrom = isFromFollower ? 'followers' : 'leader';
  await using cluster = await distantCluster(
    { roundTripMs: 100 },
    { machine, settings: { trailingEntries: 0, snapshotsFrom } },
    () => ({
      wal: memoryWal(),
    }),
  );
  const { time, network } = cluster;
  const store = cluster.seat('c').layers?.replicas.wal.snapshots ?? assert.fail();
  const create = store.create.bind(store);
  store.create = async (name) => {
    const writer = await create(name);
    const append = writer.append.bind(writer);
    writer.append = (bytes) => sleep(time, chunkWriteMs).then(() => append(bytes));
    return writer;
  };
  const statusOf = (nodeId: string) => cluster.node(nodeId).status().partitions[1] ?? assert.fail();
  network.setNode('c', 'cut');
  await cluster.drive(cluster.node('a').replicate(1, 'put', 'entry'));
  const { index } = await cluster.drive(cluster.node('a').checkpoint(1));
  while (statusOf('a').compactedIndex < index - 1) await cluster.run(1_000);
  let [sentBytes, storedBytes, underWayBytes, startMs] = [0, 0, 0, 0];
  network.heal();
  network.dropWhen(({ frame }) => {
    for (const item of frame.items) {
      if (item.kind === 'snapshotProgress') storedBytes = Math.max(storedBytes, item.receivedBytes);
      if (item.kind !== 'snapshotPiece') continue;
      startMs ||= time.monotonicMs();
      sentBytes += item.bytes.byteLength;
      underWayBytes = Math.max(underWayBytes, sentBytes - storedBytes);
    }
    return false;
  });
  await cluster.until(() => statusOf('c').lastApplied >= index, 'c has the snapshot');
  assert.equal(sentBytes, storedBytes, 'nothing is sent twice');
  const mbPerSecond = sentBytes / 1_000 / (time.monotonicMs() - startMs);
  return { mbPerSecond, underWayMib: underWayBytes / mib };
}

for (const isFromFollower of [false, true]) {
  test(`a snapshot from a ${isFromFollower ? 'follower' : 'leader'} fills a long link`, async () => {
    const { mbPerSecond } = await transfer({ sizeMib: 96, isFromFollower });
    assert.ok(mbPerSecond > 40, `${mbPerSecond} MB/s`);
  });
}

test('at most 8 MiB are under way', async () => {
  const { underWayMib } = await transfer({ sizeMib: 48, chunkWriteMs: 10 });
  assert.ok(underWayMib > 6 && underWayMib <= 8, `${underWayMib} MiB`);
});

test('a slow receiver gets little more than it stores in half an election timeout', async () => {
  const { underWayMib } = await transfer({ chunkWriteMs: 500 });
  assert.ok(underWayMib <= 1.5, `${underWayMib} MiB`);
});
