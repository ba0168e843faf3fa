// How the client dates its requests, and what it does when a server refuses a date.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  failing,
  type Sent,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';

const misdated = failing('SESSION_EXPIRED', { timeMs: 777 });
const written: Step = () => new Response('{"index":2}');
const datesOf = (sent: readonly Sent[]): string[] =>
  sent.map(({ server, headers }) => `${server} ${headers['kommander-sent-ms']}`);

test('a wrong clock costs one request, and neither a failover nor a jump of the clock another', async (t) => {
  const drive = virtualTime(t);
  const { client, sent } = scripted([misdated, written, failing('NO_LEADER'), written]);
  await drive(client.put('k', ''));
  t.mock.timers.setTime(3_600_000);
  await drive(client.put('k', ''));
  assert.deepEqual(datesOf(sent), ['a 0', 'a 777', 'a 777', 'b 777']);
});

test('the time in an answer corrects the next date', async (t) => {
  const drive = virtualTime(t);
  const headers = { 'kommander-time-ms': '555' };
  const { client, sent } = scripted([() => new Response('{"index":2}', { headers })]);
  for (const key of ['j', 'k']) await drive(client.put(key, ''));
  assert.deepEqual(datesOf(sent), ['a 0', 'a 555']);
});

test('a server that refuses the corrected date too is left for the next', async (t) => {
  const drive = virtualTime(t);
  const { client, sent } = scripted([misdated, misdated, written]);
  await drive(client.put('k', ''));
  assert.deepEqual(datesOf(sent), ['a 0', 'a 777', 'b 777']);
});

test('after a late refusal the retry reports its age, because another copy may have run', async (t) => {
  const drive = virtualTime(t);
  const late: Step = async (request) => {
    await Promise.resolve();
    t.mock.timers.setTime(9_000);
    return await misdated(request);
  };
  const { client, sent } = scripted([late, written]);
  await drive(client.put('k', ''));
  assert.ok(Number(sent[1]?.query['idempotency-age-ms']) >= 9_000);
});
