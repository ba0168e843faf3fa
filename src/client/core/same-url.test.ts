// When a call hedges at the URL that is silent, and when that would only add load.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import { duplicatesMax } from './same-url.ts';

const urls = ['http://a.invalid'];
const written: Step = () => Response.json({ partition: 1, index: 2, term: 1, timestamp: 9 });
const after =
  (delayMs: number, step: Step): Step =>
  (sent) =>
    new Promise((resolve, reject) => {
      setTimeout(() => resolve(step(sent)), delayMs);
      sent.init.signal?.addEventListener('abort', () => reject(sent.init.signal?.reason as Error));
    });
const silent = after(1e9, written);

/** Unlike `virtualTime`, it lets attempts run side by side. */
function steppedTime(t: TestContext): ReturnType<typeof virtualTime> {
  virtualTime(t);
  return async (call) => {
    const ended = Promise.allSettled([call]);
    while (!(await Promise.race([ended, nextTurn(false)]))) t.mock.timers.tick(25);
    return await call;
  };
}

test('a silent URL is asked again with the same key, also after refused connections', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([silent, broken('ECONNREFUSED'), silent, written], { urls });
  await finish(client.put('k', 'v'));
  assert.deepEqual(
    sent.map(({ atMs }) => atMs),
    [0, 1_025, 1_075, 2_175],
  );
  assert.equal(new Set(sent.map(({ headers }) => headers['idempotency-key'])).size, 1);
});

test('a write without an idempotency key is never sent twice', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([failing('TOO_MANY_SESSIONS'), silent, written], { urls });
  await assert.rejects(finish(client.put('k', 'v')), { code: 'OUTCOME_UNKNOWN' });
  assert.equal(sent.length, 2);
});

test('a server that has proved slow gets each call once', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([after(5_000, written)], { urls });
  for (let count = 0; count < 3; count++) await finish(client.put('k', 'v'));
  assert.deepEqual(
    sent.map(({ atMs }) => atMs),
    [0, 1_025, 2_075, 5_000, 10_000],
  );
});

test('a read replaces one silent duplicate, and keeps its first attempt', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([after(5_900, failing('KEY_NOT_FOUND')), silent], { urls });
  assert.equal(await finish(client.get('k')), undefined);
  assert.equal(sent.length, 4);
});

test('neither an overloaded server nor a large value gets a duplicate', async (t) => {
  const finish = steppedTime(t);
  const overloaded = scripted([failing('QUEUE_FULL'), after(5_000, written)], { urls });
  await finish(overloaded.client.put('k', 'v'));
  const large = scripted([after(5_000, written)], { urls });
  await finish(large.client.put('k', 'v'.repeat(100_000), { timeoutMs: 6_000 }));
  assert.deepEqual([overloaded.sent.length, large.sent.length], [2, 1]);
});

test('the duplicates at one URL are bounded, and a busy client makes none of writes', async (t) => {
  const finish = steppedTime(t);
  for (const [length, duplicateCount] of [
    [50, duplicatesMax],
    [100, 0],
  ] as const) {
    const { client, sent } = scripted([after(5_000, written)], { urls, timeoutMs: 6_000 });
    await finish(Promise.all(Array.from({ length }, () => client.put('k', 'v'))));
    assert.equal(sent.length, length + duplicateCount);
  }
});

test('each of many calls gets its turn for a duplicate', async (t) => {
  const finish = steppedTime(t);
  const { client } = scripted([...Array<Step>(30).fill(silent), written], {
    urls,
    timeoutMs: 5_000,
  });
  await finish(Promise.all(Array.from({ length: 30 }, () => client.put('k', 'v'))));
});

test('silent duplicates do not delay the retry of the first attempt', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([silent, silent, silent, written], { urls });
  await finish(client.put('k', 'v'));
  assert.equal(sent[3]?.atMs, 6_100);
});

test('if the connections to all of several URLs are dead, a call opens another', async (t) => {
  const finish = steppedTime(t);
  const { client, sent } = scripted([silent, silent, silent, written]);
  await finish(client.put('k', 'v'));
  assert.equal(sent[3]?.atMs, 3_025);
});
