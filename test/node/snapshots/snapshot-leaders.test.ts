// A snapshot transfer ends although leaders change, and each of them has other bytes.
// Slow: every test sends many pieces.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { reminderLimits } from '../../../src/node/replica/snapshots/receivers.ts';
import { patienceLimits } from '../../../src/node/replica/snapshots/resumed-transfer.ts';
import type { FrameItem } from '../../../src/ports/transport.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import {
  compacted,
  leaveBehind,
  pieceBytes,
  storedNames,
  write,
} from '../../support/snapshot-cluster.ts';

const pieceCount = 30;
/** The transfer takes ten election timeouts. */
const snapshotBytesPerSecond = (3 * pieceBytes * 1_000) / electionMs;

interface Scene extends NodeCluster {
  /** The senders of the pieces that were not lost. */
  readonly senders: string[];
  /** The index of the snapshot of each of these pieces. */
  readonly indexes: number[];
  /** The nodes whose snapshots c has restored. */
  readonly restored: string[];
  drops: (item: FrameItem, from: string, to: string) => boolean;
}

/** Node c has the first `count` pieces of the snapshot of a. */
async function begun(count = 6, bytesPerSecond = snapshotBytesPerSecond): Promise<Scene> {
  const restored: string[] = [];
  const cluster = nodeCluster({
    settings: { trailingEntries: 0, snapshotBytesPerSecond: bytesPerSecond },
    machine: (nodeId) => ({
      apply: () => undefined,
      snapshot: () => new Array<Uint8Array>(pieceCount).fill(Buffer.alloc(pieceBytes, nodeId)),
      async restore(data) {
        const [byte = 0] = await data.bytes();
        if (nodeId === 'c') restored.push(String.fromCharCode(byte));
      },
    }),
  });
  const scene: Scene = Object.assign(cluster, {
    senders: [],
    indexes: [],
    restored,
    drops: () => false,
  });
  cluster.network.dropWhen(({ from, to, frame }) => {
    if (frame.items.some((item) => scene.drops(item, from, to))) return true;
    for (const item of frame.items) {
      if (item.kind !== 'snapshotPiece') continue;
      scene.senders.push(from);
      scene.indexes.push(item.snapshot.index);
    }
    return false;
  });
  await cluster.openAll();
  await leaveBehind(cluster);
  await cluster.open('c');
  await cluster.until(() => scene.senders.length >= count, 'the transfer has begun');
  return scene;
}

async function checkpoint(scene: Scene, leader: string): Promise<void> {
  await write(scene, leader);
  await scene.drive(scene.node(leader).checkpoint(1));
}

test('a transfer ends although leaders change and compact their logs all the time', async () => {
  await using scene = await begun();
  let changeCount = 0;
  for (; scene.restored.length === 0; changeCount++) {
    assert.ok(changeCount < 12, 'the transfer does not end');
    const leader = changeCount % 2 === 0 ? 'b' : 'a';
    await scene.makeLeader(leader);
    await checkpoint(scene, leader);
    await scene.run(electionMs);
  }
  await scene.converge();
  assert.ok(changeCount >= 3);
  assert.deepEqual(scene.restored, ['a']);
  const begunCount = scene.indexes.filter((index) => index === scene.indexes[0]).length;
  assert.ok(begunCount <= pieceCount + 8, `${begunCount} pieces`);
  // Every fourth timeout, the four pieces of one window of another snapshot are timed.
  assert.ok(scene.indexes.length - begunCount <= 4 * Math.ceil(changeCount / 4));
  await scene.run((reminderLimits.logElections + 2) * electionMs);
  for (const nodeId of ['a', 'b']) {
    assert.equal(
      compacted(scene, nodeId),
      scene.node(nodeId).status().partitions[1]?.log.checkpointIndex,
    );
    assert.equal((await storedNames(scene, nodeId)).length, 1);
  }
});

