// What is left of an event's error when a logger turns the event into JSON.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { causeDepthMax } from '../base/error-json.ts';
import { KommanderError } from '../base/errors.ts';
import { guardedObserver } from './observer.ts';

function logged(error: unknown): { readonly given: unknown; readonly json: string } {
  let result = { given: undefined as unknown, json: '' };
  guardedObserver(({ name, fields }) => {
    result = { given: fields.error, json: JSON.stringify({ name, ...fields }) };
  })({ level: 'error', name: 'failed', fields: { error } });
  return result;
}

test('as JSON, the error of an event keeps its message, fields and causes', () => {
  const refused = Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
  const cause = new AggregateError([refused], 'no address', { cause: 7n });
  const error = new KommanderError('no peer', { code: 'TRANSPORT_FAILED', cause });
  assert.deepEqual((JSON.parse(logged(error).json) as { error: unknown }).error, {
    name: 'KommanderError',
    message: 'no peer',
    code: 'TRANSPORT_FAILED',
    details: {},
    mayHaveCommitted: false,
    cause: {
      name: 'AggregateError',
      message: 'no address',
      cause: '7',
      errors: [{ name: 'Error', message: 'refused', code: 'ECONNREFUSED' }],
    },
  });
});

test('any other error does too, also a frozen one, and the logger still gets the error itself', () => {
  const error = new TypeError('bad', { cause: 'why' });
  const json = '{"name":"failed","error":{"name":"TypeError","message":"bad","cause":"why"}}';
  assert.equal(logged(error).given, error);
  assert.deepEqual([logged(error).json, Object.keys(error)], [json, []]);
  assert.equal(logged(Object.freeze(new TypeError('bad', { cause: 'why' }))).json, json);
});

test('an error that refers to itself is still logged', () => {
  const error = new Error('again');
  Object.assign(error, { cause: error, holder: { error } });
  assert.equal(logged(error).json.match(/"cause"/g)?.length, causeDepthMax + 1);
});
