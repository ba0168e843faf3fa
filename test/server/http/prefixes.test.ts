// Tokens that may read or write only certain prefixes, on a real server and over all its routes.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { createClient } from '../../../src/client/with-recipes.ts';
import { type Keys, limitedCaller } from '../../../src/http/caller.ts';
import { operatorRoutes } from '../../../src/http/operators/routes.ts';
import { parseTokens, prefixesMax } from '../../../src/http/token-lines.ts';
import { recipeRoutes } from '../../../src/recipe-routes/routes.ts';
import { serverGroups } from '../../../src/server/api.ts';
import type { Server } from '../../../src/server/serve/serve.ts';
import { readyServer } from '../../support/real-nodes.ts';
import { until } from '../../support/until.ts';
import { expectWarnings } from '../../support/warnings.ts';

/** These have names and counts, which read-only tokens may see too. */
const lists = ['queues', 'locks', 'schedules', 'recipes'];

/** The path and the body of a request that touches `key`. */
type Sample = (key: string) => readonly [path: string, body?: unknown];

/**
 * For every route that is open to `key-holders`, each way in which it reads or writes a key. A
 * request need not succeed, but must be valid enough to reach the check.
 */
const samples: Readonly<Record<string, { read?: Sample[]; write?: Sample[] }>> = {
  'GET /v1/kv/{key}': { read: [(key) => [`/v1/kv/${key}`], (key) => [`/v1/kv/?key=${key}`]] },
  'PUT /v1/kv/{key}': { write: [(key) => [`/v1/kv/${key}`, 1], (key) => [`/v1/kv/?key=${key}`]] },
  'DELETE /v1/kv/{key}': { write: [(key) => [`/v1/kv/${key}`]] },
  'GET /v1/kv': {
    read: [(key) => [`/v1/kv?prefix=${key}`], (key) => [`/v1/kv?from=${key}&before=${key}z`]],
  },
  'POST /v1/kv': {
    read: [(key) => ['/v1/kv', [{ op: 'get', key }]]],
    write: [
      (key) => ['/v1/kv', [{ op: 'put', key, value: '' }]],
      (key) => ['/v1/kv', [{ op: 'delete', key }]],
      (key) => {
        const writes = ['own/first', key].map((each) => ({ op: 'delete', key: each }));
        return ['/v1/kv', [{ op: 'group', rangeVersion: 0, idempotencyKey: 'g', writes }]];
      },
    ],
  },
  'POST /v1/batch': { read: [(key) => ['/v1/batch', [{ op: 'get', key }]]] },
  'POST /v1/recipes': {
    read: [(name) => ['/v1/recipes', { op: 'recipe', call: { kind: 'lock.holder', name } }]],
    write: [
      (name) => ['/v1/recipes', { op: 'recipe', call: { kind: 'lease.release', name, token: 1 } }],
      (name) => ['/v1/kv', [{ op: 'recipe', call: { kind: 'lease.renew', name, token: 1 } }]],
    ],
  },
  'DELETE /v1/kv': {
    write: [(key) => [`/v1/kv?prefix=${key}`], (key) => [`/v1/kv?from=own/&before=${key}`]],
  },
  'POST /v1/transaction': {
    read: [
      (key) => ['/v1/transaction', { conditions: [{ key, exists: true }] }],
      (key) => ['/v1/transaction', { failure: [{ op: 'get', key }] }],
    ],
    write: [
      (key) => ['/v1/transaction', { success: [{ op: 'put', key, value: '' }] }],
      (key) => ['/v1/transaction', { failure: [{ op: 'delete', key }] }],
    ],
  },
  'GET /v1/export': { read: [(key) => [`/v1/export?prefix=${key}`]] },
  'POST /v1/import': { write: [(key) => ['/v1/import', { key, value: '' }]] },
  ...Object.fromEntries(
    Object.keys(recipeRoutes).map((route) => {
      const [method, path = ''] = route.split(' ');
      const sample: Sample = (name) => [path.replace('{name}', name)];
      return [route, { [method === 'GET' ? 'read' : 'write']: [sample] }];
    }),
  ),
  ...Object.fromEntries(
    lists.map((list) => [
      `GET /v1/${list}`,
      { read: [(key: string) => [`/v1/${list}?prefix=${key}`] as const] },
    ]),
  ),
  'GET /v1/watch': { read: [(key) => [`/v1/watch?prefix=${key}`]] },
  'POST /v1/watch': { read: [(key) => [`/v1/watch?prefix=${key}`]] },
  // These name no keys: the id of a lease is its secret.
  'POST /v1/leases': {},
  'POST /v1/leases/{id}/renew': {},
  'GET /v1/leases/{id}': {},
  'DELETE /v1/leases/{id}': {},
};

/** The routes without keys and values that other tokens than full ones may use. */
const forEveryToken = ['GET /v1/status', 'GET /v1/access'];
const forMonitors = [
  ...['balance', 'cluster', 'explain', 'members', 'partitions', 'upgrade', ...lists].map(
    (name) => `GET /v1/${name}`,
  ),
  'GET /v1/backup/times',
  'GET /metrics',
];
const forEverybody = ['GET /healthz', 'GET /readyz', 'GET /', 'GET /dashboard/{file}'];

