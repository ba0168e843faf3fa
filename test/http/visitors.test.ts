// What a port without credentials gives to callers who may be on other hosts: those of a proxy, and
// those of the application's own server.

import assert from 'node:assert/strict';
import { createServer, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { openNode } from '../../src/index.ts';
import type { HttpOptions } from '../../src/node/shared/api/http.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { shop } from './services/shop.ts';
import { fullToken, openPorts } from './services/support.ts';
import { listening, openStore, rawSocket } from './sockets/support.ts';

const forwarded = { 'x-forwarded-for': '203.0.113.9' };
const signs = [forwarded, { 'x-real-ip': '203.0.113.9' }, { host: 'shop.example.org' }];

/** The status of the answer and its body. Unlike `fetch`, this can send any `host`. */
function ask(url: string, line: string, headers = {}, body = ''): Promise<string> {
  const [method, path] = line.split(' ');
  const all = { 'content-type': 'application/json', ...headers };
  return new Promise((resolve, reject) => {
    request(url + path, { method, headers: all, agent: false }, (answer) =>
      resolve(text(answer).then((content) => `${answer.statusCode} ${content}`)),
    )
      .on('error', reject)
      .end(body);
  });
}

async function open(t: TestContext, http: HttpOptions = {}) {
  const machines = { shop, recipes: recipeMachine };
  const ports = await openPorts({ machines, http: { listen: '127.0.0.1:0', ...http } });
  t.after(() => ports.close());
  const site = createServer((...exchange) => void ports.nodes[0]?.http?.handler(...exchange));
  return { url: ports.urls[0] ?? '', site: await listening(t, site) };
}

const offer = ['POST /v1/services/shop/offer', '{"show":"hamlet","seats":2}'] as const;

test('a mounted handler answers only with tokens or insecure, even beside a port on loopback', async (t) => {
  const { site } = await open(t);
  for (const line of ['GET /v1/status', 'POST /v1/backup', offer[0]])
    assert.match(await ask(site, line), /^403 .*http\.handler.*give http\.tokens/);
  await assert.rejects(rawSocket(t, site), /403/);

  assert.match(await ask((await open(t, { insecure: true })).site, 'GET /v1/status'), /^200/);
  const guarded = await open(t, { tokens: [fullToken] });
  const headers = { authorization: `Bearer ${fullToken}`, ...forwarded };
  assert.match(await ask(guarded.site, 'GET /v1/status', headers), /^200/);
});

test('the callers of a proxy get the public calls of services, and nothing else', async (t) => {
  const { url } = await open(t);
  const refusal = /^403 .*through a proxy.*give http\.tokens.*http\.insecure.*"reason":"proxied"/;
  const others = `GET /v1/status, GET /metrics, GET /v1/cluster, POST /v1/backup, POST /v1/sql,
    POST /v1/call, POST /v1/state, GET /v1/partitions/1/log, GET /v1/queues, GET /v1/locks`;
  for (const headers of signs) {
    assert.match(await ask(url, offer[0], headers, offer[1]), /^200/);
    assert.match(await ask(url, 'GET /healthz', headers), /^200/);
    assert.match(await ask(url, 'POST /v1/services/shop/reset', headers, '"hamlet"'), /^404/);
    for (const line of others.split(/,\s+/)) assert.match(await ask(url, line, headers), refusal);
  }
  assert.match(await ask(url, 'GET /v1/status'), /^200/);
  assert.match(
    await ask((await open(t, { insecure: true })).url, 'GET /v1/status', forwarded),
    /^200/,
  );
});

test('a retry is recognized whether or not it comes through the proxy', async (t) => {
  const { url } = await open(t);
  const once = { 'idempotency-key': 'offer-1' };
  assert.match(await ask(url, offer[0], once, offer[1]), /^200 2\b/);
  assert.match(await ask(url, offer[0], { ...once, ...forwarded }, offer[1]), /^200 2\b/);
});

test('the requests on a socket have come through the proxy that its upgrade has', async (t) => {
  const { url } = await open(t, { webSocket: 'calls' });
  for (const headers of signs) {
    const socket = await rawSocket(t, url, { headers });
    assert.equal(
      await socket.ask(offer[0], { 'content-type': 'application/json' }, offer[1]),
      '200',
    );
    assert.equal(await socket.ask('GET /v1/status'), '403 PERMISSION_DENIED');
    assert.equal(await socket.ask('GET /v1/locks'), '403 PERMISSION_DENIED');
  }
  assert.equal(await (await rawSocket(t, url)).ask('GET /v1/status'), '200');
});

test('no key of the server is public, alone or in a batch', async (t) => {
  const { url } = await openStore(t);
  assert.match(await ask(url, 'PUT /v1/kv/pin', {}, '1234'), /^20/);
  for (const line of ['GET /v1/kv/pin', 'DELETE /v1/kv/pin', 'GET /v1/kv', 'GET /v1/export'])
    assert.match(await ask(url, line, forwarded), /^403 .*--http-token-file.*--insecure/);
  const batch = await ask(url, 'POST /v1/batch', forwarded, '[{"op":"get","key":"pin"}]');
  assert.match(batch, /"reason":"proxied"/);
});

test('the port between nodes takes no call through a proxy, unless it is told to', async (t) => {
  for (const [options, expected] of [
    [{}, /^403 .*through a proxy.*secret/],
    [{ security: { mode: 'insecure' } }, /^200/],
    [{ authenticate: () => true }, /^200/],
  ] as const) {
    const address = { nodeId: 'a', members: ['a'], listen: '127.0.0.1:0' };
    const node = await openNode({
      ...address,
      wal: memoryWal(),
      transport: socketTransport(options),
    });
    t.after(() => node.close());
    const url = `http://${node.status().endpoint}`;
    for (const headers of signs) {
      assert.match(await ask(url, 'GET /v1/raft/members', headers), expected);
      assert.match(await ask(url, 'POST /kommander.v1.Node/Members', headers, '{}'), expected);
    }
    assert.match(await ask(url, 'GET /v1/raft/members'), /^200/);
    assert.match(await ask(url, 'POST /kommander.v1.Node/Members', {}, '{}'), /^200/);
  }
});
