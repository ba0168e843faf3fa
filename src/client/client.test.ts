// The decisions of the client, against scripted servers: whom it asks, what it repeats, and what
// its errors promise. Real servers are in test/client/real-servers.test.ts.

import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Sent,
  type Step,
  scripted,
  virtualTime,
} from '../../test/support/scripted-client.ts';
import { hashOfKey } from '../cluster/hash-ranges.ts';
import type { Client } from './api.ts';
import { callsMax, periodMs, trialCallsMax } from './core/admission.ts';
import { patienceMs } from './core/call-attempts.ts';
import { avoidedMsMax } from './core/servers.ts';
import { createClient } from './with-recipes.ts';

const written: Step = () => Response.json({ partition: 1, index: 2, term: 1, timestamp: 9 });
const refused = broken('ECONNREFUSED');
const lost = broken('UND_ERR_SOCKET');
const noLeader = failing('NO_LEADER');
const proxy =
  (status: number): Step =>
  () =>
    new Response('<html>', { status });
const silent: Step = async ({ init }) => {
  await once(init.signal as AbortSignal, 'abort');
  throw init.signal?.reason;
};
const serversOf = (sent: readonly Sent[]): string => sent.map(({ server }) => server).join('');
const keysOf = (sent: readonly Sent[]): number =>
  new Set(sent.map(({ headers }) => headers['idempotency-key'])).size;

test('all attempts of a write have its key, sequence and bytes, and the age of the first one that may have arrived', async (t) => {
  const finish = virtualTime(t);
  const { client, sent } = scripted([refused, silent, proxy(502), failing('NODE_CLOSED'), written]);
  const value = Buffer.from([1]);
  const { signal } = new AbortController();
  const call = client.put('k', value, { signal });
  value[0] = 2;
  assert.equal((await finish(call)).index, 2);
  assert.equal(serversOf(sent), 'abcab');
  assert.deepEqual(
    sent.map(({ query }) => Number(query['idempotency-age-ms'])),
    [0, 0, 6_000, 6_025, 6_025],
  );
  for (const { headers, init } of sent)
    assert.deepEqual(
      [headers, init.body, init.redirect],
      [sent[0]?.headers, Uint8Array.of(1), 'manual'],
    );
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
});

test('a write with a key of the application tells how long it has waited, also if no attempt has arrived', async (t) => {
  const finish = virtualTime(t);
  const { client, sent } = scripted([...Array<Step>(21).fill(refused), written]);
  await finish(client.put('k', 'v', { idempotencyKey: 'order-17' }));
  const agesMs = sent.map(({ query }) => Number(query['idempotency-age-ms']));
  assert.deepEqual([agesMs[0], agesMs.at(-1)], [0, 2_575]);
});

test('a failed write may have committed if any attempt may have, unless the state machine has answered', async (t) => {
  const finish = virtualTime(t);
  for (const [steps, code, mayHaveCommitted, attempts] of [
    [[refused], 'TRANSPORT_FAILED', false, 9],
    [[broken('ERR_SSL_WRONG_VERSION_NUMBER')], 'TRANSPORT_FAILED', false, 9],
    [[noLeader, refused], 'NO_LEADER', false, 9],
    [[failing('NOT_AUTHENTICATED')], 'NOT_AUTHENTICATED', false, 1],
    [[failing('MEMORY_FULL')], 'MEMORY_FULL', false, 1],
    [[lost, failing('MEMORY_FULL')], 'OUTCOME_UNKNOWN', true, 2],
    [[lost, failing('CONDITION_FAILED')], 'CONDITION_FAILED', false, 2],
    [[lost, noLeader], 'OUTCOME_UNKNOWN', true, 9],
    [[lost, failing('NOT_AUTHENTICATED')], 'OUTCOME_UNKNOWN', true, 2],
    [[lost, failing('SESSION_EXPIRED')], 'OUTCOME_UNKNOWN', true, 2],
    [[failing('PROPOSAL_TIMEOUT'), refused], 'OUTCOME_UNKNOWN', true, 9],
    [[silent], 'OUTCOME_UNKNOWN', true, 1],
    [[proxy(200)], 'OUTCOME_UNKNOWN', true, 3],
    [[proxy(307)], 'OUTCOME_UNKNOWN', true, 3],
  ] as const) {
    const { client, sent } = scripted(steps, { timeoutMs: 200 });
    await assert.rejects(finish(client.put('k', '')), { code, mayHaveCommitted });
    assert.equal(sent.length, attempts, code);
  }
});

