// The count by which a command of a keyed machine is found to have written another key.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { countOtherKeys } from './keys.ts';

test('other keys are counted also in the Maps of another realm, and beside a key that is a number', () => {
  const map = runInNewContext('new Map([["a", 1], [-2, 1], [30, 1]])') as object;
  const counts = ['a', '-2', '30', 'b'].map((key) => countOtherKeys(map, key));
  assert.deepEqual(counts, [2, 2, 2, 3]);
  assert.equal(countOtherKeys({ first: map, second: new Map([['b', 1]]) }, 'a'), 3);
});
