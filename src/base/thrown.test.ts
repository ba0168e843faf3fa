// What was thrown is understood whichever realm has made it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { connectionReasonOf, errorCodeOf, isError, messageOf } from './thrown.ts';

test('an error of another realm, as Jest sees those of Node.js, keeps its code and message', () => {
  const thrown: unknown = runInNewContext(`Object.assign(new Error('gone'), { code: 'ENOENT' })`);
  assert.deepEqual([errorCodeOf(thrown), messageOf(thrown)], ['ENOENT', 'gone']);
  assert.equal(isError({ message: 'gone' }), false);
});

test('the reason of a failed connection has the message of each address that was tried', () => {
  const refusals = [new Error('refused at a'), new Error('refused at b\n')];
  assert.equal(connectionReasonOf(refusals[1]), 'refused at b');
  assert.equal(connectionReasonOf(new AggregateError(refusals)), 'refused at a, refused at b');
  assert.equal(connectionReasonOf(new AggregateError(['late'], 'no server')), 'no server, late');
});
