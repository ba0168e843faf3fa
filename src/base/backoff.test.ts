// The pauses after failed attempts, and how they are given.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstPauseMsOf, pauseAfterAttempt } from './backoff.ts';

test('the pauses after attempts are those that earlier releases have stored', () => {
  const pauses = (firstMs: number): number[] =>
    [1, 2, 3, 12, 13, 33, 1_000_000].map((attempt) => pauseAfterAttempt(attempt, firstMs));
  const hour = 3_600_000;
  assert.deepEqual(pauses(1_000), [1_000, 2_000, 4_000, 2_048_000, hour, hour, hour]);
  assert.deepEqual(pauses(1), [1, 2, 4, 2_048, 4_096, hour, hour]);
  assert.deepEqual(new Set(pauses(0)), new Set([0]));
  assert.deepEqual(new Set(pauses(2 * hour)), new Set([2 * hour]));
});

const msOf = (options: object): number | undefined =>
  firstPauseMsOf(options, (problem) => new RangeError(problem));

test('a first pause is a duration or milliseconds', () => {
  const given = [{}, { backoffMs: 5 }, { backoff: 0.5 }, { backoff: '1h30m' }, { backoff: '1d' }];
  assert.deepEqual(given.map(msOf), [undefined, 5, 1, 5_400_000, 86_400_000]);
});

test('a first pause that is no duration, too long, or given twice is refused', () => {
  for (const backoff of ['soon', '5', -1, Number.NaN, '1d1ms', null, { delay: 1 }])
    assert.throws(() => msOf({ backoff }), /must be milliseconds/);
  assert.throws(() => msOf({ backoff: 1, backoffMs: 1 }), /together with backoffMs/);
});
