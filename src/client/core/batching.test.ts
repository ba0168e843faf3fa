// Which calls share a request, and that each keeps its own fate, against scripted servers.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Sent,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import type { Client } from '../api.ts';
import { batchLimits, type Operation } from '../protocol/batch.ts';
import { gateMs, lineCharsMax } from './batching.ts';
import { unbatchedMs } from './servers.ts';

const batch = true;
const operationsOf = ({ init }: Sent): Operation[] =>
  init.method === 'POST'
    ? (JSON.parse(Buffer.from(init.body as Uint8Array).toString()) as Operation[])
    : [];
/** The server of each request, and the size of its batch. */
const shapes = (sent: Sent[]): string =>
  sent
    .splice(0)
    .map((each) => each.server + (operationsOf(each).length || ''))
    .join(' ');
const lineOf = (outcomes: object[], more = {}): string =>
  `${JSON.stringify({ node: 'a', outcomes, ...more })}\n`;
const outcomesOf = (sent: Sent): object[] => operationsOf(sent).map((_, at) => ({ at, index: 2 }));
const written: Step = (sent) =>
  new Response(sent.init.method === 'POST' ? lineOf(outcomesOf(sent)) : '{"index":2}');
const puts = (client: Client, count: number, value = ''): Promise<unknown> =>
  Promise.all(Array.from({ length: count }, () => client.put('k', value)));

/** Sends `text` byte by byte, and then nothing until the client hangs up. */
function stalling(text: string): Step {
  return ({ init: { signal } }) => {
    const start = (stream: ReadableStreamDefaultController): void => {
      for (const byte of Buffer.from(text)) stream.enqueue(Uint8Array.of(byte));
      signal?.addEventListener('abort', () => stream.error(signal.reason));
    };
    return new Response(new ReadableStream({ start }));
  };
}

test('a node is told of short time limits, except by a page of another origin', async (t) => {
  t.mock.method(performance, 'now', () => 0);
  t.mock.method(Date, 'now', () => 0);
  const { client, sent } = scripted([written], { batch });
  async function headerFor(...timeoutsMs: number[]): Promise<string | undefined> {
    await Promise.all(timeoutsMs.map((timeoutMs) => client.put('k', '', { timeoutMs })));
    return sent.at(-1)?.headers['kommander-timeout-ms'];
  }
  assert.equal(await headerFor(30_000), undefined);
  assert.equal(await headerFor(5_000), '5000');
  assert.equal(await headerFor(30_000, 5_000), '6000,5000');
  Reflect.set(globalThis, 'location', new URL('http://page.test'));
  t.after(() => Reflect.deleteProperty(globalThis, 'location'));
  assert.equal(await headerFor(5_000), undefined);
});

test('calls share a request within its limits, and never a token', async () => {
  const tokens = ['one', 'one', 'two', 'two', 'two'];
  const { client, sent } = scripted([written], { batch, token: () => tokens.shift() ?? 'last' });
  await puts(client, 5);
  assert.deepEqual(
    sent.map(({ headers }) => headers.authorization),
    ['Bearer one', 'Bearer two'],
  );
  assert.equal(shapes(sent), 'a2 a3');
  await puts(client, batchLimits.operationsMax + 1);
  assert.equal(shapes(sent), 'a256 a');
  await puts(client, 40, '\0'.repeat(5_000));
  assert.equal(shapes(sent), 'a33 a7');
  await puts(client, 2, '€'.repeat(5_462));
  assert.equal(shapes(sent), 'a a');
});

test('only calls without a final outcome are repeated, as the same writes and with their age', async (t) => {
  const finish = virtualTime(t);
  const error = { code: 'NO_LEADER', message: '' };
  const line = lineOf([{ at: 2, error }, { at: 0, index: 7, value: '🦊' }, { at: 9 }]);
  const { client, sent } = scripted([stalling(line), written], { batch });
  const [found, unanswered, refused, other] = [
    client.get('k'),
    client.put('l', Uint8Array.of(255), { ifIndex: 3 }),
    client.delete('m'),
    client.delete('n'),
  ];
  assert.deepEqual([(await found)?.text(), (await refused)?.index], ['🦊', 2]);
  await finish(Promise.all([unanswered, other]));
  const [first, , again] = sent.map(operationsOf);
  assert.deepEqual(again?.[0], { ...first?.[1], valueBase64: '/w==', ifIndex: 3, ageMs: 2_000 });
  assert.equal(shapes(sent), 'a4 b b2');
});

