// The steady clock over a wall clock that jumps, and the median by which it is corrected.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../test/support/property-seed.ts';
import { hasMajority, nearestMedianMs } from './median-time.ts';
import { steadyClock } from './steady-clock.ts';
import { timestampEpochMs } from './timestamp.ts';

const startMs = Date.UTC(2026, 0, 1);

function steadyAt(wallMs: number, floorMs = 0) {
  const machine = { wallMs, monotonicMs: 0 };
  const jumps: number[] = [];
  const clock = { wallMs: () => machine.wallMs, monotonicMs: () => machine.monotonicMs };
  const steady = steadyClock({ clock, floorMs, onJump: (byMs) => jumps.push(byMs) });
  const pass = (ms: number, jumpMs = 0): number => {
    machine.monotonicMs += ms;
    machine.wallMs += ms + jumpMs;
    return steady.wallMs() - startMs;
  };
  return { steady, pass, jumps };
}

test('a jump of up to a second is followed, and a larger one is left out and told', () => {
  const { steady, pass, jumps } = steadyAt(startMs);
  assert.equal(pass(10, 1_000), 1_010);
  assert.equal(pass(10, 1_001), 1_020);
  assert.equal(pass(10, -60_000), 1_030);
  assert.equal(pass(10, 59_000), 1_041, 'it is the wall clock again');
  assert.deepEqual([jumps, steady.leadMs], [[1_001, -60_000, 59_000], 0]);
});

test('it starts at the floor if the wall clock is earlier or impossible, and runs from there', () => {
  for (const wallMs of [0, startMs - 5_000, Date.UTC(2100, 0, 1)])
    assert.equal(steadyAt(wallMs, startMs).pass(7), 7);
  assert.equal(steadyAt(-1).steady.wallMs(), timestampEpochMs);
});

test('a process that stands still between the readings of its two clocks has seen no jump', () => {
  let nowMs = 0;
  let pauseMs = 0;
  const monotonicMs = (): number => {
    nowMs += pauseMs;
    pauseMs = 0;
    return nowMs;
  };
  const clock = { wallMs: () => startMs + nowMs, monotonicMs };
  const steady = steadyClock({ clock, floorMs: 0, onJump: () => assert.fail('no jump') });
  pauseMs = 5_000;
  assert.equal(steady.wallMs(), startMs + 5_000);
});

test('fewer than half of the clocks can neither move a right time nor keep a wrong one', async () => {
  const wrong = fc.array(fc.integer(), { maxLength: 4 });
  await fc.assert(
    fc.property(wrong, fc.integer({ min: 1, max: 2 }), fc.integer(), (walls, surplus, timeMs) => {
      const right = Array.from({ length: walls.length + surplus }, () => 0);
      const readings = [...walls, ...right].map((wallMs) => ({ wallMs, errorMs: 0 }));
      assert.equal(nearestMedianMs(readings, timeMs), Math.abs(timeMs) <= 1_000 ? timeMs : 0);
      assert.equal(hasMajority(readings, 0), readings.length > 1);
    }),
    { seed: 1 },
  );
});

test('a time between two clocks stays, as does one within the error of a reading', () => {
  const readings = [0, 50_000].map((wallMs) => ({ wallMs, errorMs: 500 }));
  const times = [-1_501, -1_500, 20_000, 51_500, 51_501];
  assert.deepEqual(
    times.map((timeMs) => nearestMedianMs(readings, timeMs)),
    [0, -1_500, 20_000, 51_500, 50_000],
  );
  assert.equal(hasMajority(readings, 0), false);
});