const [full, monitor] = ['the-token-that-acts', 'the-token-that-looks'];
const [own, successor, other] = ['the-token-of-own', 'the-next-token-of-own', 'the-token-of-other'];
const reader = 'the-token-that-reads';
const lines = [
  full,
  `${monitor} read-only`,
  `${own} write=own/ read=shared/`,
  `${successor} write=own/`,
  `${other} write=other/`,
  `${reader} read=shared/`,
].join('\n');

let directory: string;
let server: Server;

before(async (t) => {
  expectWarnings(t as TestContext, 'http-callers-refused');
  directory = mkdtempSync(join(tmpdir(), 'kommander-prefixes-'));
  const file = join(directory, 'tokens');
  writeFileSync(file, lines);
  server = await readyServer({ partitions: 1, httpTokenFile: file });
});

after(async () => {
  await server.close();
  rmSync(directory, { recursive: true, force: true });
});

function send(token: string, line: string, body?: unknown, headers = {}): Promise<Response> {
  const [method = '', path] = line.split(' ');
  return fetch(`http://${server.http}${path}`, {
    method,
    headers: { authorization: `Bearer ${token}`, ...headers },
    body: body === undefined ? null : JSON.stringify(body),
  });
}

/** The reason of a denial, of the request or of an operation in it. */
async function denialOf(token: string, line: string, body?: unknown): Promise<string | undefined> {
  const response = await send(token, line, body);
  if (response.headers.get('content-type') === 'text/event-stream') {
    await response.body?.cancel();
    return undefined;
  }
  return /PERMISSION_DENIED.*"reason":"([\w-]+)"/s.exec(await response.text())?.[1];
}

test('a route is closed to limited tokens unless this file says that it is open (slow)', async () => {
  for (const route of [operatorRoutes, ...serverGroups].flatMap(({ routes }) =>
    Object.keys(routes),
  )) {
    if (forEverybody.includes(route)) continue;
    const line = route.replace(/\{\w+\}/, '1');
    const isOpen = forEveryToken.includes(route);
    const expected = isOpen || forMonitors.includes(route) ? undefined : 'read-only';
    assert.equal(await denialOf(monitor, line), expected, route);
    if (route in samples) continue;
    const advice = `${route}: a route that is open to key-holders needs samples in this file`;
    assert.equal(await denialOf(own, line), isOpen ? undefined : 'keys-only', advice);
  }
});

test('every route with keys checks them before it writes (slow)', async () => {
  // The logs also grow by the checkpoint that follows a switch of the version.
  const writeCount = () =>
    server.node.metrics().find(({ name }) => name === 'kommander.writes')?.points[0]?.value;
  for (const [route, { read = [], write = [] }] of Object.entries(samples)) {
    assert.ok(
      read.length + write.length > 0 || route.includes(' /v1/leases'),
      `${route} has no sample`,
    );
    for (const sample of [...read, ...write]) {
      const denial = (key: string): Promise<string | undefined> => {
        const [path, body] = sample(key);
        return denialOf(own, `${route.split(' ')[0]} ${path}`, body);
      };
      const what = `${route} ${JSON.stringify(sample('KEY'))}`;
      const earlier = writeCount();
      const foreign = ['other/k', 'own', 'Own/k', ...(write.includes(sample) ? ['shared/k'] : [])];
      for (const key of foreign) assert.equal(await denial(key), 'foreign-key', `${what} ${key}`);
      assert.equal(writeCount(), earlier, what);
      assert.equal(await denial('own/k'), undefined, what);
      if (read.includes(sample)) assert.equal(await denial('shared/k'), undefined, what);
    }
  }
  assert.ok(Number(writeCount()) > 0, 'the permitted writes are counted');
});

test('only a token that may write some keys grants, renews or revokes a lease', async () => {
  const lease = `/v1/leases/${'0'.repeat(32)}`;
  for (const line of ['POST /v1/leases?ttl-ms=1000', `POST ${lease}/renew`, `DELETE ${lease}`]) {
    assert.equal(await denialOf(reader, line), 'foreign-key');
    assert.equal(await denialOf(own, line), undefined);
  }
});

test('a refusal and /v1/access say what the token may do', async () => {
  assert.match(
    await (await send(own, 'GET /v1/kv')).text(),
    /may not read all keys: it may read only keys that begin with .*own\/.* or .*shared\//,
  );
  assert.deepEqual(await (await send(own, 'GET /v1/access')).json(), {
    access: 'prefixes',
    read: ['own/', 'shared/'],
    write: ['own/'],
  });
});

