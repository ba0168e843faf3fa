// Original and stored indexes of logs with gaps.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gapEndAfter, gapsOf, noGaps, originalIndex, storedIndex, withGap } from './gaps.ts';

const once = withGap(noGaps, { lastIndex: 5, throughIndex: 100 });
const twice = withGap(once, { lastIndex: 103, throughIndex: 1_000 });

test('entries from before a gap are stored directly below the later ones', () => {
  const places = [
    [0, 992],
    [5, 997],
    [101, 998],
    [103, 1_000],
    [1_001, 1_001],
  ] as const;
  for (const [original, stored] of places) {
    assert.equal(storedIndex(twice, original), stored);
    assert.equal(originalIndex(twice, stored), original);
  }
  for (const lost of [6, 99, 104, 999]) assert.equal(storedIndex(twice, lost), undefined);
});

test('a gap that no entry has followed becomes part of the next one', () => {
  assert.deepEqual(withGap(once, { lastIndex: 100, throughIndex: 1_000 }), [
    { afterIndex: 5, throughIndex: 1_000 },
  ]);
});

test('a partition that is made after a restore begins after the gap', () => {
  assert.deepEqual(gapsOf(new Map([[0, twice]]), 7), [{ afterIndex: 0, throughIndex: 1_000 }]);
  assert.deepEqual(gapsOf(undefined, 7), []);
});

test('a gap is never shorter than 2^40, and none leads beyond 2^52', () => {
  assert.equal(gapEndAfter([3, 9], 0), 9 + 2 ** 40);
  assert.equal(gapEndAfter([3, 9], 2), 2_009 + 2 ** 40);
  assert.throws(() => gapEndAfter([2 ** 52 - 1], 0), { code: 'INVALID_OPTION' });
});
