// When a transfer is given up for the snapshot of a new leader.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pieceBytesMax } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { SnapshotReceive } from '../state/snapshots.ts';
import { reviewRival } from './rival-transfer.ts';

const identity = { index: 1, byteLength: 100 * pieceBytesMax, checksum: 0 };

/**
 * Half of 100 pieces have arrived, and the rest needs 500 ticks. The rival would take 100.
 * @returns after how many announcements it is taken
 */
function announcements(over: Partial<SnapshotReceive> = {}, piecesPerSecond = 1_000): number {
  const snapshotBytesPerSecond = piecesPerSecond * pieceBytesMax;
  const replicas = { settings: { tickMs: 50, electionTicks: 20, snapshotBytesPerSecond } };
  const rival = {
    identity,
    askedAtTick: 0,
    bytesBefore: 49 * pieceBytesMax,
    arrivedBytes: 4 * pieceBytesMax,
    takenTicks: 4,
  };
  const counts = { queuedBytes: 0, tickCount: 20, outrunTicks: 0, changeCount: 0 };
  const receive = { identity, rival, receivedBytes: 50 * pieceBytesMax, ...counts, ...over };
  for (let count = 1; count <= 100; count++)
    if (reviewRival(replicas as Replicas, receive as SnapshotReceive)) return count;
  return Number.POSITIVE_INFINITY;
}

test('a quicker rival is taken when it has been quicker for as long as it would take', () => {
  assert.equal(announcements(), 5);
});

test('each change of the sender doubles the lead that the next one needs', () => {
  assert.equal(announcements({ changeCount: 1 }), 5);
  assert.equal(announcements({ changeCount: 2 }), Number.POSITIVE_INFINITY);
});

test('a rival is no quicker than the limit of snapshots, whatever its first pieces took', () => {
  assert.equal(announcements({}, 2), Number.POSITIVE_INFINITY);
});

test('no rival is taken while pieces wait for the own disk', () => {
  assert.equal(announcements({ queuedBytes: 2 * pieceBytesMax }), Number.POSITIVE_INFINITY);
});
