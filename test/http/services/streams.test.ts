// Live queries and subscriptions through the port: one stream for each client, on any node.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { sentEvents } from '../../../src/client/core/event-stream.ts';
import {
  type StreamSource,
  streamLimits,
  streamPath,
} from '../../../src/client/protocol/streams.ts';
import { untakenCharsMax } from '../../../src/client/services/stream-readers.ts';
import { portLimits, StreamBudget } from '../../../src/http/services/stream-limits.ts';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';
import { follow } from '../../support/counters.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';
import { shop } from './shop.ts';
import { fullToken, openPorts, type Ports, prefixToken } from './support.ts';

const byKey = { input: unchecked<string>(), key: (key: string) => key, public: true } as const;
const counts = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  journal: { keptMs: 0, keptBytes: 2 * untakenCharsMax },
  events: { added: unchecked<bigint>(), noted: unchecked<string>(), secret: unchecked<string>() },
  publicEvents: ['added', 'noted'],
  commands: {
    add: command(byKey, (state, key, { emit }) => {
      state.set(key, (state.get(key) ?? 0) + 1);
      emit('secret', key);
      emit('added', BigInt(state.get(key) ?? 0));
    }),
    note: command(byKey, (_state, _key, { emit }) => emit('noted', 'x'.repeat(400_000))),
    flood: command(byKey, (_state, _key, { emit }) => emit('secret', 'x'.repeat(1_000_000))),
  },
  queries: {
    one: query(byKey, (state, key) => state.get(key) ?? 0),
    huge: query(byKey, () => 'x'.repeat(streamLimits.noticeCharsMax)),
    hidden: query({ key: byKey.key }, () => 0),
    size: query({ public: true, combine: (parts: string[][]) => parts.flat().length }, (state) => [
      ...state.keys(),
    ]),
  },
  authorize: ({ key }) => key !== 'forbidden',
});
type Counts = typeof counts;

const options = { machines: { counts, shop } };
let ports: Ports;
before(async () => {
  ports = await openPorts(options);
});
after(() => ports.close());

/** A `fetch` that counts the streams which are opened, and may choose the node itself. */
function counting(urlOf = (url: string): string => url) {
  const counted = { openedCount: 0 };
  const own: typeof fetch = async (url, init) => {
    const answer = await fetch(urlOf(url as string), init);
    if (answer.headers.get('content-type') === 'text/event-stream') counted.openedCount += 1;
    return answer;
  };
  return Object.assign(counted, { fetch: own });
}

const next = async <Value>(values: AsyncGenerator<Value, void>) => (await values.next()).value;

test('one stream carries live queries and subscriptions that come and go (slow)', async () => {
  const own = counting();
  const client = ports.client({ fetch: own.fetch });
  const { add, one } = client.service<Counts>('counts');
  const [x, y] = [one.live('x'), one.live('y')];
  assert.equal((await next(x)) satisfies number | void, 0);
  await add('x');
  assert.equal(await next(y), 0);
  const from = { query: 'one', input: 'x' } as const;
  const items = client.subscribe<Counts, 'one'>('counts', { key: 'x', from });
  assert.deepEqual((await next(items))?.state, { answer: 1, isFirst: true });
  const waiting = y.next();
  await y.return();
  assert.equal((await waiting).done, true);
  await Promise.all([add('y'), add('x'), add('x')]);
  for (const data of [2n, 3n]) assert.equal((await next(items))?.event?.data, data);
  const parts = client.subscribe<Counts, 'size'>('counts', { from: { query: 'size' } });
  assert.equal((await next(parts))?.state?.answer, 2, 'only what combine makes of a part');
  while ((await next(x)) !== 3);
  assert.equal(own.openedCount, 1);
  const ended = assert.rejects(x.next(), { code: 'NODE_CLOSED' });
  await client.close();
  await ended;
});

