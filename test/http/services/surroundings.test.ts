// Services behind what usually stands in front of them, middleware and proxies, and the mistakes
// that their callers make there.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener, type Server } from 'node:http';
import { createRequire } from 'node:module';
import type { AddressInfo } from 'node:net';
import { after, before, type TestContext, test } from 'node:test';
import { probedLengthMin } from '../../../src/client/core/hidden-answers.ts';
import { createClient, createServiceClient } from '../../../src/client/with-recipes.ts';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';
import { recipeMachine } from '../../../src/recipes/index.ts';
import { follow } from '../../support/counters.ts';
import { until } from '../../support/until.ts';
import { openPorts, type Ports } from './support.ts';

const require = createRequire(import.meta.url);
const text = { input: unchecked<string>(), public: true } as const;
const echo = defineMachine({
  initial: () => ({ last: '' }),
  commands: {
    say: command(text, (state, said) => {
      state.last = said;
      return said;
    }),
  },
  queries: { last: query({ public: true }, ({ last }) => last) },
});
type Echo = typeof echo;

const origin = 'https://shop.example';
const http = { listen: '127.0.0.1:0', path: '/kommander', origins: [origin], insecure: true };
let ports: Ports;
let withRecipes: Ports;
before(async () => {
  ports = await openPorts({ machines: { echo }, http });
  withRecipes = await openPorts({ machines: { recipes: recipeMachine }, http });
});
after(() => Promise.all([ports.close(), withRecipes.close()]));

const handlerOf = ({ nodes }: Ports): RequestListener => nodes[0]?.http?.handler as RequestListener;

async function listening(t: TestContext, listener: RequestListener) {
  const server: Server = createServer(listener);
  // An idle connection must not be what ends a wait.
  server.keepAliveTimeout = 600_000;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { server, urls: [`http://127.0.0.1:${(server.address() as AddressInfo).port}/kommander`] };
}

test('a live query answers behind the compression of Express (slow)', async (t) => {
  const express = require('express') as () => RequestListener & { use(...parts: unknown[]): void };
  const compression = require('compression') as (options: object) => unknown;
  const app = express();
  app.use(compression({ threshold: 0, filter: () => true }));
  app.use('/kommander', handlerOf(ports));
  const client = createServiceClient({ fetch, urls: (await listening(t, app)).urls });
  t.after(() => client.close());
  const { say, last } = client.service<Echo>('echo');
  const answers = follow(last.live());
  await say('compressed');
  await until(() => answers.items.at(-1) === 'compressed');
});

test('a server closes although clients follow a query and wait for a lock (slow)', async (t) => {
  const [service, recipes] = await Promise.all([
    listening(t, handlerOf(ports)),
    listening(t, handlerOf(withRecipes)),
  ]);
  const viewer = createServiceClient({ urls: [...service.urls, ...ports.urls], fetch });
  const waiter = createClient({ urls: recipes.urls, fetch, attemptMs: 600 });
  const holder = withRecipes.client();
  t.after(() => Promise.all([viewer, waiter, holder].map((client) => client.close())));
  const { say, last } = viewer.service<Echo>('echo');
  const answers = follow(last.live());
  await holder.lock('door').acquire();
  waiter
    .lock('door')
    .acquire()
    .catch(() => {});
  await until(async () => (await holder.listLocks())[0]?.waiting === 1 && answers.items.length > 0);

  let closedCount = 0;
  for (const { server } of [service, recipes]) server.close(() => closedCount++);
  await until(() => closedCount === 2);
  await say('elsewhere');
  await until(() => answers.items.at(-1) === 'elsewhere');
});

test('a named origin may send any header, and any page learns whether it is named', async () => {
  const preflight = await fetch(`${ports.urls[0]}/v1/services`, {
    method: 'OPTIONS',
    headers: { origin, 'access-control-request-headers': 'sentry-trace,x-b3-traceid' },
  });
  const allowed = preflight.headers.get('access-control-allow-headers');
  assert.match(allowed ?? '', /authorization.*, sentry-trace, x-b3-traceid$/);
  const ask = (origin: string) => fetch(`${ports.urls[0]}/v1/origin`, { headers: { origin } });
  assert.equal((await ask(origin)).status, 204);
  const refusal = await ask('https://other.example');
  assert.equal(refusal.headers.get('access-control-allow-origin'), '*');
  assert.match(await refusal.text(), /other\.example.*http\.origins/);
});

test('a body is read without its byte order mark, and any other encoding is named', async () => {
  const post = (body: Uint8Array<ArrayBuffer>) =>
    fetch(`${ports.urls[0]}/v1/services/echo/say`, { method: 'POST', body });
  assert.equal(await (await post(Buffer.from('\ufeff"Zoë"'))).json(), 'Zoë');
  const utf16 = (text: string) => Buffer.from(text, 'utf16le');
  for (const body of [Buffer.from('"Zoë"', 'latin1'), utf16('\ufeff"Zoe"'), utf16('"Zoe"')])
    assert.match(await (await post(body)).text(), /INVALID_ARGUMENT.*encoded as UTF-8/);
});

test('a node without the recipes is not taken for an old one, and the next node is asked', async () => {
  const { urls } = ports;
  const client = ports.client();
  const lack = { code: 'ROUTE_NOT_FOUND', message: /add recipeMachine/ };
  await assert.rejects(client.queue('mails').push(1), lack);
  await assert.rejects(client.watch().next(), { ...lack, message: /no key-value store/ });
  const during = createClient({ urls: [...urls, ...withRecipes.urls] });
  assert.equal(await during.sequence('invoices').next(), 1);
});

test('a proxy that refuses a large input is named, whether it answers or hangs up', async (t) => {
  const large = 'x'.repeat(probedLengthMin);
  for (const hangsUp of [false, true]) {
    const { urls } = await listening(t, (request, response) => {
      if (Number(request.headers['content-length'] ?? 0) < probedLengthMin)
        handlerOf(ports)(request, response);
      else if (hangsUp) request.socket.destroy();
      else response.writeHead(413).end('<html>');
    });
    const { say } = createServiceClient({ urls, fetch }).service<Echo>('echo');
    assert.equal(await say('small'), 'small');
    await assert.rejects(say(large), { code: 'BODY_TOO_LARGE', mayHaveCommitted: hangsUp });
  }
});

test('a large input outlasts a load balancer of which every second node is down', async (t) => {
  let count = 0;
  const { urls } = await listening(t, (request, response) => {
    count += 1;
    if (count <= 3 || count % 2 === 1) request.socket.destroy();
    else handlerOf(ports)(request, response);
  });
  const large = 'x'.repeat(probedLengthMin);
  const { say } = createServiceClient({ urls, fetch }).service<Echo>('echo');
  assert.equal(await say(large, { idempotencyKey: 'large' }), large);
});

test('the client for services refuses the options of other clients', () => {
  const options = { urls: ports.urls, batch: true };
  assert.throws(() => createServiceClient(options), { code: 'INVALID_OPTION' });
});
