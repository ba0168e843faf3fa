// What a caller may do once it is let in: pages of other sites nothing, and read-only tokens only
// look.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { hostname } from 'node:os';
import { json } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import type { ServerApiOptions } from '../../../src/server/api.ts';
import { openServer } from '../../../src/server/serve/serve.ts';
import { freePorts } from '../../support/ports.ts';
import { fakeService, openFakeApi } from '../fake-node.ts';
import { serveOptions } from '../support.ts';
import type { ErrorJson } from './support.ts';

const transfer = 'POST /v1/partitions/1/transfer';
const origin = 'https://other.example';

async function open(t: TestContext, options: Partial<ServerApiOptions> = {}) {
  const api = await openFakeApi({ listen: '127.0.0.1:0', ...options });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { endpoint: api.endpoint, calls: service.calls };
}

/**
 * The status, or the reason of a denial. Not by `fetch`, which sets some of these headers itself.
 */
async function ask(endpoint: string, line: string, headers: Record<string, string>) {
  const [method, path] = line.split(' ');
  const sent = request(`http://${endpoint}${path}`, { method, headers, agent: false });
  sent.end(method === 'POST' ? '{"to":"b"}' : undefined);
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  const { code, details } = (await json(response)) as ErrorJson;
  return code === 'PERMISSION_DENIED' ? details.reason : response.statusCode;
}

test('a page of another site changes nothing on a server without tokens', async (t) => {
  const { endpoint, calls } = await open(t);
  for (const headers of [
    { origin },
    { origin: 'null' },
    { origin: 'http://127.0.0.1:1' },
    { 'sec-fetch-site': 'cross-site' },
    { 'sec-fetch-site': 'same-site', origin: `https://${endpoint}` },
  ])
    assert.equal(await ask(endpoint, transfer, headers), 'foreign-page', JSON.stringify(headers));
  assert.deepEqual(calls, []);
  const behindProxy = { origin, 'sec-fetch-site': 'same-origin' };
  for (const headers of [{}, { origin: `http://${endpoint}` }, behindProxy])
    assert.equal(await ask(endpoint, transfer, headers), 200);
});

test('a named origin writes keys, but does not operate the cluster', async (t) => {
  const { endpoint } = await open(t, { origins: [origin] });
  const headers = { origin, 'sec-fetch-site': 'cross-site' };
  assert.equal(await ask(endpoint, 'PUT /v1/kv/k', headers), 200);
  assert.equal(await ask(endpoint, 'PUT /v1/kv/k', { ...headers, host: 'api.example' }), 'proxied');
  assert.equal(await ask(endpoint, transfer, headers), 'foreign-page');
});

test('an open loopback server is operated only by a name of this host', async (t) => {
  const { endpoint } = await open(t, { origins: ['https://proxy.example'] });
  const host = 'localhost.rebound.example:7101';
  const browser = { 'accept-language': 'en' };
  assert.equal(await ask(endpoint, transfer, { host, origin: `http://${host}` }), 'foreign-host');
  for (const headers of [browser, { 'sec-fetch-site': 'same-origin', 'sec-fetch-mode': 'cors' }])
    assert.equal(await ask(endpoint, 'GET /v1/kv', { host, ...headers }), 'foreign-host');
  for (const host of ['localhost:1', 'a.localhost', '[::1]:7101'])
    assert.equal(await ask(endpoint, transfer, { host, ...browser }), 200, host);
  for (const host of ['192.0.2.1', 'proxy.example'])
    assert.equal(await ask(endpoint, transfer, { host, ...browser }), 'proxied', host);
  const own = { host: endpoint.replace('127.0.0.1', hostname()), ...browser };
  assert.equal(await ask(endpoint, transfer, own), 200);
  assert.equal(await ask(endpoint, transfer, { ...own, origin }), 'foreign-page');
  for (const program of [{}, { 'accept-language': '*', 'sec-fetch-mode': 'cors' }])
    assert.equal(await ask(endpoint, transfer, { host, ...program }), 'proxied');
});

test("no page calls the node's own port", async (t) => {
  const a = `127.0.0.1:${(await freePorts(1))[0]}`;
  const server = await openServer(serveOptions('a', { a }), () => {});
  t.after(() => server.close());
  assert.equal(await ask(a, 'POST /v1/raft/leave', { origin }), 'foreign-page');
  assert.equal(await ask(a, 'GET /v1/raft/status', {}), 200);
});

test('a read-only token sees the cluster, but no data, and changes nothing', async (t) => {
  const token = 'the-token-that-acts\nthe-token-that-looks read-only';
  const { endpoint, calls } = await open(t, { tokens: { token } });
  const looks = { authorization: 'Bearer the-token-that-looks' };
  for (const line of [
    ...[
      transfer,
      'POST /v1/members',
      'POST /v1/backup',
      'POST /v1/verify',
      'POST /v1/partitions/1/rebuild',
      'POST /v1/kv',
      'PUT /v1/kv/k',
      'DELETE /v1/kv/k',
    ],
    ...['GET /v1/kv/k', 'GET /v1/kv', 'GET /v1/watch', 'GET /v1/partitions/1/log'],
  ])
    assert.equal(await ask(endpoint, line, looks), 'read-only', line);
  assert.deepEqual(calls, []);
  assert.equal(await ask(endpoint, 'GET /v1/status?limit=0', looks), 200);
  const acts = { authorization: 'Bearer the-token-that-acts', origin, host: 'any.example' };
  assert.equal(await ask(endpoint, transfer, acts), 200);
});
