// While writes come one by one, a turn does not wait for the event loop. It must never starve that
// loop, and must not keep writes from being gathered again.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  hurriedTurnsMax,
  hurryForPeer,
  scheduleOwnersTurn,
  scheduleTurn,
} from '../../../src/node/replica/turns.ts';
import { virtualClock } from '../../../src/testing/virtual-clock.ts';
import { busyCluster, timed, timedWrites } from '../../support/busy-cluster.ts';
import { layersOf } from '../../support/layers.ts';
import { text } from '../../support/node-cluster.ts';

/** A node whose deferred turns run only when the test says so. */
async function nodeAfter(loneWriteCount: number) {
  const deferred: (() => void)[] = [];
  const clock = {
    ...virtualClock(),
    defer: (callback: () => void) => void deferred.push(callback),
  };
  const { replicas } = (await layersOf({ clock })).host;
  const runDeferred = (): void => {
    while (deferred.length > 0) deferred.shift()?.();
  };
  runDeferred();
  await new Promise(setImmediate);
  runDeferred();
  replicas.writer.loneWriteCount = loneWriteCount;
  /** The turns that begin after `input` without the event loop. */
  const hurriedBy = async (input: () => void): Promise<number> => {
    const before = replicas.turns.count;
    input();
    await Promise.resolve();
    return replicas.turns.count - before;
  };
  const message = (): void => {
    hurryForPeer(replicas);
    scheduleTurn(replicas);
  };
  return { hurriedBy, message, call: () => scheduleOwnersTurn(replicas), runDeferred };
}

test('a message waits for the event loop unless the last writes had one entry each', async () => {
  for (const [loneWriteCount, turnCount] of [
    [7, 0],
    [8, 1],
  ] as const) {
    const { hurriedBy, message } = await nodeAfter(loneWriteCount);
    const twoMessages = (): void => {
      message();
      message();
    };
    assert.equal(await hurriedBy(twoMessages), turnCount);
  }
});

test('only the first call after a message is hurried', async () => {
  const { hurriedBy, message, call } = await nodeAfter(8);
  assert.deepEqual([await hurriedBy(message), await hurriedBy(call)], [1, 1]);
  assert.equal(await hurriedBy(call), 0);
});

test('the event loop gets a turn after a bounded number of hurried ones', async () => {
  const { hurriedBy, message, runDeferred } = await nodeAfter(8);
  let count = 0;
  for (let sent = 0; sent < 2 * hurriedTurnsMax; sent++) count += await hurriedBy(message);
  assert.equal(count, hurriedTurnsMax);
  runDeferred();
  assert.equal(await hurriedBy(message), 1);
});

test('callers that join a single one share their syncs again (slow)', async () => {
  await using cluster = await busyCluster(3);
  await timedWrites(cluster, 20);
  const { disk } = cluster.seats.get('a') ?? assert.fail();
  const before = disk.syncCount;
  const caller = async (): Promise<void> => {
    for (let count = 0; count < 20; count++) await cluster.node('a').replicate(1, 'put', text('x'));
  };
  await timed(cluster, () => Promise.all(Array.from({ length: 8 }, caller)));
  assert.ok(disk.syncCount - before <= 2 * 20 + 1, `${disk.syncCount - before} syncs`);
});