test('a read fails as having done nothing, and takes no page of a proxy for a value or for its absence', async (t) => {
  const finish = virtualTime(t);
  for (const step of [lost, silent, proxy(200), proxy(404)]) {
    const { client } = scripted([step], { timeoutMs: 200 });
    const calls: (() => Promise<unknown>)[] = [
      () => client.get('k'),
      () => client.status(),
      () => client.list().next(),
      () => client.watch().next(),
    ];
    for (const call of calls)
      await assert.rejects(finish(call()), { code: 'TRANSPORT_FAILED', mayHaveCommitted: false });
  }
});

test('pauses double up to a second, and end before the time-out', async (t) => {
  const finish = virtualTime(t);
  const { client, sent } = scripted([noLeader], { urls: ['http://a.invalid'] });
  await assert.rejects(finish(client.get('k', { timeoutMs: 5_000 })), { code: 'NO_LEADER' });
  assert.deepEqual(
    sent.map(({ atMs }) => atMs),
    [0, 25, 75, 175, 375, 775, 1_575, 2_575, 3_575],
  );
});

test('a signal ends a write before, during and between its attempts', async (t) => {
  virtualTime(t);
  const unused = scripted([written]);
  await assert.rejects(unused.client.put('k', '', { signal: AbortSignal.abort() }), {
    code: 'ABORTED',
    mayHaveCommitted: false,
  });
  assert.deepEqual(unused.sent, []);
  for (const [step, mayHaveCommitted] of [
    [silent, true],
    [refused, false],
    [lost, true],
  ] as const) {
    const end = new AbortController();
    setImmediate(() => end.abort('why'));
    const call = scripted([step]).client.put('k', '', { signal: end.signal });
    await assert.rejects(call, { code: 'ABORTED', mayHaveCommitted, cause: 'why' });
  }
});

test('without a free session a write goes without a key, but never before or after another attempt that may count', async (t) => {
  const finish = virtualTime(t);
  const full = failing('TOO_MANY_SESSIONS');
  for (const [steps, options, outcome, kinds] of [
    [[refused, full, noLeader, full, written], {}, 'written', 'key key plain key plain'],
    [[full, lost, written], {}, 'OUTCOME_UNKNOWN', 'key plain'],
    [[lost, full], {}, 'OUTCOME_UNKNOWN', 'key( key)+'],
    [[full], { idempotencyKey: 'mine' }, 'TOO_MANY_SESSIONS', 'key( key)+'],
  ] as const) {
    const { client, sent } = scripted(steps);
    const call = client.put('k', '', { ifIndex: 4, ...options });
    assert.equal(
      await finish(call).then(
        () => 'written',
        (error: unknown) => (error as { code: string }).code,
      ),
      outcome,
    );
    assert.match(
      sent.map(({ headers }) => (headers['idempotency-key'] ? 'key' : 'plain')).join(' '),
      new RegExp(`^${kinds}$`),
    );
    assert.ok(sent.every(({ query }) => query['if-index'] === '4'));
  }
});

test('a server that cannot keep an idempotency key gets no write without one', async (t) => {
  const finish = virtualTime(t);
  for (const [code, details] of [
    ['INVALID_ARGUMENT', { argument: 'idempotency-age-ms' }],
    ['UPGRADE_NEEDED', {}],
  ] as const) {
    const { client, sent } = scripted([failing(code, details)]);
    await assert.rejects(finish(client.put('k', '')), { code, mayHaveCommitted: false });
    assert.ok(sent.every(({ headers }) => headers['idempotency-key']));
  }
});

test('a listing asks for each page when it is needed', async () => {
  const page =
    (key: string, truncated: boolean): Step =>
    () =>
      Response.json({ keys: [{ key }], truncated });
  const { client, sent } = scripted([page('+b', true), page('+c', false)]);
  const seen: unknown[] = [];
  for await (const { key } of client.list({ prefix: '+', after: '+a' }))
    seen.push(key, sent.length);
  assert.deepEqual(seen, ['+b', 1, '+c', 2]);
  const query = { prefix: '+', limit: '1000', consistency: 'linearizable' };
  assert.deepEqual(
    sent.map((each) => each.query),
    [
      { ...query, after: '+a' },
      { ...query, after: '+b' },
    ],
  );
});

test('writes share a key one after the other, never at once, and bursts need no new ones (slow)', async (t) => {
  virtualTime(t);
  const answer = { ok: true, headers: new Headers(), text: async () => '{"index":2}' } as Response;
  const { client, sent } = scripted([() => answer]);
  await client.put('k', '');
  await client.delete('l');
  assert.deepEqual(
    [keysOf(sent), ...sent.map(({ headers }) => headers['idempotency-sequence'])],
    [1, '1', '2'],
  );
  for (let round = 0; round < 2; round++) {
    await Promise.all(Array.from({ length: callsMax + 5 }, () => client.delete('k')));
    assert.equal(keysOf(sent), callsMax);
  }
});

