// What a node does with the messages of a socket: the same checks and limits as over HTTP, and the
// bounds of the socket itself.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { writeCertificates } from '../../../src/cli/certificates/certificates.ts';
import { notStartedCloseCode, socketLimits } from '../../../src/client/protocol/socket.ts';
import { unansweredPingsMax, unsentBytesMax } from '../../../src/http/sockets/connection.ts';
import { lineBytesMax } from '../../../src/http/sockets/messages.ts';
import { rawClient } from '../../server/http/support.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';
import { endless, openRoute, openStore, type RawSocket, rawSocket } from './support.ts';

const token = 'a-token-with-full-access-0123456789';
const limited = 'a-token-for-one-prefix-0123456789';
const tokens = { token: `${token}\n${limited} write=own/` };
const bearer = (text: string) => ({ authorization: `Bearer ${text}` });
const { windowBytes } = socketLimits;

const bytesOf = (socket: RawSocket, id: number): number =>
  socket.of(id).reduce((sum, { body }) => sum + body.length, 0);

test('each request on a socket is checked by its own token', async (t) => {
  const socket = await rawSocket(t, (await openStore(t, { tokens })).url);
  assert.equal(await socket.ask('PUT /v1/kv/key', bearer(token), 'value'), '200');
  assert.equal(await socket.ask('GET /v1/kv/key'), '401 NOT_AUTHENTICATED');
  assert.equal(await socket.ask('GET /v1/kv/key', bearer('wrong')), '401 NOT_AUTHENTICATED');
  assert.equal(await socket.ask('GET /v1/kv/key', bearer(limited)), '403 PERMISSION_DENIED');
  assert.equal(await socket.ask('PUT /v1/kv/own%2Fkey', bearer(limited), 'value'), '200');
  const { line, body } = await socket.first(socket.begin('GET /v1/kv/key', bearer(token)));
  const { etag } = line[3] as { etag: string };
  assert.deepEqual([line[0], String(body), etag], ['answer', 'value', '"1"']);
});

test('a socket carries no route of operators, which a proxy may keep from its callers', async (t) => {
  const { url, service } = await openStore(t);
  const socket = await rawSocket(t, url);
  for (const request of ['GET /v1/backup', 'POST /v1/members', 'GET /metrics'])
    assert.equal(await socket.ask(request), 'unbegun');
  assert.equal(await socket.ask('GET /v1/status/../backup'), '404 ROUTE_NOT_FOUND');
  assert.deepEqual(service.calls, []);
});

test('a page of another origin gets no socket, with or without tokens, unless it is named', async (t) => {
  const origins = ['https://shop.example.com'];
  for (const options of [{ origins }, { origins, tokens }]) {
    const { url } = await openStore(t, options);
    for (const origin of ['https://other.example.com', 'null'])
      await assert.rejects(rawSocket(t, url, { origin }), /403/);
    for (const origin of ['https://shop.example.com', url]) {
      const socket = await rawSocket(t, url, { origin });
      assert.equal(await socket.ask('PUT /v1/kv/key', bearer(token), 'value'), '200');
    }
  }
});

test('a page whose name was pointed at this host gets no socket of a port without tokens', async (t) => {
  const page = { origin: 'http://rebound.example.com', headers: { host: 'rebound.example.com' } };
  await assert.rejects(rawSocket(t, (await openStore(t)).url, page), /403/);
  assert.equal((await rawSocket(t, (await openStore(t, { tokens })).url, page)).carried, 'calls');
});

test('a socket is opened at no other address, and with no token in its URL', async (t) => {
  const { url } = await openStore(t, { tokens });
  for (const path of [`/v1/socket?token=${token}`, '/v1/kv/key'])
    await assert.rejects(rawSocket(t, url, { path }), /400/);
});

