// The verdicts of `npm run bench -- cluster --compare`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compareRounds } from '../../benchmarks/support/comparison.ts';

function compared(rates: readonly number[], othersCores = 0): ReturnType<typeof compareRounds> {
  return compareRounds(
    rates.map((perSecond) => [
      { perSecond, othersCores },
      { perSecond: 2, othersCores },
    ]),
  );
}

test('a difference is claimed only if the rounds agree beyond chance, on a quiet machine', () => {
  assert.deepEqual(compared([3, 4, 5, 6, 7, 8]), {
    median: 2.75,
    lowest: 1.5,
    highest: 4,
    verdict: 'faster',
  });
  assert.equal(compared([3, 4, 5, 6, 7]).verdict, 'too few rounds to judge');
  assert.equal(compared([1, 1, 1, 1, 1, 1, 1, 3]).verdict, 'no clear difference');
  assert.equal(compared([1, 1, 1, 1, 1, 1, 1, 1, 3]).verdict, 'slower');
  assert.equal(compared([3, 4, 5, 6, 7, 8], 1).verdict, 'the machine was too busy to judge');
});