test('a signal or a time-out ends only its own call, and the last one ends the request', async (t) => {
  virtualTime(t);
  const { client, sent } = scripted([stalling('')], { batch });
  const [early, late] = [new AbortController(), new AbortController()];
  const unsent = client.delete('k', { signal: early.signal });
  const aborted = client.delete('l', { signal: late.signal });
  const timed = client.delete('m', { timeoutMs: 100 });
  early.abort();
  await assert.rejects(unsent, { code: 'ABORTED', mayHaveCommitted: false });
  await nextTurn();
  t.mock.timers.tick(100);
  await assert.rejects(timed, { code: 'OUTCOME_UNKNOWN' });
  assert.equal(sent[0]?.init.signal?.aborted, false);
  late.abort();
  await assert.rejects(aborted, { code: 'ABORTED', mayHaveCommitted: true });
  assert.equal(sent[0]?.init.signal?.aborted, true);
  assert.deepEqual([shapes(sent), getEventListeners(late.signal, 'abort')], ['a2', []]);
});

test('calls gather behind a batch without an answer, for a bounded time', async (t) => {
  const finish = virtualTime(t);
  const { client, sent } = scripted([stalling(''), written], { batch });
  const slow = puts(client, 2);
  const later: Promise<unknown>[] = [];
  for (let turn = 0; turn < 4; turn++) {
    await nextTurn();
    if (turn > 0) later.push(client.delete('k'));
  }
  t.mock.timers.tick(gateMs);
  await Promise.all(later);
  assert.equal(shapes(sent), 'a2 a3');
  await finish(slow);
});

test('a proxy that refuses a batch gets single requests for a while', async (t) => {
  virtualTime(t);
  const byProxies = [403, 301].map((status) => () => new Response('', { status }));
  for (const refusal of [failing('METHOD_NOT_ALLOWED'), ...byProxies]) {
    const { client, sent } = scripted([refusal, written], { batch });
    for (const passedMs of [0, unbatchedMs - 1, 1]) {
      t.mock.timers.tick(passedMs);
      await puts(client, 2);
    }
    assert.equal(shapes(sent), 'a2 a a a a a2');
  }
});

test('the failure of a batch is that of each of its calls (slow)', async (t) => {
  virtualTime(t);
  const unknown = { code: 'OUTCOME_UNKNOWN', mayHaveCommitted: true };
  for (const [step, expected] of [
    [failing('NOT_AUTHENTICATED'), { code: 'NOT_AUTHENTICATED', mayHaveCommitted: false }],
    [broken('ECONNREFUSED'), { code: 'TRANSPORT_FAILED', mayHaveCommitted: false }],
    [broken('UND_ERR_SOCKET'), unknown],
    [() => new Response('<html>\n'), unknown],
    [() => new Response('{"node":"a","outcomes":[{"at":0},null]}\n'), unknown],
    [() => new Response(Buffer.alloc(lineCharsMax + 1)), { message: /has no end/ }],
  ] as const) {
    const { client, sent } = scripted([step], { batch, urls: ['http://a.invalid'], timeoutMs: 40 });
    await Promise.all(['k', 'l'].map((key) => assert.rejects(client.delete(key), expected)));
    assert.equal(shapes(sent), 'a2');
  }
});

test('batches follow the leaders that their answers name, also back to an earlier range', async () => {
  const whole = { leader: 'b', range: `key 0 ${hashEnd}` };
  const hints = [whole, { leader: 'a', range: `key 1 ${hashEnd}` }, whole, whole];
  const answer: Step = (sent) =>
    new Response(lineOf(outcomesOf(sent), { node: sent.server, leaders: hints.splice(0, 1) }));
  const { client, sent } = scripted([answer], { batch });
  for (let round = 0; round < 4; round++) await puts(client, 2);
  assert.equal(shapes(sent), 'a2 b2 a2 b2');
});