test('a socket whose upgrade may have been let through for its credentials carries no call', async (t) => {
  const [open, guarded] = [await openStore(t), await openStore(t, { tokens })];
  const cookie = { headers: { cookie: 'session=1' } };
  for (const socket of [
    await rawSocket(t, open.url, cookie),
    await rawSocket(t, open.url, { headers: { 'x-forwarded-for': '192.0.2.1' } }),
    await rawSocket(t, guarded.url, { headers: bearer(token) }),
  ]) {
    assert.equal(socket.carried, 'streams');
    assert.equal(await socket.ask('GET /v1/kv/key'), 'unbegun');
  }
  assert.equal((await rawSocket(t, guarded.url, cookie)).carried, 'calls');
});

test('a token that a proxy adds to the upgrade holds for the requests that have none', async (t) => {
  const { url } = await openStore(t, { tokens, webSocket: 'calls' });
  const socket = await rawSocket(t, url, { headers: bearer(limited) });
  assert.equal(await socket.ask('PUT /v1/kv/own%2Fkey', {}, 'value'), '200');
  assert.equal(await socket.ask('PUT /v1/kv/key', {}, 'value'), '403 PERMISSION_DENIED');
  assert.equal(await socket.ask('PUT /v1/kv/key', bearer(token), 'value'), 'unbegun');
});

test('an upgrade that a proxy has made a plain request is told so, and counts as no refused caller', async (t) => {
  const { url, events } = await openStore(t, { tokens });
  const headers = { 'sec-websocket-protocol': 'kommander.1' };
  const response = await fetch(`${url}/v1/socket`, { headers });
  assert.equal(response.status, 400);
  assert.match(await response.text(), /pass the headers Upgrade and Connection on/);
  assert.deepEqual(events, []);
});

test('a request that offers another protocol is answered over HTTP', async (t) => {
  const client = await rawClient(t, (await openStore(t)).api.endpoint);
  client.socket.write(
    'GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n',
  );
  await client.reads('HTTP/1.1 200');
});

test('over mutual TLS, only a caller with a certificate gets a socket (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a'], hosts: ['127.0.0.1'] });
  const [certificateFile, keyFile, caFile] = ['a.pem', 'a.key', 'ca.pem'].map((name) =>
    path.join(directory, name),
  ) as [string, string, string];
  const files = { certificateFile, keyFile, caFile };
  const { url } = await openStore(t, { tls: { mode: 'mtls', files } });
  const ca = readFileSync(caFile);
  await assert.rejects(rawSocket(t, url, { ca }), /401/);
  const own = { ca, cert: readFileSync(certificateFile), key: readFileSync(keyFile) };
  assert.equal(await (await rawSocket(t, url, own)).ask('PUT /v1/kv/key', {}, 'value'), '200');
});

test('requests on a socket count towards the limits of the port', async (t) => {
  const { url, service } = await openStore(t, { limits: { requestsMax: 2, bodyBytesHeldMax: 10 } });
  const socket = await rawSocket(t, url);
  const release = service.hold();
  const first = socket.begin('PUT /v1/kv/a', {}, '123456');
  assert.equal(await socket.ask('PUT /v1/kv/b', {}, '123456'), '429 QUEUE_FULL');
  socket.begin('GET /v1/kv/a');
  await until(() => service.calls.length === 2);
  assert.equal(await socket.ask('GET /v1/kv/a'), '429 QUEUE_FULL');
  assert.equal((await fetch(`${url}/v1/kv/a`)).status, 429);
  release();
  await socket.first(first);
  assert.equal(await socket.ask('PUT /v1/kv/b', {}, '123456'), '200');
});

test('a socket has a bounded number of requests under way, each with a bounded head (slow)', async (t) => {
  const { url, service } = await openStore(t);
  const socket = await rawSocket(t, url);
  assert.equal(await socket.ask('GET /v1/kv/a', { long: 'x'.repeat(lineBytesMax) }), 'unbegun');
  const release = service.hold();
  for (let count = 0; count < socketLimits.requestsMax; count++) socket.begin('GET /v1/kv/a');
  assert.equal(await socket.ask('GET /v1/kv/a'), 'unbegun');
  assert.equal(service.calls.length, socketLimits.requestsMax);
  release();
});

