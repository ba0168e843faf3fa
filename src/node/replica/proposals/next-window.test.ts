// The rule of the window, on paths whose latency is known for every load.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstWindow, type Measurement, type Window } from '../state/window.ts';
import { countMaxOf, nextWindow, queueDelayMs } from './next-window.ts';

/** A path on which a round takes `baseMs`, and `entryMs` for each entry of 100 bytes. */
interface Path {
  readonly baseMs: number;
  readonly entryMs: number;
}

function measured(path: Path, count: number, isHolding: boolean): Measurement {
  const { baseMs, entryMs } = path;
  const latencyMs = baseMs + count * entryMs;
  return {
    latencyMs,
    count,
    ownCount: count,
    ownBytes: 100 * count,
    applyMs: 0,
    fixedMs: 0,
    delayMs: queueDelayMs,
    isHolding,
  };
}

/** The window after rounds in which callers want `wantedCount` entries to be under way. */
function after(window: Window, path: Path, wantedCount: number, rounds = 1): Window {
  let current = window;
  for (let round = 0; round < rounds; round++) {
    const count = Math.min(wantedCount, Math.ceil(countMaxOf(current)));
    current = nextWindow(current, measured(path, count, count < wantedCount));
  }
  return current;
}

const near = { baseMs: 2, entryMs: 1 };

test('under overload, a window keeps the latency short and the throughput high', () => {
  for (const baseMs of [1, 20, 200, 600])
    for (const entryMs of [0.01, 1, 10]) {
      const path = { baseMs, entryMs };
      let window = after(after(firstWindow, path, 1), path, 1e6, 5);
      for (let round = 0; round < 20; round++) {
        window = after(window, path, 1e6);
        const queueMs = countMaxOf(window) * entryMs;
        const at = JSON.stringify({ ...path, queueMs });
        assert.ok(queueMs < 2 * (queueDelayMs + 3 * baseMs), at);
        assert.ok(queueMs > 1.5 * baseMs, at);
      }
    }
});

test('a burst is tried in part only if a round is quick', () => {
  assert.equal(countMaxOf(after(firstWindow, near, 1)), 2_048);
  assert.equal(countMaxOf(after(firstWindow, { ...near, baseMs: 70 }, 1)), Infinity);
});

test('a window has no limit once the load has fallen', () => {
  const limited = after(after(firstWindow, near, 1), near, 1e6, 3);
  assert.ok(limited.limit < 500);
  assert.equal(after(limited, near, 10).limit, Infinity);
});

test('a latency that jumps although the load has not is the base', () => {
  const window = after(after(firstWindow, near, 10), { baseMs: 800, entryMs: 1 }, 10);
  assert.partialDeepStrictEqual(window, { baseMs: 810, limit: Infinity });
});

test('a window of one entry grows again', () => {
  const least = { ...after(firstWindow, near, 1), limit: 1, lowestMs: 900 };
  const beside = { baseMs: 900, entryMs: 1 };
  const last = measured(beside, 1, true);
  assert.ok(after({ ...least, last }, beside, 100, 10).limit > 4);
});

test('a base that was measured in a stall fades under overload, but not below the lowest latency', () => {
  const distant = { baseMs: 100, entryMs: 1 };
  const stalled = after(after(firstWindow, distant, 1), { ...distant, baseMs: 3_000 }, 1);
  assert.equal(stalled.baseMs, 3_001);
  const { baseMs } = after(stalled, distant, 1e6, 60);
  assert.ok(baseMs >= 100 && baseMs < 200, `${baseMs}`);
});
