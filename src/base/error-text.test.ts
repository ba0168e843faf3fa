// What is kept of the error of a failed job.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorText, errorTextLengthMax } from './error-text.ts';

test('the text of an error has its causes, and that of a plain object its message', () => {
  const refused = (host: string): Error => new Error(`connect ECONNREFUSED ${host}`);
  const cases: [unknown, string][] = [
    [new Error('no such address'), 'Error: no such address'],
    ['late', 'late'],
    [undefined, 'undefined'],
    [
      new TypeError('fetch failed', { cause: new AggregateError([refused('a'), refused('b')]) }),
      'TypeError: fetch failed; caused by AggregateError; caused by Error: connect ECONNREFUSED a; caused by Error: connect ECONNREFUSED b',
    ],
    [new Error('no mail: down', { cause: 'down' }), 'Error: no mail: down'],
    [{ status: 429, message: 'too many', token: 'secret' }, '{ message: too many, status: 429 }'],
    [{ status: 400, error: { message: 'bad' } }, '{ status: 400 }; caused by { message: bad }'],
    [Object.assign(Object.create(null), { rows: 3n }), '{ rows: 3 }'],
  ];
  for (const [thrown, text] of cases) assert.equal(errorText(thrown), text);
});

test('the text of an error is bounded, and nothing that was thrown makes it throw', () => {
  const long = errorText(new Error('x'.repeat(5_000), { cause: 'the reason' }));
  assert.ok(long.length === errorTextLengthMax && long.endsWith('; caused by the reason'));
  const endless = (count: number): object => ({
    code: count,
    get cause() {
      return endless(count + 1);
    },
  });
  assert.equal(errorText(endless(1)).split('; ').length, 8);
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  assert.equal(errorText(proxy), 'an error that has no text');
});
