// What the HTTP API offers to clients that retry, follow leaders or run in browsers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hashOfKey } from '../src/cluster/hash-ranges.ts';
import { openHttpApi } from '../src/server/http-api.ts';
import { readServeOptions } from '../src/server/serve-options.ts';
import { fakeService } from './server-fake-node.ts';
import { assertError } from './server-http-support.ts';
import { singleServer } from './server-in-process.ts';
import { runCommand } from './support/command-line.ts';

function put(url: string, key?: string, sequence?: string): Promise<Response> {
  const headers = new Headers();
  if (key !== undefined) headers.set('idempotency-key', key);
  if (sequence !== undefined) headers.set('idempotency-sequence', sequence);
  return fetch(url, { method: 'PUT', headers, body: 'v' });
}

test('a write with an Idempotency-Key gets its first answer again, within the limits of the server', async (t) => {
  const url = `${await singleServer(t, { sessionMs: 100_000, sessionsMax: 2 })}/v1/kv/k`;
  for (const [status, bare, quoted] of [
    [200, 'one', '"one"'],
    [412, 'a\\b', '"a\\\\b"'],
  ] as const) {
    const first = await put(`${url}?if-index=0`, bare, '1');
    const again = await put(`${url}?if-index=0&idempotency-age-ms=50000`, quoted, '1');
    assert.deepEqual([first.status, first.headers.get('idempotent-replayed')], [status, null]);
    assert.deepEqual([again.status, again.headers.get('idempotent-replayed')], [status, 'true']);
    assert.equal(await again.text(), await first.text());
  }
  await assertError(await put(url, 'one', '1'), 422, 'IDEMPOTENCY_KEY_REUSED');
  assert.equal((await put(url, 'one', '5')).status, 200);
  await assertError(await put(url, 'one', '4'), 409, 'SESSION_EXPIRED');
  await assertError(
    await put(`${url}?idempotency-age-ms=50001`, 'one', '5'),
    409,
    'SESSION_EXPIRED',
  );
  await assertError(await put(url, 'x'.repeat(255)), 429, 'TOO_MANY_SESSIONS');

  const badKeys = ['', '""', '"open', 'a, b', '"a", "b"', '"\\n"', 'é', 'x'.repeat(256)];
  const requests = [
    put(url, undefined, '1'),
    put(`${url}?idempotency-age-ms=0`),
    put(url, 'one', '-1'),
  ];
  for (const response of await Promise.all([...requests, ...badKeys.map((key) => put(url, key))])) {
    const { details } = await assertError(response, 400, 'INVALID_ARGUMENT');
    assert.match(String(details.argument), /^idempotency-(?:key|sequence)$/);
  }
});

test('reads and listings pass every consistency on, and a bound only with `bounded`', async (t) => {
  const api = await openHttpApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  const query = t.mock.method(service.node, 'query');
  const asked = (): string => {
    const options = query.mock.calls.at(-1)?.arguments[2];
    return [options?.consistency, options?.maxStalenessMs ?? []].flat().join('&max-staleness-ms=');
  };
  for (const url of [`http://${api.endpoint}/v1/kv/k`, `http://${api.endpoint}/v1/kv`]) {
    for (const level of ['linearizable', 'lease', 'bounded&max-staleness-ms=70', 'local']) {
      await fetch(`${url}?consistency=${level}`);
      assert.equal(asked(), level);
    }
    for (const level of ['bounded', 'lease&max-staleness-ms=70', 'bounded&max-staleness-ms=1s']) {
      const { details } = await assertError(
        await fetch(`${url}?consistency=${level}`),
        400,
        'INVALID_ARGUMENT',
      );
      assert.equal(details.argument, 'max-staleness-ms');
    }
  }
  await runCommand([
    'get',
    'k',
    `--http=${api.endpoint}`,
    '--consistency=bounded',
    '--max-staleness-ms=9',
  ]);
  assert.equal(asked(), 'bounded&max-staleness-ms=9');
});

test('answers for a key name the node, the leader and the present range of its partition', async (t) => {
  const url = await singleServer(t, { partitions: 1 });
  const hintsOf = ({ headers }: Response): unknown =>
    ['node', 'leader', 'range'].map((name) => headers.get(`kommander-${name}`));
  for (const method of ['GET', 'PUT', 'GET', 'DELETE'])
    assert.deepEqual(hintsOf(await fetch(`${url}/v1/kv/k`, { method })), [
      'a',
      'a',
      `key 0 ${2 ** 32}`,
    ]);
  await fetch(`${url}/v1/partitions/1/split`, { method: 'POST', body: '{"at":"k"}' });
  assert.deepEqual(hintsOf(await put(`${url}/v1/kv/k`)), [
    'a',
    'a',
    `key ${hashOfKey('k')} ${2 ** 32}`,
  ]);
});

test('only the named origins get answers, only for keys, and only a preflight needs no token', async (t) => {
  const named = 'https://app.example';
  const url = await singleServer(t, { httpOrigins: [named], httpToken: 'the-token-of-the-test' });
  for (const [method, path, origin, body, ...expected] of [
    ['OPTIONS', '/v1/kv/k', named, null, 204, named],
    ['OPTIONS', '/v1/kv/k', named, 'body', 401, named],
    ['PUT', '/v1/kv/k', named, null, 401, named],
    ['OPTIONS', '/v1/members', named, null, 401, null],
    ['POST', '/v1/backup', named, null, 401, null],
    ['OPTIONS', '/v1/kv/k', `${named}.invalid`, null, 401, null],
    ['GET', '/v1/status', 'null', null, 401, null],
  ] as const) {
    const { status, headers } = await fetch(url + path, { method, headers: { origin }, body });
    assert.deepEqual(
      [status, headers.get('access-control-allow-origin')],
      expected,
      `${method} ${path}`,
    );
  }
  const originsIn = (httpOrigins: string): unknown => {
    const flags = { nodeId: 'a', members: 'a=127.0.0.1:1', wal: 'memory', httpOrigins };
    return readServeOptions({ flags, environment: {} }).httpOrigins;
  };
  assert.deepEqual(originsIn(`${named}, http://[::1]:5173`), [named, 'http://[::1]:5173']);
  for (const bad of [
    '*',
    'null',
    'https://*.example',
    `${named}/app`,
    'app.example',
    Array(101).fill(named).join(),
  ])
    assert.throws(() => originsIn(bad), { code: 'INVALID_OPTION', message: /--http-origins/ });
});
