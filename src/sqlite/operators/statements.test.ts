// What an operator is told of a statement that is refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkedStatement } from './statements.ts';

test('only a statement of the wrong kind is refused with the kinds that an operator may run', () => {
  assert.throws(() => checkedStatement('VACUUM'), {
    code: 'REQUEST_REFUSED',
    message: /this kind of statement; an operator may run SELECT, .* and DELETE: VACUUM$/,
  });
  assert.throws(() => checkedStatement('SELECT 1; SELECT 2'), {
    message: 'give exactly one statement',
  });
});