test('a message that breaks the rules closes its socket, and ends the work for it', async (t) => {
  const { url, service, events } = await openStore(t);
  service.hold();
  const cases: [message: string, code: number][] = [
    ['no JSON', 1008],
    ['["request",1,"GET","/v1/kv/a",{}]', 1008],
    ['["request",2,"GET","/v1/kv/a",{"authorization":["a"]}]', 1008],
    ['["credit",1,-1]', 1008],
    ['x'.repeat(socketLimits.messageBytesMax + 1), 1009],
  ];
  for (const [at, [message, code]] of cases.entries()) {
    const socket = await rawSocket(t, url);
    socket.begin('GET /v1/kv/a');
    await until(() => service.calls.length === at + 1);
    socket.webSocket.send(message);
    assert.equal(await socket.closed, code);
    assert.equal(service.calls[at]?.signal?.aborted, true);
  }
  assert.deepEqual(events, []);
});

test('a message in very many frames closes its socket', async (t) => {
  const { webSocket, closed } = await rawSocket(t, (await openStore(t)).url);
  for (let count = 0; count < 1_100; count++) webSocket.send(' ', { fin: false });
  assert.equal(await closed, 1008);
});

test('a cancel ends the work for one request, and the loss of the socket that for all', async (t) => {
  const { url, service } = await openStore(t);
  const socket = await rawSocket(t, url);
  service.hold();
  const [first] = [socket.begin('GET /v1/kv/a'), socket.begin('GET /v1/kv/b')];
  await until(() => service.calls.length === 2);
  socket.tell(['cancel', first]);
  await until(() => service.calls[0]?.signal?.aborted === true);
  assert.equal(service.calls[1]?.signal?.aborted, false);
  socket.webSocket.terminate();
  await until(() => service.calls[1]?.signal?.aborted === true);
  assert.deepEqual(socket.of(first), []);
});

test('a stream sends no more than its credit, and holds back no call meanwhile', async (t) => {
  const { source, answer } = endless();
  const socket = await rawSocket(t, (await openRoute(t, answer)).url);
  const id = socket.begin('GET /v1/test');
  await until(() => bytesOf(socket, id) >= windowBytes);
  assert.equal(await socket.ask('GET /v1/status'), '200');
  assert.deepEqual([bytesOf(socket, id), source.pieceCount], [windowBytes, 4]);
  socket.tell(['credit', id, Number.MAX_SAFE_INTEGER]);
  await until(() => bytesOf(socket, id) >= 2 * windowBytes);
  assert.equal(await socket.ask('GET /v1/status'), '200');
  assert.equal(bytesOf(socket, id), 2 * windowBytes);
  socket.tell(['cancel', id]);
  await until(() => source.hasEnded);
});

test('a stream whose reader takes nothing is broken off, and its socket lives on', async (t) => {
  const { source, answer } = endless();
  const socket = await rawSocket(t, (await openRoute(t, answer, { stalledAnswerMs: 1 })).url);
  const id = socket.begin('GET /v1/test');
  await until(() => source.hasEnded && socket.of(id).at(-1)?.line[0] === 'abort');
  assert.equal(await socket.ask('GET /v1/status'), '200');
});

test('a stream that fails is not taken for whole, and its error is logged', async (t) => {
  async function* pieces(): AsyncGenerator<Uint8Array> {
    yield Buffer.from('begun');
    throw new Error('a bug');
  }
  const { url, events } = await openRoute(t, () => ({ status: 200, stream: pieces() }));
  const socket = await rawSocket(t, url);
  const id = socket.begin('GET /v1/test');
  await until(() => socket.of(id).length === 3);
  assert.deepEqual(
    socket.of(id).map(({ line }) => line[0]),
    ['head', 'piece', 'abort'],
  );
  assert.deepEqual(
    events.map(({ name }) => name),
    ['http-request-failed'],
  );
});

