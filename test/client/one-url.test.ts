// One URL may be many nodes: clients and commands leave a dead connection, and a node that cannot
// serve them, for a new connection to the same URL.
// Slow: it waits out silent connections in real time.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { KommanderError } from '../../src/base/errors.ts';
import { errorBody, httpStatusOf } from '../../src/base/http-errors.ts';
import { type ClientOptions, createClient } from '../../src/client/with-recipes.ts';
import { openBalancer } from '../support/balancer.ts';
import { runCommand } from '../support/command-line.ts';
import { realNodes, singleServer } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

const ownFetch: ClientOptions['fetch'] = (url, init) => fetch(url, init);
const ways = {
  'the default client': {},
  'a client with its own fetch': { fetch: ownFetch },
  'a client with its own fetch and batches': { fetch: ownFetch, batch: true },
};

/** Leaves many idle connections in the pool of `fetch`. */
async function fillPool(url: string): Promise<void> {
  await Promise.all(Array.from({ length: 20 }, async () => (await fetch(`${url}/healthz`)).text()));
}

/** Refuses all, and keeps its connections open, as a proxy may. */
async function refusingServer(t: TestContext, code: 'NO_LEADER' | 'OUTCOME_UNKNOWN') {
  const methods: unknown[] = [];
  const server = createServer((request, response) => {
    if (request.url === '/healthz') return void response.end('{}');
    methods.push(request.method);
    const error = new KommanderError(code, { code, details: { partitionId: 1 } });
    response.writeHead(httpStatusOf[code]).end(errorBody(error));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, methods };
}

for (const [way, options] of Object.entries(ways)) {
  test(`${way} keeps its lock when all its connections die`, async (t) => {
    const { url, silenceConnections } = await openBalancer(t, await singleServer(t));
    const client = createClient({ urls: [url], ...options });
    const lease = await client.lock('report').acquire();
    await until(() => lease.restMs() < 5_000);
    await fillPool(url);
    silenceConnections();
    await until(() => lease.restMs() < 3_900);
    await until(() => !lease.isHeld() || lease.restMs() > 3_900);
    assert.ok(lease.isHeld());
    await client.close();
  });

  test(`${way} leaves a node without a quorum, with calls and watches`, async (t) => {
    const nodes = await realNodes(['a', 'b'], t);
    const [cutOff, other] = await nodes.form((nodeId) => nodes.serve(nodeId));
    assert.ok(cutOff && other);
    await other.close();
    await until(async () => !(await fetch(`${cutOff.url}/readyz`)).ok, 100);
    const healthy = await singleServer(t);
    const open = async () => {
      const { url, routeTo } = await openBalancer(t, cutOff.url);
      await fillPool(url);
      routeTo(healthy);
      return createClient({ urls: [url], ...options });
    };
    const writer = await open();
    await Promise.all([writer.put('a', '1'), writer.put('b', '2')]);
    for await (const { type } of (await open()).watch({ list: true })) if (type === 'ready') break;
  });
}

test('a write is repeated on a new connection, however many are dead', async (t) => {
  const { url, silenceConnections } = await openBalancer(t, await singleServer(t));
  await fillPool(url);
  silenceConnections();
  await createClient({ urls: [url], attemptMs: 30_000 }).put('key', 'value', { ifIndex: 0 });
});

test('a call leaves a node that refuses it and keeps the connection', async (t) => {
  const { url, routeTo } = await openBalancer(t, (await refusingServer(t, 'NO_LEADER')).url);
  const healthy = await singleServer(t);
  await fillPool(url);
  routeTo(healthy);
  await createClient({ urls: [url] }).put('key', 'value');
});

test('a retry names the same origin to the global dispatcher', async (t) => {
  const healthy = await singleServer(t);
  const { url } = await openBalancer(t, (await refusingServer(t, 'NO_LEADER')).url, healthy);
  await fillPool(healthy);
  const dispatcher = Reflect.get(globalThis, Symbol.for('undici.globalDispatcher.1')) as {
    dispatch(request: { origin: string; path: string }): void;
  };
  const { mock } = t.mock.method(dispatcher, 'dispatch');
  await createClient({ urls: [url] }).get('key');
  const sent = mock.calls.map(({ arguments: [{ origin, path }] }) => [origin, path]);
  assert.deepEqual(sent.slice(0, 2), Array(2).fill([url, '/v1/kv/key']));
});

test('commands get past a node that refuses them or is silent', async (t) => {
  const healthy = await singleServer(t);
  for (const first of [(await refusingServer(t, 'NO_LEADER')).url, 'silent'])
    for (const words of [['put', 'key', 'value'], ['get', 'key'], ['status']]) {
      const { url } = await openBalancer(t, first, first, healthy);
      const { code, stderr } = await runCommand([...words, '--url', url]);
      assert.equal(code, 0, stderr);
    }
});

test('a command never repeats a write that may have taken effect', async (t) => {
  const healthy = await singleServer(t);
  const { url } = await openBalancer(t, (await refusingServer(t, 'OUTCOME_UNKNOWN')).url, healthy);
  assert.notEqual((await runCommand(['put', 'key', 'value', '--url', url])).code, 0);
  assert.equal(await createClient({ urls: [healthy] }).get('key'), undefined);
});

test('a command does not ask again while its URL leads to no ready node', async (t) => {
  const { url, methods } = await refusingServer(t, 'NO_LEADER');
  assert.match((await runCommand(['put', 'key', 'value', '--url', url])).stderr, /NO_LEADER/);
  assert.deepEqual(
    methods.filter((method) => method !== 'GET'),
    ['PUT'],
  );
});
