// The verdicts about load and slow nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goodHealth, type Health, lagOf, nextHealth, nextHeats } from './load.ts';

test('bytes count as load, and a few writes do not', () => {
  const heats = (writes: number, bytes: number): number[] =>
    nextHeats([
      { rates: { writes, bytes }, loadLevel: 0 },
      { rates: undefined, loadLevel: 0 },
    ]);
  assert.deepEqual(
    [heats(5, 500), heats(5, 5_000_000), heats(500, 500)],
    [
      [0, 0],
      [2, 0],
      [2, 0],
    ],
  );
});

test('a node lags only if it is much slower than most others, and noticeably so', () => {
  const lagOfFirst = (...delays: (number | undefined)[]): string | undefined =>
    lagOf(new Map(delays.map((eventLoop, at) => [`${at}`, { disk: 0, eventLoop }])), '0');
  assert.equal(lagOfFirst(0.2, 0.01, 0.02), 'eventLoop');
  for (const delays of [
    [0.5, 0.3, 0.2],
    [0.5, 0.5, 0],
    [0.01, 0, 0],
    [0.5, undefined],
  ])
    assert.equal(lagOfFirst(...delays), undefined, String(delays));
});

test('three bad samples in a row begin a probation, which doubles with each relapse up to its limit', () => {
  const after = (health: Health, samples: string, now: number): Health =>
    samples.split('').reduce((each, sample) => nextHealth(each, sample === 'x', now), health);
  assert.deepEqual(after(goodHealth, 'xx.xx.', 0), goodHealth);
  let health = goodHealth;
  for (const probation of [60, 120, 240, 480, 960, 1_920, 3_840, 3_840]) {
    const now = Math.max(0, health.slowUntil);
    health = after(health, 'xxxxx.', now);
    assert.equal(health.slowUntil, now + probation);
  }
  assert.equal(after(health, 'xxx', health.slowUntil + 3_841).probation, 60);
});
