// The bounds of the HTTP API on bodies, connections and time, and its start and close.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { test } from 'node:test';
import { openServerApi } from '../../../src/server/api.ts';
import { assertError, openFixture, rawClient, until } from './support.ts';

function put(url: string, body: string | Uint8Array<ArrayBuffer>): Promise<Response> {
  return fetch(url, { method: 'PUT', body });
}

test('a body above 1 MiB is 413 while it is being read, with and without a stated length', async (t) => {
  const { url, service } = await openFixture(t);
  const tooLarge = new Uint8Array(1_048_577);
  const stated = await assertError(await put(`${url}/v1/kv/k`, tooLarge), 413, 'BODY_TOO_LARGE');
  assert.equal(stated.details.bytesMax, 1_048_576);
  const stream = new ReadableStream({
    start(controller) {
      for (let piece = 0; piece < 17; piece++) controller.enqueue(new Uint8Array(65_536));
      controller.close();
    },
  });
  const init = { method: 'PUT', body: stream, duplex: 'half' } as RequestInit;
  await assertError(await fetch(`${url}/v1/kv/k`, init), 413, 'BODY_TOO_LARGE');
  assert.equal(service.calls.length, 0, 'it never reaches the node');
  assert.equal((await put(`${url}/v1/kv/k`, 'small')).status, 200);
});

test('a connection stays usable after a 413, and is cut when the unwanted body does not end', async (t) => {
  const { api } = await openFixture(t, { bodyBytesDiscardedMax: 4_194_304 });
  const client = await rawClient(t, api.endpoint);
  client.socket.write(
    'PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2000000\r\n\r\n',
  );
  await client.reads('HTTP/1.1 413 ');
  client.socket.write(Buffer.alloc(2_000_000));
  client.socket.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await client.reads('HTTP/1.1 200 ');

  client.socket.write(
    'PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9000000\r\n\r\n',
  );
  await client.reads('HTTP/1.1 413 ');
  client.socket.write(Buffer.alloc(9_000_000));
  await client.closed;
});

test('a client that asks first is told 413 before it sends a body that is too large', async (t) => {
  const { api } = await openFixture(t);
  const client = await rawClient(t, api.endpoint);
  const head = 'PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n';
  client.socket.write(`${head}content-length: 5\r\n\r\n`);
  await client.reads('HTTP/1.1 100 Continue');
  client.socket.write('hello');
  await client.reads('HTTP/1.1 200 OK');
  client.socket.write(`${head}content-length: 2000000\r\n\r\n`);
  const answer = await client.reads('HTTP/1.1 413 ');
  assert.ok(!answer.includes('100 Continue'));
  await client.closed;
});

test('a client that asks first may send as much as its route takes', async (t) => {
  const { api } = await openFixture(t);
  const head = (path: string, bytes: number): string =>
    `POST ${path} HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: ${bytes}\r\n\r\n`;
  for (const [path, body, status, bytesMax] of [
    ['/v1/import', '{"key":"k","value":"v"}', 200, 8_388_608],
    ['/v1/transaction', '{"unknown":1}', 400, 4_194_304],
  ] as const) {
    const client = await rawClient(t, api.endpoint);
    client.socket.write(head(path, 1_100_000));
    await client.reads('HTTP/1.1 100 Continue');
    client.socket.write(body.padEnd(1_100_000));
    await client.reads(`HTTP/1.1 ${status} `);
    client.socket.write(head(path, bytesMax + 1));
    const answer = await client.reads(`larger than ${bytesMax} bytes`);
    assert.ok(!answer.includes('100 Continue'));
    await client.closed;
  }
});

test('bytes that are no HTTP, too many headers and headers that never end get a JSON error', async (t) => {
  const { api } = await openFixture(t, { headersTimeoutMs: 200 });
  const cases: [string, string][] = [
    ['rubbish\r\n\r\n', 'HTTP/1.1 400 '],
    [`GET / HTTP/1.1\r\nx: ${'y'.repeat(20_000)}\r\n\r\n`, 'HTTP/1.1 431 '],
    ['GET /healthz HTTP/1.1\r\nhost: localhost\r\n', 'HTTP/1.1 408 '],
    ['GET /v1/kv/\xe9 HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n', 'HTTP/1.1 400 '],
  ];
  for (const [bytes, status] of cases) {
    const client = await rawClient(t, api.endpoint);
    client.socket.write(Buffer.from(bytes, 'latin1'));
    const answer = await client.reads(status);
    await client.closed;
    assert.match(answer, /"code":"INVALID_ARGUMENT"/);
  }
});