test('each source is admitted alone, and a refused one leaves the others running (slow)', async () => {
  const client = ports.client({ token: prefixToken });
  const service = client.service<Counts>('counts');
  const full = ports.client();
  const any = full.service('counts') as Record<string, typeof service.one>;
  const allowed = follow(service.one.live('own/x'));
  const refusals: [AsyncGenerator, string][] = [
    [service.one.live('foreign'), 'PERMISSION_DENIED'],
    [service.size.live(), 'PERMISSION_DENIED'],
    [client.subscribe('counts'), 'PERMISSION_DENIED'],
    [client.subscribe('counts', { key: 'foreign' }), 'PERMISSION_DENIED'],
    [client.subscribe('counts', { key: 'own/x', after: 'nonsense' }), 'INVALID_OPTION'],
    [full.subscribe('counts', { key: 'forbidden' }), 'PERMISSION_DENIED'],
    [full.subscribe('counts', { consumer: 'mails' } as never), 'INVALID_OPTION'],
    [full.subscribe('counts', { from: { query: 'hidden' } } as never), 'ROUTE_NOT_FOUND'],
    [full.subscribe('shop'), 'ROUTE_NOT_FOUND'],
    [any.one?.live('forbidden') as never, 'PERMISSION_DENIED'],
    [any.hidden?.live('x') as never, 'ROUTE_NOT_FOUND'],
    [any.add?.live('x') as never, 'INVALID_ARGUMENT'],
    [any.huge?.live('x') as never, 'REQUEST_REFUSED'],
    [any.one?.live('x', { signal: AbortSignal.abort() }) as never, 'ABORTED'],
    [full.service<typeof shop>('shop').free.live(5 as never), 'INVALID_ARGUMENT'],
    [ports.client({ token: 'wrong' }).subscribe('counts'), 'NOT_AUTHENTICATED'],
  ];
  for (const [values, code] of refusals) await assert.rejects(values.next(), { code });
  await service.add('own/x');
  await until(() => allowed.items.at(-1) === 1);
  await client.close();
});

test('a slow subscriber loses nothing, and holds up no live query (slow)', async () => {
  const client = ports.client();
  const { add, note, one } = client.service<Counts>('counts');
  await add('slow');
  const items = client.subscribe<Counts>('counts', { key: 'slow', from: 'oldest' });
  await next(items);
  const live = follow(one.live('slow'));
  for (let count = 0; count < 4; count++) await note('slow');
  await add('slow');
  await until(() => live.items.at(-1) === 2);
  const names: unknown[] = [];
  while (names.length < 5)
    names.push((await next(items))?.event.name satisfies 'added' | 'noted' | undefined);
  assert.deepEqual(names, ['noted', 'noted', 'noted', 'noted', 'added']);
  await client.close();
});

test('any language follows a query as server-sent events', async () => {
  const open = (rest: string) =>
    fetch(`${ports.urls[0]}/v1/services/counts/${rest}`, {
      headers: { authorization: `Bearer ${prefixToken}` },
    });
  assert.equal((await open('one/live?input="foreign"')).status, 403);
  const bare = await open('one/live?input=bare');
  assert.equal(bare.status, 400);
  assert.match(await bare.text(), /the input must be JSON/);
  const { body } = await open('one/live?input="own/plain"');
  const answers: string[] = [];
  for await (const { data } of sentEvents('', body as never, undefined)) {
    if (data === undefined) continue;
    if (answers.push(data) === 2) break;
    await ports.nodes[0]?.service(counts).add('own/plain');
  }
  assert.deepEqual(answers, ['0', '1']);
});

test('a stream is changed only with its own token, and a malformed request is refused', async () => {
  const post = (body: unknown, token = fullToken) =>
    ports.post(streamPath, JSON.stringify(body), { authorization: `Bearer ${token}` });
  const events = sentEvents('', (await post({ add: [] })).body as never, undefined);
  const stream = (await next(events))?.data;
  for (const token of [prefixToken, fullToken])
    assert.deepEqual(await (await post({ stream, add: [] }, token)).json(), {
      isChanged: token === fullToken,
    });
  await events.return();
  const tooMany = Array(streamLimits.sourcesMax + 1).fill(0);
  for (const body of [5, {}, { add: [{}] }, { add: [], remove: tooMany }, { add: [], other: 1 }])
    assert.equal((await post(body)).status, 400);
  assert.equal((await post('x'.repeat(streamLimits.bodyBytesMax))).status, 413);
});

test('one caller cannot take the last quarter of a limit of the port', () => {
  for (const [good, max] of Object.entries(portLimits) as [keyof typeof portLimits, number][]) {
    const budget = new StreamBudget();
    budget.take(good, 'greedy', (max * 3) / 4);
    assert.throws(() => budget.take(good, 'greedy', 1), { code: 'QUEUE_FULL' });
    const share = Math.floor(max / 100);
    for (let count = 0; count < 25; count++) budget.take(good, `modest ${count}`, share);
    assert.throws(() => budget.take(good, 'late', share), { code: 'QUEUE_FULL' });
    budget.giveBack(good, 'modest 0', share);
    budget.take(good, 'late', share);
  }
});

