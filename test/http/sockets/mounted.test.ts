// The sockets of a handler that is mounted in the server of an application.
// Slow: it loads three frameworks.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  createServer,
  type IncomingMessage,
  type RequestListener,
  type Server,
  type ServerResponse,
} from 'node:http';
import { createRequire } from 'node:module';
import { type TestContext, test } from 'node:test';
import { createAdaptorServer, type HttpBindings } from '@hono/node-server';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import fastify from 'fastify';
import { Hono } from 'hono';
import { WebSocket, WebSocketServer } from 'ws';
import { notStartedCloseCode, passHeader } from '../../../src/client/protocol/socket.ts';
import { streamPath } from '../../../src/client/protocol/streams.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import type { HttpOptions, NodeHttp } from '../../../src/node/shared/api/http.ts';
import { until } from '../../support/until.ts';
import { shop } from '../services/shop.ts';
import { openPorts } from '../services/support.ts';
import { listening, openProxy, openStore, rawSocket, untilOnSocket } from './support.ts';

type Handler = NodeHttp['handler'];

const require = createRequire(import.meta.url);
const express = require('express') as () => RequestListener & { use(...parts: unknown[]): void };
const compression = require('compression') as () => unknown;

const servers: Record<string, (handler: Handler) => Server | Promise<Server>> = {
  Express(handler) {
    const app = express();
    app.use(compression());
    app.use('/kommander', handler);
    return createServer(app);
  },
  async Fastify(handler) {
    const app = fastify();
    app.addHook('onRequest', (request, reply) => handler(request.raw, reply.hijack().raw));
    await app.ready();
    return app.server;
  },
  Hono(handler) {
    const app = new Hono<{ Bindings: HttpBindings }>().all('/kommander/*', async ({ env }) => {
      await handler(env.incoming, env.outgoing);
      return RESPONSE_ALREADY_SENT;
    });
    return createAdaptorServer({ fetch: app.fetch, overrideGlobalObjects: false }) as Server;
  },
};

const sources = JSON.stringify({
  add: [{ id: 0, kind: 'live', service: 'shop', name: 'free', input: '"hamlet"' }],
});

async function openHandler(t: TestContext, http: HttpOptions = {}) {
  const own = { path: '/kommander', insecure: true, ...http };
  const ports = await openPorts({ machines: { shop }, http: own });
  t.after(() => ports.close());
  return { ports, handler: ports.nodes[0]?.http?.handler as Handler };
}

/** A server that has nothing in front of the handler. */
function serverOf(handler: (...parameters: Parameters<RequestListener>) => unknown): Server {
  return createServer(handler);
}

function shopAt(t: TestContext, url: string) {
  const client = createClient({ urls: [`${url}/kommander`], attemptMs: 30_000 });
  t.after(() => client.close());
  return client.service<typeof shop>('shop');
}

/** A server whose middleware lets through what `allows`. */
function guarded(handler: Handler, allows: (request: IncomingMessage) => boolean): Server {
  return createServer((request, response) => {
    if (allows(request)) void handler(request, response);
    else response.writeHead(403).end();
  });
}

for (const [name, serverOf] of Object.entries(servers))
  test(`in ${name}, a socket carries calls and streams if the option says so`, async (t) => {
    const { handler } = await openHandler(t, { webSocket: 'calls' });
    const proxy = await openProxy(t, await listening(t, await serverOf(handler)));
    const { offer, free } = shopAt(t, proxy.url);
    await untilOnSocket(proxy, () => free('hamlet'));
    const { requestCount } = proxy;
    const live = free.live('hamlet');
    assert.equal((await live.next()).value, 0);
    assert.equal(proxy.requestCount, requestCount);
    await offer({ show: 'hamlet', seats: 3 });
    assert.equal((await live.next()).value, 3);
  });

test('a server that has no middleware gives its sockets all calls', async (t) => {
  const { handler } = await openHandler(t);
  const proxy = await openProxy(t, await listening(t, serverOf(handler)));
  const { free } = shopAt(t, proxy.url);
  await untilOnSocket(proxy, () => free('hamlet'));
});

test('middleware sees every call, while a stream has a socket of its own', async (t) => {
  const { handler } = await openHandler(t);
  let isSignedIn = true;
  const proxy = await openProxy(
    t,
    await listening(
      t,
      guarded(handler, () => isSignedIn),
    ),
  );
  const { offer, free } = shopAt(t, proxy.url);
  // On a busy host, a socket may open too late for its stream.
  await until(async () => {
    const live = free.live('hamlet');
    await live.next();
    const count = await offer({ show: 'hamlet', seats: 1 });
    assert.equal((await live.next()).value, count);
    if (proxy.openCount === 0 && proxy.tunnels.size === 1) return true;
    await live.return?.();
    return false;
  });
  isSignedIn = false;
  await assert.rejects(free('hamlet'), /403/);
});