test('a client that asks and does not read is not listened to until it reads (slow)', async (t) => {
  const body = new Uint8Array(60_000);
  let answeredCount = 0;
  const { url } = await openRoute(t, () => {
    answeredCount += 1;
    return { status: 200, body };
  });
  const socket = await rawSocket(t, url);
  socket.webSocket.pause();
  // A node that reads its socket has done so by the time that it has answered another one.
  const other = await rawSocket(t, url);
  let id = 0;
  while (id - answeredCount < 100) {
    assert.ok(answeredCount * body.length < 100 * unsentBytesMax, 'beyond all buffers of TCP');
    for (let count = 0; count < 10; count++) id = socket.begin('GET /v1/test');
    await other.ask('GET /v1/status');
  }
  socket.webSocket.resume();
  await socket.first(id);
});

test('a socket is closed if it is never used, or has been idle for long (slow)', async (t) => {
  const unused = await openStore(t, { limits: { headersTimeoutMs: 2_000 } });
  const { closed } = await rawSocket(t, unused.url);
  const idle = await rawSocket(t, (await openStore(t, { limits: { keepAliveTimeoutMs: 1 } })).url);
  assert.equal(await idle.ask('GET /v1/status'), '200');
  assert.deepEqual([await closed, await idle.closed], [notStartedCloseCode, notStartedCloseCode]);
});

test('the time limits of a request do not end the socket that it has opened (slow)', async (t) => {
  const limits = { headersTimeoutMs: 2_000, requestTimeoutMs: 2_000, pingMs: 4_000 };
  const { url, service } = await openStore(t, { limits });
  const release = service.hold();
  const socket = await rawSocket(t, url);
  const id = socket.begin('PUT /v1/kv/a');
  await Promise.race([once(socket.webSocket, 'ping'), socket.closed]);
  release();
  assert.equal((await socket.first(id)).line[2], 200);
});

test('a socket gets pings and signs of life, and is dropped if it answers none (slow)', async (t) => {
  const { url, service } = await openStore(t, { limits: { pingMs: 1 } });
  service.hold();
  const living = await rawSocket(t, url);
  living.begin('GET /v1/kv/a');
  await until(() => service.calls.length === 1);
  const deaf = await rawSocket(t, url, { autoPong: false });
  deaf.begin('GET /v1/kv/a');
  assert.equal(await deaf.closed, 1006);
  await until(() => service.calls[1]?.signal?.aborted === true);
  for (let count = 0; count < unansweredPingsMax / 2; count++)
    assert.equal(`${(await once(living.webSocket, 'message'))[0]}`, '["alive"]\n');
  assert.equal(service.calls[0]?.signal?.aborted, false);
});

test('at the limit of connections, an idle socket makes room and a busy one does not', async (t) => {
  const { url, service } = await openStore(t, { limits: { connectionsMax: 2 } });
  const release = service.hold();
  const busy = await rawSocket(t, url);
  const id = busy.begin('PUT /v1/kv/a');
  await until(() => service.calls.length === 1);
  const idle = await rawSocket(t, url);
  assert.equal((await fetch(`${url}/v1/status`)).status, 200);
  await idle.closed;
  release();
  assert.equal((await busy.first(id)).line[2], 200);
});

test('a port that drains answers what it has begun, begins nothing more, and closes its sockets', async (t) => {
  const { url, api, service } = await openStore(t);
  const [busy, idle] = [await rawSocket(t, url), await rawSocket(t, url)];
  const release = service.hold();
  const id = busy.begin('PUT /v1/kv/a');
  await until(() => service.calls.length === 1);
  const drained = api.drain(60_000);
  assert.equal(await idle.closed, notStartedCloseCode);
  assert.equal(await busy.ask('PUT /v1/kv/b'), 'unbegun');
  release();
  await drained;
  assert.equal(await busy.closed, notStartedCloseCode);
  assert.deepEqual([busy.of(id)[0]?.line[2], service.calls.length], [200, 1]);
});