test('a client and a node refuse more sources than a stream carries (slow)', async () => {
  const client = ports.client();
  const { one } = client.service<Counts>('counts');
  await assert.rejects(one.live('x'.repeat(streamLimits.bodyBytesMax / 2)).next(), {
    code: 'QUEUE_FULL',
  });
  const all = Array.from({ length: streamLimits.sourcesMax }, () => one.live('many').next());
  await assert.rejects(one.live('many').next(), { code: 'QUEUE_FULL' });
  await Promise.all(all);
  await client.close();

  const source = (id: number): StreamSource => ({
    id,
    kind: 'live',
    service: 'counts',
    name: 'size',
  });
  const add = all.map((_, id) => source(id));
  const { body } = await ports.post(streamPath, JSON.stringify({ add }));
  for await (const { event, data = '' } of sentEvents('', body as never, undefined)) {
    const more = JSON.stringify({ stream: data, add: [source(add.length)] });
    if (event === 'open') await ports.post(streamPath, more);
    if (data.includes('QUEUE_FULL')) break;
  }
});

test('a stream goes on elsewhere without a gap, also behind a load balancer (slow)', async (t) => {
  const cluster = await openPorts(options, options, options);
  t.after(() => cluster.close());
  let turn = 0;
  const balancer = counting((url) => url.replace(/^http:..[^/]+/, cluster.urls[turn++ % 3] ?? ''));
  const clients = [
    cluster.client(),
    cluster.client({ urls: ['http://balancer'], fetch: balancer.fetch }),
  ];
  const keys = Array.from({ length: 24 }, (_, at) => `key ${at}`);
  const add = (cluster.nodes[2] as (typeof cluster.nodes)[0]).service(counts).add;
  await add('first');
  const followed = [];
  for (const client of clients) {
    const lives = [];
    for (const key of keys) {
      const live = follow(client.service<Counts>('counts').one.live(key));
      await until(() => live.items.length > 0);
      lives.push(live);
    }
    const own = follow(client.subscribe<Counts>('counts', { key: 'key 0' }));
    followed.push({ lives, own, all: follow(client.subscribe<Counts>('counts')) });
  }
  const steps = [
    async () => {},
    () => cluster.nodes[2]?.splitPartition(counts),
    () => cluster.nodes[0]?.close(),
    async () => {},
  ];
  for (const step of steps) await Promise.all([step(), ...keys.map((key) => add(key))]);
  for (const { lives, own, all } of followed) {
    await until(() => lives.every(({ items }) => items.at(-1) === 4));
    await until(() => own.items.length >= 4 && all.items.length > 4 * keys.length);
    for (const { items } of lives)
      assert.deepEqual(
        items,
        [...new Set(items)].sort((a, b) => a - b),
      );
    const dataOf = (key: string, { items }: typeof all) =>
      items.filter(({ event }) => event.key === key).map(({ event }) => event.data);
    for (const key of keys) assert.deepEqual(dataOf(key, all), [1n, 2n, 3n, 4n]);
    assert.deepEqual(dataOf('key 0', own), [1n, 2n, 3n, 4n]);
  }
  await cluster.close();
  const late = clients[0]?.service<Counts>('counts').one.live('x', { timeoutMs: 50 });
  await assert.rejects(late?.next() as Promise<unknown>, { code: 'TRANSPORT_FAILED' });
  await Promise.all(clients.map((client) => client.close()));
});

test('a quiet stream loses a token that is withdrawn, and moves its cursors on (slow)', async (t) => {
  const file = join(temporaryDirectory(t), 'tokens');
  writeFileSync(file, `${fullToken}\n${prefixToken} read=x\n`);
  const guarded = { ...options, http: { listen: '127.0.0.1:0', tokens: { file } } };
  const own = await openPorts(guarded);
  t.after(() => own.close());
  const { add, flood } = own.client().service<Counts>('counts');
  const withdrawn = follow(
    own.client({ token: prefixToken }).service<Counts>('counts').one.live('x'),
  );
  await until(() => withdrawn.items.length > 0);
  writeFileSync(file, `${fullToken}\n`);

  const source: StreamSource = {
    id: 0,
    kind: 'subscription',
    service: 'counts',
    key: 'x',
    from: 'now',
  };
  const { body } = await own.post(streamPath, JSON.stringify({ add: [source] }));
  const cursors: string[] = [];
  for await (const { event, data } of sentEvents('', body as never, undefined)) {
    if (event !== undefined || data === undefined) continue;
    if (cursors.push((JSON.parse(data) as { cursor: string }).cursor) > 1) break;
    await Promise.all(['a', 'b', 'c', 'd', 'e'].map((key) => flood(key)));
  }
  await add('x');
  const from = (after?: string) => own.client().subscribe<Counts>('counts', { key: 'x', after });
  await assert.rejects(from(cursors[0]).next(), { code: 'CURSOR_GONE' });
  const rest = from(cursors[1]);
  assert.equal((await next(rest))?.event.data, 1n);
  await rest.return();
  await until(() => withdrawn.error !== undefined, 50);
  assert.equal(withdrawn.error?.code, 'NOT_AUTHENTICATED');
});
