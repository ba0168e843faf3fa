// The client's lease against scripted servers, in virtual time: when it renews, and when it gives
// up.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { broken, failing, type Step, scripted } from '../../../test/support/scripted-client.ts';
import { isKommanderError } from '../../base/errors.ts';

const id = 'a'.repeat(32);
const granted: Step = () => Response.json({ lease: id });
const hanging: Step = ({ init: { signal } }) =>
  new Promise((_, reject) => signal?.addEventListener('abort', () => reject(new Error('hung up'))));

function after(delayMs: number, step: Step): Step {
  return (sent) => new Promise((resolve) => setTimeout(() => resolve(step(sent)), delayMs));
}

/** @returns a function that lets time pass in steps of 50 ms until a promise has settled */
function steppedTime(t: TestContext): <Result>(promise: Promise<Result>) => Promise<Result> {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', () => 0);
  t.mock.method(Math, 'random', () => 1);
  return async (promise) => {
    const ended = Promise.allSettled([promise]);
    while (!(await Promise.race([ended, nextTurn(false)]))) t.mock.timers.tick(50);
    return await promise;
  };
}

test('a lease is renewed after each third of its time, until the cluster has ended it', async (t) => {
  const pass = steppedTime(t);
  const { client, sent } = scripted([granted, granted, granted, failing('LEASE_NOT_FOUND')]);
  const { signal } = await client.lease({ ttlMs: 3_000 });
  await pass(once(signal, 'abort'));
  const reason: unknown = signal.reason;
  assert.ok(isKommanderError(reason, 'LEASE_LOST'));
  assert.ok(isKommanderError(reason.cause, 'LEASE_NOT_FOUND'));
  assert.deepEqual(
    sent.map(({ atMs }) => atMs),
    [0, 1_000, 2_000, 3_000],
  );
});

for (const [name, failure] of Object.entries({
  hang: hanging,
  'are down': broken('ECONNREFUSED'),
  'refuse the token': failing('NOT_AUTHENTICATED'),
})) {
  test(`if the servers ${name}, a lease is lost before the cluster can end it`, async (t) => {
    const pass = steppedTime(t);
    const { client, sent } = scripted([granted, after(300, granted), failure]);
    const { signal } = await client.lease({ ttlMs: 3_000 });
    await pass(once(signal, 'abort'));
    assert.equal(Date.now(), 1_000 + 2_700);
    const { length } = sent;
    await pass(new Promise((resolve) => setTimeout(resolve, 3_000)));
    assert.equal(sent.length, length);
  });
}

test('a lease whose grant has waited for an election is not lost at once', async (t) => {
  const pass = steppedTime(t);
  const { client, sent } = scripted([after(1_000, granted), granted], {
    urls: ['http://a.invalid'],
  });
  const lease = await pass(client.lease({ ttlMs: 1_000 }));
  await pass(new Promise((resolve) => setTimeout(resolve, 1_000)));
  assert.equal(lease.signal.aborted, false);
  await lease.revoke();
  assert.deepEqual([lease.signal.aborted, sent.at(-1)?.init.method], [true, 'DELETE']);
});

test('a closed client renews no lease, and grants none', async () => {
  const { client } = scripted([granted]);
  const { signal } = await client.lease();
  await client.close();
  assert.ok(isKommanderError(signal.reason, 'LEASE_LOST'));
  await assert.rejects(client.lease(), { code: 'NODE_CLOSED' });
});

test('a put keeps its lifetime without an idempotency key', async () => {
  const written: Step = () => Response.json({ index: 1 });
  const { client, sent } = scripted([failing('TOO_MANY_SESSIONS'), written]);
  await client.put('a', 'b', { ttlMs: 5 });
  assert.deepEqual(sent.at(-1)?.query, { 'ttl-ms': '5' });
});