test('each prefix has its own idempotency keys, which outlast a change of the token', async () => {
  const headers = { 'idempotency-key': 'once', 'idempotency-sequence': '7' };
  async function put(token: string, key: string): Promise<unknown> {
    const response = await send(token, `PUT /v1/kv/${key}`, 1, headers);
    assert.equal(response.status, 200, await response.text());
    return response.headers.has('idempotent-replayed');
  }
  assert.deepEqual(
    [await put(full, 'k'), await put(other, 'other/k'), await put(own, 'own/k')],
    [false, false, false],
  );
  assert.equal(await put(successor, 'own/k'), true);
  const operation = { op: 'put', key: 'own/k', value: '1', idempotencyKey: 'once', sequence: 7 };
  assert.match(await (await send(own, 'POST /v1/kv', [operation])).text(), /"repeated":true/);
});

test('of the writes that a client sends together, only those to foreign keys fail', async () => {
  const client = createClient({ urls: [`http://${server.http}`], token: own });
  const keys = ['own/1', 'own/2', 'other/3', 'own/4'];
  // The first round teaches the client the ranges, which it needs for groups.
  for (const _ of [1, 2]) {
    const outcomes = await Promise.allSettled(keys.map((key) => client.put(key, '')));
    const failed = keys.filter((_key, at) => outcomes[at]?.status === 'rejected');
    assert.deepEqual(failed, ['other/3']);
  }
});

test('a watch gets no event after its prefix is taken from its token, and loses none', async () => {
  const response = await send(own, 'GET /v1/watch?prefix=shared/');
  const pieces = (response.body ?? assert.fail()).pipeThrough(new TextDecoderStream()).values();
  let text = '';
  while (!text.includes('event: ready')) text += (await pieces.next()).value;
  writeFileSync(join(directory, 'tokens'), lines.replace(' read=shared/', ''));
  await until('the file is read again', async () => !!(await denialOf(own, 'GET /v1/kv/shared/k')));
  await (await send(full, 'PUT /v1/kv/shared/secret', 1)).text();
  for await (const piece of pieces) text += piece;
  assert.match(text, /PERMISSION_DENIED/);
  assert.doesNotMatch(text, /secret/);
  const from = [...text.matchAll(/^id: (.+)$/gm)].at(-1)?.[1];
  const resumed = await send(full, 'GET /v1/watch?prefix=shared/', undefined, {
    'last-event-id': from,
  });
  for await (const piece of resumed.body ?? []) if (Buffer.from(piece).includes('secret')) break;
});

test('tokens that only read different prefixes share no ids', () => {
  const [first, second] = ['a/', 'b/'].map((prefix) =>
    limitedCaller({ read: [prefix], write: [] }, (text) => assert.fail(text)).scopedId(
      'id',
      `${prefix}k`,
    ),
  );
  assert.notEqual(first, second);
});

test('a range is permitted if it lies within one prefix', () => {
  const caller = limitedCaller({ read: ['a/', 'b/'], write: [] }, (text) => assert.fail(text));
  const within: Keys[] = [
    { from: 'a/', end: 'a/z' },
    { from: 'a/k', end: 'a0' },
    { prefix: 'b/x', from: '' },
  ];
  for (const keys of within) caller.check('read', keys);
  const beyond: Keys[] = [
    {},
    { from: 'a/' },
    { end: 'a/z' },
    { from: 'a', end: 'a/z' },
    { from: 'a/', end: 'a00' },
    { prefix: '', from: 'a/', end: 'b/z' },
  ];
  for (const keys of beyond) assert.throws(() => caller.check('read', keys), /may not read/);
  assert.throws(() => caller.check('write', { key: 'a/k' }), /it may write no keys/);
});

test('prefixes are percent-encoded, and a line that could be misread is refused', () => {
  const accessOf = (text: string): unknown => parseTokens(text, 'file').grants[0]?.access;
  assert.deepEqual(accessOf(`${own} write=%C3%A4%20b\tread=* # write=c`), {
    read: ['', 'ä b'],
    write: ['ä b'],
  });
  for (const limits of ['read=', 'read=a/*', 'read=a,b', 'read="a"', 'read=%', 'read=%ED%A0%80'])
    assert.throws(() => accessOf(`${own} ${limits}`), /line 1 has an invalid prefix/, limits);
  for (const limits of ['read=a read-only', 'read=a b', 'wirte=a'])
    assert.throws(() => accessOf(`${own} ${limits}`), /line 1 is not a token/, limits);
  assert.ok(accessOf(own + ' read=a'.repeat(prefixesMax)));
  assert.throws(() => accessOf(own + ' read=a'.repeat(prefixesMax + 1)), /more than 64 prefixes/);
  for (const twin of [own, `"${own}"`, `${own} read=b`])
    assert.throws(() => accessOf(`${own} read=a\n${twin}`), /listed twice/, twin);
  for (const stray of ['write=a-rather-long-prefix/', `${other},read=a`]) {
    assert.throws(() => accessOf(`${own} read=a\n${stray}`), /limits nothing/);
    // The releases take such a line for a token.
    assert.match(parseTokens(stray, 'file').warnings.join(), /limits nothing/);
  }
});