test('calls beyond a burst wait within their limits, and pass calls that hang when a trial succeeds', async (t) => {
  virtualTime(t);
  const answer = { ok: true, headers: new Headers(), text: async () => '{"index":2}' } as Response;
  const { promise: hanging, resolve } = Promise.withResolvers<Response>();
  let step: Step = () => hanging;
  const { client, sent } = scripted([(each) => step(each)]);
  const end = new AbortController();
  const count = callsMax + 3 * trialCallsMax;
  const calls = Array.from({ length: count }, () => client.delete('k'));
  const refusals = [
    assert.rejects(client.delete('k', { timeoutMs: 10 }), { code: 'QUEUE_FULL' }),
    assert.rejects(client.delete('k', { signal: end.signal }), {
      code: 'ABORTED',
      mayHaveCommitted: false,
    }),
  ];
  end.abort();
  const sentAfter = async (passedMs: number): Promise<number> => {
    t.mock.timers.tick(passedMs);
    await nextTurn();
    return sent.length;
  };
  // A client that is so busy doubles none of its attempts.
  assert.deepEqual(
    [await sentAfter(periodMs - 1), await sentAfter(1)],
    [callsMax, callsMax + trialCallsMax],
  );
  step = () => (sent.length === callsMax + trialCallsMax + 1 ? answer : hanging);
  assert.equal(await sentAfter(periodMs), count);
  resolve(answer);
  await Promise.all([...calls, ...refusals]);
});

test('a read does not wait behind a burst of writes', async (t) => {
  virtualTime(t);
  const answer = { ok: true, headers: new Headers(), text: async () => '{"index":2}' } as Response;
  const { promise: hanging, resolve } = Promise.withResolvers<Response>();
  const { client, sent } = scripted([() => hanging]);
  const writes = Array.from({ length: callsMax + 1 }, () => client.delete('k'));
  const end = new AbortController();
  const reading = Promise.allSettled([client.get('k', { signal: end.signal })]);
  await nextTurn();
  assert.equal(sent.length, callsMax + 1);
  end.abort();
  resolve(answer);
  await Promise.all([...writes, reading]);
});

test('a silent server has a second or its share of the time, for every kind of call', async (t) => {
  const finish = virtualTime(t);
  const calls: ((client: Client) => Promise<unknown>)[] = [
    (client) => client.get('k'),
    (client) => client.put('k', ''),
    (client) => Promise.all([client.delete('k'), client.get('l')]),
    (client) => client.status(),
    (client) => client.list().next(),
    (client) => client.watch().next(),
  ];
  for (const [timeoutMs, waitMs] of [
    [900, 300],
    [30_000, patienceMs],
  ] as const) {
    for (const call of calls) {
      const { client, sent } = scripted([silent, silent], { timeoutMs, batch: true });
      const failed = assert.rejects(call(client));
      for (const [passedMs, servers] of [
        [0, 'a'],
        [waitMs - 1, 'a'],
        [1, 'ab'],
      ] as const) {
        t.mock.timers.tick(passedMs);
        // A batch gathers for a turn.
        for (let turn = 0; turn < 3; turn++) await nextTurn();
        assert.equal(serversOf(sent), servers);
      }
      await finish(failed);
    }
  }
});

test('attempts run side by side as the same write, and the first answer ends the others', async (t) => {
  virtualTime(t);
  const { promise: slow, resolve } = Promise.withResolvers<Response>();
  const { client, sent } = scripted([() => slow, silent, noLeader, noLeader]);
  const call = client.put('k', '');
  for (const passedMs of [patienceMs, patienceMs, 25]) {
    t.mock.timers.tick(passedMs);
    await nextTurn();
  }
  resolve(Response.json({ index: 7 }));
  assert.equal((await call).index, 7);
  assert.deepEqual(
    [serversOf(sent), keysOf(sent), sent[1]?.init.signal?.aborted],
    ['abcc', 1, true],
  );
  assert.deepEqual(
    sent.map(({ query }) => Number(query['idempotency-age-ms'])),
    [0, 1_000, 2_000, 2_025],
  );
});

test('a write without a key has no attempt beside it', async (t) => {
  virtualTime(t);
  const full = failing('TOO_MANY_SESSIONS');
  for (const steps of [
    [full, silent],
    [silent, full],
  ]) {
    const { client, sent } = scripted(steps, { timeoutMs: 3_000 });
    const failed = assert.rejects(client.put('k', ''), { code: 'OUTCOME_UNKNOWN' });
    for (let second = 0; second < 3; second++) {
      await nextTurn();
      t.mock.timers.tick(1_000);
    }
    await failed;
    const hasKey = sent.map(({ headers }) => 'idempotency-key' in headers);
    if (steps[0] === full) assert.deepEqual(hasKey, [true, false]);
    else assert.ok(hasKey.length > 1 && hasKey.every(Boolean));
  }
});