test('a connection on which no request was begun is closed without an answer', async (t) => {
  const { api } = await openFixture(t, { headersTimeoutMs: 100, requestTimeoutMs: 200 });
  const { socket, closed } = await rawClient(t, api.endpoint);
  await closed;
  assert.equal(socket.bytesRead, 0);
});

test('requests beyond the bound are 429 at once, while operators are still answered', async (t) => {
  const { url, service } = await openFixture(t, { requestsMax: 2 });
  const release = service.hold();
  const held = [put(`${url}/v1/kv/a`, '1'), put(`${url}/v1/kv/b`, '2')];
  await until(() => service.calls.length === 2);
  const refused = await put(`${url}/v1/kv/c`, '3');
  assert.equal(refused.headers.get('retry-after'), '1');
  await assertError(refused, 429, 'QUEUE_FULL');
  assert.equal((await fetch(`${url}/v1/status`)).status, 200);
  release();
  for (const response of await Promise.all(held)) assert.equal(response.status, 200);
  assert.equal((await put(`${url}/v1/kv/c`, '3')).status, 200);
});

test('bodies beyond what the server may hold are 429, and count no more once they are answered', async (t) => {
  const { url, service } = await openFixture(t, { bodyBytesHeldMax: 2_000 });
  const release = service.hold();
  const held = put(`${url}/v1/kv/a`, new Uint8Array(1_500));
  await until(() => service.calls.length === 1);
  await assertError(await put(`${url}/v1/kv/b`, new Uint8Array(1_500)), 429, 'QUEUE_FULL');
  release();
  assert.equal((await held).status, 200);
  for (let round = 0; round < 3; round++) {
    assert.equal((await put(`${url}/v1/kv/b`, new Uint8Array(1_500))).status, 200);
  }
});

test('a body that does not come in time is 408, and was no write', async (t) => {
  const { api, service } = await openFixture(t, { headersTimeoutMs: 100, requestTimeoutMs: 200 });
  const client = await rawClient(t, api.endpoint);
  client.socket.write('PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 10\r\n\r\nhalf');
  await client.reads('HTTP/1.1 408 ');
  await client.closed;
  assert.equal(service.calls.length, 0);
});

test('connections beyond the bound are closed, and idle ones make room', async (t) => {
  const { api } = await openFixture(t, { connectionsMax: 2, keepAliveTimeoutMs: 50 });
  const kept = await rawClient(t, api.endpoint);
  const idle = await rawClient(t, api.endpoint);
  const beyond = await rawClient(t, api.endpoint);
  await beyond.closed;
  for (const client of [kept, idle]) {
    client.socket.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n');
    await client.reads('HTTP/1.1 200 ');
  }
  await idle.closed;
  const next = await rawClient(t, api.endpoint);
  next.socket.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await next.reads('HTTP/1.1 200 ');
});

test('bytes that are no HTTP behind a write are not taken for its answer', async (t) => {
  const { api, service } = await openFixture(t);
  service.hold();
  const client = await rawClient(t, api.endpoint);
  let received = '';
  client.socket.on('data', (text: string) => {
    received += text;
  });
  // The stated length counts characters, and the body has more bytes.
  client.socket.write('PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\nöö');
  await until(() => service.calls.length === 1);
  client.socket.write('\r\n\r\n');
  await client.closed;
  assert.equal(received, '', 'it would say that nothing was written');
});

