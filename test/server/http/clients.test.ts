// What the HTTP API offers to clients that retry, follow leaders, share a server or run in
// browsers.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { test } from 'node:test';
import { hashOfKey } from '../../../src/cluster/hash-ranges.ts';
import { readServeOptions } from '../../../src/server/options/serve.ts';
import { runCommand } from '../../support/command-line.ts';
import { singleServer } from '../../support/real-nodes.ts';
import { until } from '../../support/until.ts';
import { expectWarnings } from '../../support/warnings.ts';
import { fakeService, openFakeApi } from '../fake-node.ts';
import { assertError, openFixture, type RawClient, rawClient } from './support.ts';

function put(url: string, key?: string, sequence?: string): Promise<Response> {
  const headers = new Headers();
  if (key !== undefined) headers.set('idempotency-key', key);
  if (sequence !== undefined) headers.set('idempotency-sequence', sequence);
  return fetch(url, { method: 'PUT', headers, body: 'v' });
}

test('a write with an Idempotency-Key gets its first answer again, within the limits of the server (slow)', async (t) => {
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
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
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
    `--url=${api.endpoint}`,
    '--consistency=bounded',
    '--max-staleness-ms=9',
  ]);
  assert.equal(asked(), 'bounded&max-staleness-ms=9');
});

test('answers for a key name the node, the leader and the present range of its partition (slow)', async (t) => {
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

test('only the named origins get answers, only for keys, and only a preflight needs no token (slow)', async (t) => {
  expectWarnings(t, 'http-callers-refused');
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

test('at the bound of connections, the longest idle one makes room, and none that is in use', async (t) => {
  const { api, service } = await openFixture(t, { connectionsMax: 3 });
  const release = service.hold();
  const healthy = async (): Promise<RawClient> => {
    const client = await rawClient(t, api.endpoint);
    client.socket.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n');
    await client.reads('HTTP/1.1 200 ');
    return client;
  };
  const busy = await healthy();
  busy.socket.write('DELETE /v1/kv/k HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await until(() => service.calls.length === 1);
  const [older, newer] = [await healthy(), await healthy()];
  await healthy();
  await older.closed;
  release();
  await busy.reads('HTTP/1.1 404 ');
  assert.equal(newer.socket.destroyed, false);
});

test('a refusal reaches a client that goes on sending, also if the connection is to be closed', async (t) => {
  const { api } = await openFixture(t);
  const [host = '', port = ''] = api.endpoint.split(':');
  for (const [head, status, bytes] of [
    ['PUT /v1/kv/k HTTP/1.1\r\nconnection: close', '413', 2_000_000],
    ['PUT /v1/kv/k HTTP/1.1\r\nexpect: 100-continue', '413', 2_000_000],
    ['PUT /v1/none HTTP/1.0', '404', 500_000],
    [`PUT /v1/kv/k HTTP/1.1\r\ncookie: ${'x'.repeat(20_000)}`, '431', 500_000],
  ] as const) {
    const socket = connect({ host, port: Number(port), allowHalfOpen: true });
    t.after(() => socket.destroy());
    const closed = once(socket, 'close');
    socket.write(`${head}\r\nhost: localhost\r\ncontent-length: ${bytes}\r\n\r\n`);
    assert.equal(String(await once(socket, 'data')).slice(9, 12), status);
    for (let piece = 0; piece < 4; piece++) {
      await new Promise((resolve) => socket.write(Buffer.alloc(bytes / 4), resolve));
      await fetch(`http://${api.endpoint}/healthz`);
    }
    socket.end();
    assert.deepEqual(await closed, [false]);
  }
});

test('a client that leaves before its stream begins is no error, and the stream is ended', async (t) => {
  const { url, service, events } = await openFixture(t);
  const leave = new AbortController();
  const { promise: ended, resolve: end } = Promise.withResolvers<void>();
  t.mock.method(service.watches, 'open', async ({ signal }: { signal: AbortSignal }) => {
    leave.abort();
    await once(signal, 'abort');
    const pieces = {
      next: () => new Promise(() => {}),
      return: async () => ({ done: true, value: end() }),
    };
    return { [Symbol.asyncIterator]: () => pieces };
  });
  await assert.rejects(fetch(`${url}/v1/watch`, { signal: leave.signal }));
  await ended;
  await fetch(`${url}/healthz`);
  assert.deepEqual(events, []);
});

test('an EventSource gets an error that may pass as an event, and keeps its place', async (t) => {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const url = `http://${api.endpoint}/v1/watch`;
  const headers = { accept: 'text/event-stream', 'last-event-id': 'place' };
  const response = await fetch(url, { headers });
  assert.deepEqual([response.status, response.headers.get('content-type')], [200, headers.accept]);
  const event = /^retry: 1000\nevent: failure\ndata: \{"code":"SERVER_STARTING".*\nid: place\n\n$/;
  assert.match(await response.text(), event);
  await assertError(await fetch(url), 503, 'SERVER_STARTING');
  api.attach(fakeService());
  await assertError(await fetch(url, { headers }), 400, 'INVALID_ARGUMENT');
});

test('batches leave the last eighth of the requests to others', async (t) => {
  const { url, service } = await openFixture(t, { requestsMax: 16 });
  const release = service.hold();
  const body = JSON.stringify(Array(16).fill({ op: 'put', key: 'k', value: '' }));
  const batch = await fetch(`${url}/v1/kv`, { method: 'POST', body });
  service.hold()();
  assert.equal((await put(`${url}/v1/kv/other`)).status, 200);
  release();
  assert.equal((await batch.text()).match(/QUEUE_FULL/g)?.length, 3);
});
