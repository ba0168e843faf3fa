// The floor of the window, by what the last sample and the node's disk show.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstWindow, type Measurement } from '../state/window.ts';
import { fitsFloor, floorOf, type Surroundings } from './floor.ts';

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
const alone: Surroundings = { partitionCount: 1, attemptMs: 2_000, diskBytesPerMs: Infinity };

const floorAfter = (sample: Partial<Measurement>, around: Partial<Surroundings> = {}, share = 1) =>
  floorOf({ ...firstWindow, share, last: { ...slowQuorum, ...sample } }, { ...alone, ...around });

const fits = (count: number, bytes: number, floor = floorAfter({})) =>
  fitsFloor(floor ?? assert.fail('there is a floor'), { count, bytes });

test('no latency takes the floor below 2,048 entries and 32 KiB', () => {
  for (const latencyMs of [280, 5_000, 60_000]) {
    const floor = floorAfter({ latencyMs, ownCount: 1 }, { diskBytesPerMs: 1 });
    assert.equal(floor?.count, 2_048);
    assert.deepEqual([fits(2_048, 32_768, floor), fits(2_048, 32_769, floor)], [true, false]);
  }
});

test('beyond that, it has the entries that were lately delivered in 1.5 s, up to 1 MiB', () => {
  assert.deepEqual(
    [fits(900, 1_048_576), fits(901, 40_000), fits(1, 1_048_577)],
    [true, false, false],
  );
});

test('a saturated disk gets a quarter of what it stores in 250 ms', () => {
  const floor = floorAfter({}, { diskBytesPerMs: 4_000 });
  assert.deepEqual([fits(1, 250_000, floor), fits(1, 250_001, floor)], [true, false]);
});

test('partitions share the floor, and each node has at least a quarter of its bytes', () => {
  const ofSixteen = { count: 128, bytesMin: 2_048, bytesMax: 65_536 };
  assert.partialDeepStrictEqual(floorAfter({}, { partitionCount: 16 }), ofSixteen);
  assert.partialDeepStrictEqual(floorAfter({}, {}, 0.01), { count: 2_048, bytesMax: 262_144 });
});

test('there is no floor for a latency that the state machine explains', () => {
  assert.equal(floorAfter({ applyMs: 251 }), undefined);
});