test('an upgrade opens no way round middleware', async (t) => {
  const { handler } = await openHandler(t);
  const closed = await listening(
    t,
    guarded(handler, () => false),
  );
  await assert.rejects(rawSocket(t, `${closed}/kommander`), /403/);
  const url = `${await listening(
    t,
    guarded(handler, ({ method }) => method === 'GET'),
  )}/kommander`;
  const call = ['POST /v1/services/shop/offer', {}, '{"show":"hamlet","seats":1}'] as const;
  const shared = await rawSocket(t, url);
  assert.deepEqual([shared.carried, await shared.ask(...call)], ['streams', 'unbegun']);
  const single = await rawSocket(t, url, { path: streamPath });
  assert.equal(await single.ask(...call), 'unbegun');
  assert.equal(await single.ask(`POST ${streamPath}`, {}, sources), 'unbegun');
});

test('a socket takes over only a stream that middleware has let through, and only once', async (t) => {
  const { handler } = await openHandler(t);
  const server = guarded(handler, () => true);
  const url = `${await listening(t, server)}/kommander`;
  const request = `POST ${streamPath}`;
  async function openStream() {
    const taken = once(server, 'request');
    const { headers, body } = await fetch(url + streamPath, { method: 'POST', body: sources });
    t.after(() => body?.cancel().catch(() => {}));
    const [, response] = (await taken) as [IncomingMessage, ServerResponse];
    const end = () => Promise.all([once(response, 'close'), body?.cancel()]);
    return { pass: { [passHeader]: headers.get(passHeader) }, end };
  }
  const single = await rawSocket(t, url, { path: streamPath });
  const otherToken = { ...(await openStream()).pass, authorization: 'Bearer other' };
  assert.equal(await single.ask(request, otherToken, sources), 'unbegun');
  assert.equal(await single.ask(`GET ${streamPath}`, (await openStream()).pass), 'unbegun');
  const ended = await openStream();
  await ended.end();
  assert.equal(await single.ask(request, ended.pass, sources), 'unbegun');
  const { pass } = await openStream();
  assert.equal(await single.ask(request, pass, sources), '200');
  assert.equal(await single.ask(request, (await openStream()).pass, sources), 'unbegun');
  const second = await rawSocket(t, url, { path: streamPath });
  assert.equal(await second.ask(request, pass, sources), 'unbegun');
});

test('a stream causes no warning of a leak if middleware waits for its end', async (t) => {
  const { handler } = await openHandler(t);
  const warned = t.mock.method(process, 'emitWarning', () => {});
  const server = createServer((request, response) => {
    for (let count = 0; count < 3; count++) response.once('close', () => {});
    void handler(request, response);
  });
  const url = `${await listening(t, server)}/kommander${streamPath}`;
  const { status, body } = await fetch(url, { method: 'POST', body: sources });
  await body?.cancel();
  assert.deepEqual([status, warned.mock.callCount()], [200, 0]);
});

test('other listeners for upgrades keep theirs, and take none of ours', async (t) => {
  const { handler } = await openHandler(t);
  const server = serverOf(handler);
  const other = new WebSocketServer({ server });
  t.after(() => other.close());
  other.on('connection', (webSocket) => webSocket.send('theirs'));
  const proxy = await openProxy(t, await listening(t, server));
  const { free } = shopAt(t, proxy.url);
  await untilOnSocket(proxy, () => free('hamlet'));
  const [message] = (await once(new WebSocket(`${proxy.url}/chat`), 'message')) as [Buffer];
  assert.deepEqual([String(message), other.clients.size], ['theirs', 1]);
});

test('the server of an application closes although it has an idle socket and one with a stream', async (t) => {
  const { handler } = await openHandler(t);
  const server = serverOf(handler);
  const url = `${await listening(t, server)}/kommander`;
  const [idle, streaming] = [await rawSocket(t, url), await rawSocket(t, url)];
  assert.equal(await idle.ask('GET /v1/status'), '200');
  assert.equal(await streaming.ask(`POST ${streamPath}`, {}, sources), '200');
  let isClosed = false;
  server.close(() => {
    isClosed = true;
  });
  await until(() => isClosed);
  assert.equal(streaming.of(1).at(-1)?.line[0], 'abort');
});

test('a node that closes tells its streams, and closes its sockets in a server that goes on', async (t) => {
  const { ports, handler } = await openHandler(t);
  const url = `${await listening(t, serverOf(handler))}/kommander`;
  const socket = await rawSocket(t, url);
  await socket.ask(`POST ${streamPath}`, {}, sources);
  await ports.close();
  assert.equal(await socket.closed, notStartedCloseCode);
  assert.match(
    socket
      .of(1)
      .map(({ body }) => body)
      .join(''),
    /SERVER_CLOSING/,
  );
  await assert.rejects(rawSocket(t, url), /503/);
});

test('the sockets in the server of an application are bounded', async (t) => {
  const { api } = await openStore(t, { limits: { connectionsMax: 1 }, insecure: true });
  const url = await listening(t, serverOf(api.handle));
  await rawSocket(t, url);
  await assert.rejects(rawSocket(t, url), /429/);
});
