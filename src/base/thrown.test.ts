// What was thrown is understood whichever realm has made it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { errorCodeOf, isError, messageOf } from './thrown.ts';

test('an error of another realm, as Jest sees those of Node.js, keeps its code and message', () => {
  const thrown: unknown = runInNewContext(`Object.assign(new Error('gone'), { code: 'ENOENT' })`);
  assert.deepEqual([errorCodeOf(thrown), messageOf(thrown)], ['ENOENT', 'gone']);
  assert.equal(isError({ message: 'gone' }), false);
});
