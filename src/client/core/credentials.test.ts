// How a call goes on after a node has refused its token, against scripted servers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import { createToken } from '../services/tokens.ts';
import { renewalsMax } from './call-attempts.ts';

const urls = ['http://a.invalid'];
const refused = failing('NOT_AUTHENTICATED', { reason: 'expired-token' });
const lost = broken('ECONNRESET');
const written: Step = () => Response.json({ partition: 1, index: 7, term: 1, timestamp: 1 });
const takesOnly =
  (token: string): Step =>
  (sent) =>
    sent.headers.authorization === `Bearer ${token}` ? written(sent) : refused(sent);

const signed = (claims: { id?: string; write: string[] }, ttlMs: number): Promise<string> =>
  createToken({ signWith: 'k'.repeat(32), service: 'board', ttlMs, ...claims });

test('calls that are refused together ask once for a new token, and keep their sessions', async (t) => {
  const passTime = virtualTime(t);
  const asked: unknown[] = [];
  const renewed = Promise.withResolvers<string>();
  function token(refusal?: { refused: string }): string | Promise<string> {
    if (refusal === undefined) return 'old';
    asked.push(refusal);
    setTimeout(renewed.resolve, 100, 'new');
    return renewed.promise;
  }
  const { client, sent } = scripted([takesOnly('new')], { urls, token });
  const calls = Promise.all([client.put('a', '1'), client.put('b', '2')]);
  while (asked.length === 0) await nextTurn();
  t.mock.timers.tick(100);
  await passTime(calls);
  assert.deepEqual(asked, [{ refused: 'old' }]);
  assert.equal(sent.length, 4);
  assert.equal(new Set(sent.map(({ headers }) => headers['idempotency-key'])).size, 2);
});

test('a call without effect ends when it gets the same token again, or after a few others', async (t) => {
  const passTime = virtualTime(t);
  let count = 0;
  for (const [token, requestCount] of [
    [() => 'wrong', 1],
    [(refusal?: object) => (refusal ? Promise.reject(new Error('logged out')) : 'old'), 1],
    [() => `wrong-${count++}`, 1 + renewalsMax],
  ] as const) {
    const { client, sent } = scripted([refused], { urls, token, timeoutMs: 600_000 });
    const error = { code: 'NOT_AUTHENTICATED', mayHaveCommitted: false };
    await assert.rejects(passTime(client.put('k', 'v')), error);
    assert.equal(sent.length, requestCount);
  }
});

test('a write that may have taken effect waits for a token as long as it has time', async (t) => {
  const passTime = virtualTime(t);
  let askedCount = 0;
  const late = scripted([lost, takesOnly('new')], {
    urls,
    token: () => (++askedCount > 8 ? 'new' : 'old'),
    timeoutMs: 600_000,
  });
  assert.equal((await passTime(late.client.put('k', 'v'))).index, 7);
  const never = scripted([lost, refused], { urls, token: () => 'old' });
  await assert.rejects(passTime(never.client.put('k', 'v')), { code: 'OUTCOME_UNKNOWN' });
});

test('a call goes on only with a token of the same caller', async (t) => {
  const cases = [
    [{ id: 'ada', write: ['a'] }, { id: 'ada', write: ['a', 'b'] }, [lost], true],
    [{ id: 'ada', write: ['a'] }, { id: 'bob', write: ['a'] }, [], false],
    [{ write: ['a'] }, { write: ['a', 'b'] }, [], true],
    // Other keys make another caller, whose session would not know the first attempt.
    [{ write: ['a'] }, { write: ['a', 'b'] }, [lost], false],
  ] satisfies [Parameters<typeof signed>[0], Parameters<typeof signed>[0], Step[], boolean][];
  const tokens = await Promise.all(
    cases.map(([old, next]) => Promise.all([signed(old, 1_000), signed(next, 60_000)])),
  );
  const passTime = virtualTime(t);
  for (const [at, [old, next]] of tokens.entries()) {
    const [, , before, goesOn] = cases[at] as (typeof cases)[number];
    const token = (refusal?: object): string => (refusal ? next : old);
    const options = { urls, token, timeoutMs: 600_000 };
    const { client } = scripted([...before, takesOnly(next)], options);
    const [{ status }] = await passTime(Promise.allSettled([client.put('a', 'v')]));
    assert.equal(status === 'fulfilled', goesOn, `case ${at}`);
  }
});