/** Lets the pieces of these senders arrive one by one, `gapMs` apart. */
function narrow(scene: Scene, senders: string, gapMs: number): void {
  let freeAtMs = 0;
  for (const nodeId of senders) {
    const { transport } = scene.seat(nodeId);
    assert.ok(transport !== undefined);
    const send = transport.send.bind(transport);
    transport.send = (peer, lane, frame, sent) => {
      if (lane !== 'snapshot') return send(peer, lane, frame, sent);
      const nowMs = scene.time.monotonicMs();
      freeAtMs = Math.max(freeAtMs, nowMs) + gapMs;
      scene.time.setTimer(freeAtMs - nowMs, () => send(peer, lane, frame, sent));
      return true;
    };
  }
}

for (const count of [2, 20])
  test(`a new leader that is much quicker takes the transfer over after ${count} pieces`, async () => {
    await using scene = await begun(count, 5 * snapshotBytesPerSecond);
    narrow(scene, 'a', 0.9 * electionMs);
    await scene.makeLeader('b');
    await scene.until(() => scene.restored.length > 0, 'it has arrived', 8 * electionMs);
    assert.deepEqual(scene.restored, ['b']);
  });

test('a transfer is finished if the link of the receiver is the slow part', async () => {
  await using scene = await begun(6, 5 * snapshotBytesPerSecond);
  narrow(scene, 'ab', electionMs / 5);
  await scene.makeLeader('b');
  await scene.until(() => scene.restored.length > 0, 'it has arrived', 12 * electionMs);
  assert.deepEqual(scene.restored, ['a']);
});

test('a transfer goes on after a restart of its sender, and after lost pieces and requests', async () => {
  await using scene = await begun(15);
  await scene.makeLeader('b');
  await scene.close('a');
  await scene.run(2 * electionMs);
  await scene.open('a');
  const lost = new Set<string>();
  scene.drops = (item) => {
    if (item.kind !== 'snapshotPiece' && item.kind !== 'snapshotPieceRequest') return false;
    const number = item.offset / pieceBytes;
    const isLost = number === (item.kind === 'snapshotPiece' ? 22 : pieceCount - 1);
    return isLost && !lost.has(item.kind) && lost.add(item.kind).size > 0;
  };
  await scene.converge();
  assert.deepEqual([scene.restored, lost.size], [['a'], 2]);
});

test('the new leader sends its own snapshot if the former one stays away', async () => {
  await using scene = await begun();
  await scene.makeLeader('b');
  await scene.crash('a');
  const withinMs = (patienceLimits.electionsMin + 3) * electionMs;
  await scene.until(() => scene.senders.includes('b'), 'b sends', withinMs);
  await scene.converge();
  assert.deepEqual(scene.restored, ['b']);
});

test('the new leader sends its own snapshot at once if the former one has dropped its own', async () => {
  await using scene = await begun(20);
  // As a release that ignores the reminders.
  scene.drops = (item) => item.kind === 'snapshotProgress' && item.snapshot.byteLength === 0;
  await scene.makeLeader('b');
  await scene.close('a');
  await scene.open('a');
  scene.drops = (item) =>
    item.kind === 'snapshotPieceRequest' ||
    (item.kind === 'snapshotProgress' && item.snapshot.byteLength === 0);
  await checkpoint(scene, 'b');
  await scene.run(1.5 * electionMs);
  scene.drops = () => false;
  await scene.until(() => scene.senders.includes('b'), 'b sends', 4 * electionMs);
  await scene.converge();
  assert.deepEqual(scene.restored, ['b']);
});

test('a snapshot that is complete while nobody leads is installed under the next leader', async () => {
  await using scene = await begun();
  await scene.makeLeader('b');
  await scene.run(electionMs);
  await scene.until(() => scene.senders.length >= pieceCount - 9, 'most of it is sent');
  scene.drops = (item) => item.kind === 'raft';
  await scene.run(6 * electionMs);
  assert.deepEqual(scene.restored, []);
  scene.drops = () => false;
  await scene.converge();
  assert.deepEqual(scene.restored, ['a']);
});

test('a member keeps no log for a transfer beyond what its disk has free', async () => {
  await using scene = await begun();
  const before = compacted(scene, 'b');
  await checkpoint(scene, 'a');
  await scene.run(electionMs);
  assert.equal(compacted(scene, 'b'), before);
  scene.seat('b').disk.space = { totalBytes: 1_000, freeBytes: 0 };
  await scene.run(2 * electionMs);
  assert.ok(compacted(scene, 'b') > before);
});
