// Calls save the byte arrays that they read in one space, and must not overwrite each other's.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { savedLimits } from './saved-values.ts';
import { begin, endQuery, rollBack } from './transactions.ts';
import { viewOf } from './views.ts';

test('an undo restores every array, also beyond the shared space and around an inner call', () => {
  const lengths = [3, savedLimits.arrayBytesMax - 3, 5, 7];
  const filled = (): Uint8Array[] =>
    lengths.map((length, at) => new Uint8Array(length).fill(at + 1));
  const arrays = filled();
  const command = begin('command', 'outer', {}, undefined);
  for (const bytes of arrays) viewOf(bytes).fill(0);
  const query = begin('query', 'inner', {}, undefined);
  viewOf(new Uint8Array(8).fill(9));
  assert.equal(endQuery(query), undefined);
  rollBack(command);
  assert.deepEqual(arrays, filled());
});
