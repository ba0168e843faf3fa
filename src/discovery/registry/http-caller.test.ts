// Calls to a registry with several addresses.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { createServer as createTlsServer } from 'node:tls';
import { freePorts } from '../../../test/support/ports.ts';
import { until, waitMsMax } from '../../../test/support/until.ts';
import { httpCaller } from './http-caller.ts';

/** Answers in this way, for the time of the test. */
async function answering(t: TestContext, answer: RequestListener): Promise<URL> {
  const server = createServer(answer);
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.closeAllConnections();
    server.close();
  });
  return new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
}

test('an address that refuses, or answers nonsense, is left for the next one', async (t) => {
  const refusing = await answering(t, (_, response) => response.writeHead(503).end('a learner'));
  const nonsense = await answering(t, (_, response) => response.end('<html>'));
  const good = await answering(t, ({ url }, response) => response.end(JSON.stringify(url)));
  // Where a proxy has the registry below a path.
  good.pathname = '/below/';
  const urls = [refusing, nonsense, good];
  const caller = httpCaller({ urls, advice: [[/learner/, 'take another']] });
  t.after(() => caller.close());
  const signal = AbortSignal.timeout(waitMsMax);
  const ask = () =>
    caller.call({
      method: 'GET',
      path: '/v3?a=b',
      signal,
      read: ({ text }): unknown => JSON.parse(text),
    });
  await assert.rejects(ask(), /:\d+: answered \/v3 with 503: a learner: take another$/);
  await assert.rejects(ask(), /with JSON: <html>/);
  assert.equal(await ask(), '/below/v3?a=b');
  assert.equal(await ask(), '/below/v3?a=b');
});

test('a watch that is given up leaves the address as it is, a call that is late does not', async (t) => {
  const asked: string[] = [];
  const urls = [
    await answering(t, () => void asked.push('first')),
    await answering(t, () => void asked.push('second')),
  ];
  const caller = httpCaller({ urls, advice: [] });
  t.after(() => caller.close());
  for (const [at, isWatch] of [true, false, false].entries()) {
    const controller = new AbortController();
    const { signal } = controller;
    const call = caller.call({ method: 'GET', path: '/', signal, isWatch, read: () => {} });
    await until(() => asked.length > at);
    controller.abort();
    await assert.rejects(call);
  }
  assert.deepEqual(asked, ['first', 'first', 'second']);
});

test('a scheme that does not fit the port is said to be the reason', async (t) => {
  const plain = await answering(t, (_, response) => response.end('{}'));
  const encrypted = createTlsServer().listen(0, '127.0.0.1');
  await once(encrypted, 'listening');
  t.after(() => encrypted.close());
  const { port } = encrypted.address() as AddressInfo;
  for (const [url, message] of [
    [`https://${plain.host}`, /does not speak TLS at this port/],
    [`http://127.0.0.1:${port}`, /where it speaks TLS, the scheme of the URL ends in "s"/],
  ] as const) {
    const caller = httpCaller({ urls: [new URL(url)], advice: [] });
    t.after(() => caller.close());
    const signal = AbortSignal.timeout(waitMsMax);
    const asked = caller.call({ method: 'GET', path: '/', signal, read: () => {} });
    await assert.rejects(asked, message);
  }
});

test('a name whose addresses all refuse says so', async (t) => {
  const [port] = await freePorts(1);
  const urls = [new URL(`http://localhost:${port}`)];
  const caller = httpCaller({ urls, advice: [] });
  t.after(() => caller.close());
  const signal = AbortSignal.timeout(waitMsMax);
  const asked = caller.call({ method: 'GET', path: '/', signal, read: () => {} });
  await assert.rejects(asked, /ECONNREFUSED/);
});

test('two calls that fail at one address together move on to the next one, not past it', async (t) => {
  const [dead, alive] = [createServer(), createServer((_, response) => response.end('{}'))];
  const urls = [];
  for (const server of [dead, alive]) {
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    urls.push(new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`));
  }
  dead.close();
  const caller = httpCaller({ urls, advice: [] });
  t.after(() => {
    caller.close();
    alive.close();
  });
  const ask = (): Promise<unknown> =>
    caller.call({
      method: 'GET',
      path: '/',
      signal: AbortSignal.timeout(waitMsMax),
      read: ({ status }) => status,
    });
  const both = await Promise.allSettled([ask(), ask()]);
  assert.deepEqual(
    both.map(({ status }) => status),
    ['rejected', 'rejected'],
  );
  await ask();
});

test('an address that has answered gets no advice about TLS when its connection breaks', async (t) => {
  const url = await answering(t, ({ url: path }, response) => {
    if (path === '/watch') response.write('begun', () => response.destroy());
    else response.destroy();
  });
  const caller = httpCaller({ urls: [url], advice: [] });
  t.after(() => caller.close());
  const signal = AbortSignal.timeout(waitMsMax);
  for (const path of ['/watch', '/later']) {
    const asked = caller.call({ method: 'GET', path, signal, read: () => {} });
    await assert.rejects(asked, /^Error: [\d.:]+ (?!.*TLS)/);
  }
});