test('the leader of a range is found among the given URLs, and local reads stay at the first one', async () => {
  let leader = 'c';
  const range = `prefix ${hashOfKey('p')} ${hashOfKey('p') + 1}`;
  const version = { 'kommander-partition': '1', 'kommander-index': '2', 'kommander-term': '1' };
  const { client, sent } = scripted([
    ({ server }) => {
      const hints = {
        'kommander-node': server,
        'kommander-leader': leader,
        'kommander-range': range,
      };
      return Response.json({ index: 2 }, { headers: { ...version, ...hints } });
    },
  ]);
  for (const key of ['p/1', 'p/2', 'p/3', 'p/4', 'q/1']) await client.put(key, '');
  await client.get('p/1', { consistency: 'local' });
  assert.equal(serversOf(sent.splice(0)), 'abccaa');
  for (leader of ['b', 'http://elsewhere.invalid', 'b']) await client.get('p/1');
  assert.equal(serversOf(sent), 'cba');
});

test('a server that keeps failing is avoided for longer and longer, up to a minute', async (t) => {
  virtualTime(t);
  const { client, sent } = scripted([(each) => (each.server === 'a' ? refused : written)(each)]);
  for (const avoidedMs of [2_000, 4_000, 8_000, 16_000, 32_000, avoidedMsMax, avoidedMsMax]) {
    await Promise.all([client.delete('k'), client.delete('k')]);
    t.mock.timers.tick(avoidedMs - 1);
    await client.delete('k');
    t.mock.timers.tick(1);
    assert.equal(serversOf(sent.splice(0)), 'aabbb');
  }
});

test('the token is asked for at each call', async () => {
  const tokens = ['first', 'second', 'third\n'];
  const { client, sent } = scripted([written], { token: () => tokens.shift() ?? '' });
  await client.delete('k');
  await client.delete('k');
  await assert.rejects(client.delete('k'), { code: 'INVALID_OPTION' });
  assert.deepEqual(
    sent.map(({ headers }) => headers.authorization),
    ['Bearer first', 'Bearer second'],
  );
});

test('bad options and arguments are refused before anything is sent, and no message shows a secret', async () => {
  const urls = [
    [],
    undefined,
    'http://h',
    ['h:7101'],
    ['ftp://h'],
    ['http://u:secret@h'],
    ['http://h?a'],
  ];
  for (const bad of [
    ...urls.map((each) => ({ urls: each })),
    { token: 'secret\n' },
    { timeoutMs: 0 },
    { url: '' },
  ]) {
    const expected = { details: { option: Object.keys(bad)[0] }, message: /^(?!.*secret)/ };
    assert.throws(() => createClient({ urls: ['http://h'], ...bad } as never), expected);
  }
  const { client, sent } = scripted([written]);
  for (const bad of [{ ifindex: 1 }, { ifIndex: null }, { idempotencyKey: 'ü' }, { signal: {} }])
    await assert.rejects(client.put('k', '', bad as never), {
      details: { option: Object.keys(bad)[0] },
    });
  for (const bad of [{ consistency: 'bounded' }, { maxStalenessMs: 5 }, { consistency: 'weak' }])
    await assert.rejects(client.get('k', bad as never), { code: 'INVALID_OPTION' });
  for (const bad of [
    ['', ''],
    ['\uD800', ''],
    [7, ''],
    ['k', {}],
    ['k', '\uD800'],
    ['k', '', 5],
  ])
    await assert.rejects(client.put(...(bad as [string, string])), { code: 'INVALID_ARGUMENT' });
  assert.deepEqual(sent, []);
});

test('a silent server is avoided also when the caller gives up first, and more than a busy one', async (t) => {
  const finish = virtualTime(t);
  const { client, sent } = scripted([silent, noLeader, noLeader, written]);
  const end = new AbortController();
  setTimeout(() => end.abort(), 500);
  await assert.rejects(finish(client.put('k', '', { signal: end.signal })), { code: 'ABORTED' });
  await finish(client.put('k', ''));
  assert.equal(serversOf(sent), 'abca');
  const busy = scripted([silent, written, noLeader, noLeader, lost, written]);
  for (const key of ['k', 'l']) await finish(busy.client.put(key, ''));
  assert.equal(serversOf(busy.sent), 'abbcab');
});