test('a client that takes no answer, or never hangs up, does not hold its connection for ever (slow)', async (t) => {
  const limits = { connectionsMax: 1, keepAliveTimeoutMs: 50, stalledAnswerMs: 100 };
  const { api, url } = await openFixture(t, limits);
  const isFree = async (): Promise<boolean> => {
    const headers = { connection: 'close' };
    return await fetch(`${url}/v1/kv/k`, {
      method: 'PUT',
      headers,
      body: new Uint8Array(1_000_000),
    })
      .then((response) => response.ok)
      .catch(() => false);
  };
  await until(isFree);
  const [host = '', port = ''] = api.endpoint.split(':');
  const bytes = ['GET /v1/kv/k HTTP/1.1\r\nhost: localhost\r\n\r\n'.repeat(20), 'rubbish\r\n\r\n'];
  for (const [at, text] of bytes.entries()) {
    const socket = connect({ host, port: Number(port), allowHalfOpen: true });
    socket.on('error', () => {});
    t.after(() => socket.destroy());
    socket.write(text);
    await once(socket, 'readable');
    if (at === 1) socket.resume();
    await until(isFree);
  }
});

test('a client that goes away aborts what it asked for', async (t) => {
  const { url, service } = await openFixture(t);
  service.hold();
  const leaving = new AbortController();
  const gone = fetch(`${url}/v1/kv/k`, { method: 'PUT', body: 'v', signal: leaving.signal });
  await until(() => service.calls.length === 1);
  leaving.abort();
  await assert.rejects(gone, { name: 'AbortError' });
  await until(() => service.calls[0]?.signal?.aborted === true);
});

test('a client that goes away in the middle of its body leaves nothing behind', async (t) => {
  const { api, url, service } = await openFixture(t, { bodyBytesHeldMax: 2_000 });
  for (let round = 0; round < 3; round++) {
    const client = await rawClient(t, api.endpoint);
    client.socket.write('PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1800\r\n\r\n');
    client.socket.write(Buffer.alloc(1_500));
    await fetch(`${url}/healthz`);
    client.socket.destroy();
    await client.closed;
  }
  await until(async () => (await put(`${url}/v1/kv/k`, new Uint8Array(1_900))).status === 200);
  assert.equal(service.calls.length, 1, 'an incomplete body is no write');
});

test('before the node is restored everything but healthz is refused', async (t) => {
  const api = await openServerApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const url = `http://${api.endpoint}`;
  assert.equal((await fetch(`${url}/healthz`)).status, 200);
  for (const path of ['/readyz', '/v1/status', '/v1/kv/k']) {
    await assertError(await fetch(url + path), 503, 'SERVER_STARTING');
  }
});

test('closing answers what is under way, refuses what comes on open connections, accepts no new ones', async (t) => {
  const { url, api, service } = await openFixture(t);
  const idle = await rawClient(t, api.endpoint);
  const release = service.hold();
  const held = put(`${url}/v1/kv/k`, 'v');
  await until(() => service.calls.length === 1);
  idle.socket.write('PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n1');
  await fetch(`${url}/healthz`);
  const drained = api.drain(60_000);
  idle.socket.write('23');
  release();
  assert.equal((await held).status, 200);
  await idle.reads('HTTP/1.1 200 ');
  await drained;
  await assert.rejects(fetch(`${url}/healthz`), TypeError);
});

test('a request that comes while the server closes is 503, and nothing was written', async (t) => {
  const { url, api, service } = await openFixture(t);
  const release = service.hold();
  const held = put(`${url}/v1/kv/k`, 'v');
  await until(() => service.calls.length === 1);
  const busy = await rawClient(t, api.endpoint);
  busy.socket.write('GET /healthz HTTP/1.1\r\n');
  await fetch(`${url}/healthz`);
  const drained = api.drain(60_000);
  busy.socket.write('host: localhost\r\n\r\n');
  const answer = await busy.reads('HTTP/1.1 503 ');
  await busy.closed;
  assert.match(answer, /"code":"SERVER_CLOSING".*"mayHaveCommitted":false/);
  release();
  assert.equal((await held).status, 200);
  await drained;
});

test('an address that is taken is a typed error that names it', async (t) => {
  const { api } = await openFixture(t);
  await assert.rejects(openServerApi({ listen: api.endpoint }), {
    code: 'TRANSPORT_FAILED',
    message: new RegExp(api.endpoint),
  });
});
