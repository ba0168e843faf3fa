// The floor of the window, by what the last sample and the node's disk show.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstWindow, type Measurement } from '../state/window.ts';
import { floorOf, type Surroundings } from './floor.ts';

const slowQuorum: Measurement = {
  latencyMs: 500,
  count: 300,
  ownCount: 300,
  ownBytes: 300_000,
  applyMs: 30,
  fixedMs: 20,
  delayMs: 250,
  isHolding: true,
};
const alone: Surroundings = { partitionCount: 1, attemptMs: 2_000, isDiskSaturated: false };

const floorAfter = (sample: Partial<Measurement>, around: Partial<Surroundings> = {}, share = 1) =>
  floorOf({ ...firstWindow, share, last: { ...slowQuorum, ...sample } }, { ...alone, ...around });

test('no latency takes the floor below 2,048 small entries', () => {
  for (const latencyMs of [280, 5_000, 60_000])
    assert.deepEqual(floorAfter({ latencyMs, ownBytes: 16 }), {
      count: 2_048,
      sentBytesMax: 131_072,
    });
});

test('large entries get up to 1 MiB, as far as the links deliver that before writes are sent again', () => {
  assert.equal(floorAfter({}).sentBytesMax, 1_048_576);
  assert.equal(floorAfter({ latencyMs: 3_000 }).sentBytesMax, 200_000);
});

test('a saturated disk gets only the small floor', () => {
  assert.equal(floorAfter({}, { isDiskSaturated: true }).sentBytesMax, 131_072);
});

test('partitions share the floor, and each node has at least a quarter of its bytes', () => {
  assert.deepEqual(floorAfter({}, { partitionCount: 16 }), { count: 128, sentBytesMax: 65_536 });
  assert.deepEqual(floorAfter({}, {}, 0.01), { count: 2_048, sentBytesMax: 262_144 });
});

test('there is no floor for a latency that the state machine explains', () => {
  assert.equal(floorAfter({ applyMs: 251 }).count, 0);
});
