// When a client uses a socket, and what it does when there is none to have or its socket fails.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { WebSocketServer } from 'ws';
import { send } from '../../../src/client/core/request-transport.ts';
import type { Server } from '../../../src/client/core/servers.ts';
import { socketSilenceMsMax } from '../../../src/client/core/socket.ts';
import { refusedMsMin, reopeningMs } from '../../../src/client/core/socket-offers.ts';
import { newWriter } from '../../../src/client/core/writer.ts';
import { notStartedCloseCode, socketLimits } from '../../../src/client/protocol/socket.ts';
import { type ClientOptions, createClient } from '../../../src/client/with-recipes.ts';
import { fakeError } from '../../server/fake-node.ts';
import { until } from '../../support/until.ts';
import { shop } from '../services/shop.ts';
import { fullToken, openPorts } from '../services/support.ts';
import {
  type CountingProxy,
  endless,
  openProxy,
  openRoute,
  openStore,
  untilOnSocket,
  wallClock,
} from './support.ts';

async function open(
  t: TestContext,
  upgrades?: CountingProxy['upgrades'],
  options?: Partial<ClientOptions>,
) {
  const store = await openStore(t);
  const proxy = await openProxy(t, store.url, upgrades);
  const client = createClient({ urls: [proxy.url], attemptMs: 30_000, ...options });
  t.after(() => client.close());
  const call = (): Promise<unknown> => client.get('key');
  const calls = async (count: number): Promise<void> => {
    for (let made = 0; made < count; made++) await call();
  };
  return { ...store, proxy, client, call, calls };
}

/** The layer beneath the retries, with an open socket. */
async function openSender(t: TestContext, upgrades?: CountingProxy['upgrades']) {
  const store = await openStore(t);
  const proxy = await openProxy(t, store.url, upgrades);
  const server = newWriter({ urls: [proxy.url] }).servers.all[0] as Server;
  const ask = (method = 'GET', path = '/v1/status') =>
    send(undefined, server, { method, path, headers: {}, body: undefined }).reply;
  return { ...store, proxy, server, ask };
}

/** Takes upgrades as a node would not. */
function impostor(
  t: TestContext,
  greeting: string,
  onMessage: 'close' | number,
): CountingProxy['upgrades'] {
  const server = new WebSocketServer({ noServer: true });
  t.after(() => server.close());
  return (...[request, socket, head]: Parameters<WebSocketServer['handleUpgrade']>) =>
    server.handleUpgrade(request, socket, head, (webSocket) => {
      webSocket.on('error', () => {}).send(greeting);
      webSocket.on('message', () =>
        onMessage === 'close' ? webSocket.terminate() : webSocket.close(onMessage),
      );
    });
}

test('one socket carries the calls, batches and live queries of a client, until it is closed (slow)', async (t) => {
  const ports = await openPorts({ machines: { shop } });
  t.after(() => ports.close());
  const proxy = await openProxy(t, ports.urls[0] ?? '');
  const client = createClient({ urls: [proxy.url], token: fullToken, attemptMs: 30_000 });
  const { offer, book, free } = client.service<typeof shop>('shop');
  const seats = { show: 'hamlet', seats: 1 };
  await Promise.all([offer(seats), offer(seats), free('hamlet')]);
  await untilOnSocket(proxy, () => free('hamlet'));
  const before = [proxy.requestCount, proxy.upgradeCount];
  const live = free.live('hamlet');
  assert.equal((await live.next()).value, 2);
  await Promise.all([offer(seats), offer(seats), offer(seats)]);
  await until(async () => (await live.next()).value === 5);
  await assert.rejects(book({ ...seats, seats: 6 }), { code: 'COMMAND_REFUSED' });
  assert.deepEqual([proxy.requestCount, proxy.upgradeCount], before);
  await client.close();
  await until(() => proxy.tunnels.size === 0);
});

test('a single call leaves at once, but calls that have had company wait for it (slow)', async (t) => {
  const ports = await openPorts({ machines: { shop } });
  t.after(() => ports.close());
  const proxy = await openProxy(t, ports.urls[0] ?? '');
  const client = createClient({ urls: [proxy.url], token: fullToken, attemptMs: 30_000 });
  t.after(() => client.close());
  const call = (): Promise<unknown> => client.service<typeof shop>('shop').free('hamlet');
  await untilOnSocket(proxy, call);
  const { mock } = t.mock.method(WebSocket.prototype, 'send');
  /** The messages before the end of the turn, and in all. */
  const messagesOf = async (callCount: number): Promise<number[]> => {
    mock.resetCalls();
    const calls = Promise.all(Array.from({ length: callCount }, call));
    await new Promise((resolve) => process.nextTick(resolve));
    const earlyCount = mock.callCount();
    await calls;
    return [earlyCount, mock.callCount()];
  };
  const counts: number[][] = [];
  for (const callCount of [1, 8, 8, 1, 1]) counts.push(await messagesOf(callCount));
  assert.equal(counts.join(' '), '1,1 1,2 0,1 0,1 1,1');
});

test('a stream that begins over HTTP moves to the socket, or stays if the upgrade fails (slow)', async (t) => {
  const ports = await openPorts({ machines: { shop } });
  t.after(() => ports.close());
  for (const upgrades of ['pass', 'refuse', 'hang'] as const) {
    const proxy = await openProxy(t, ports.urls[0] ?? '', upgrades);
    // On a busy host, a socket may open too late for the first stream.
    await until(async () => {
      const client = createClient({ urls: [proxy.url], token: fullToken, attemptMs: 30_000 });
      t.after(() => client.close());
      const { offer, free } = client.service<typeof shop>('shop');
      const live = free.live(upgrades);
      await live.next();
      const count = await offer({ show: upgrades, seats: 1 });
      assert.equal((await live.next()).value, count);
      const isAsExpected = proxy.openCount === (upgrades === 'pass' ? 0 : 1);
      await client.close();
      return isAsExpected;
    });
    assert.ok(proxy.upgradeCount > 0);
  }
});

test('a large request goes over HTTP, and a large answer arrives whole over the socket (slow)', async (t) => {
  const { proxy, client, call } = await open(t);
  await untilOnSocket(proxy, call);
  const { requestCount } = proxy;
  const large = Uint8Array.from({ length: 1_000_000 }, (_, at) => at % 251);
  const values = [large, '€'.repeat(22_000), '€'.repeat(21_000), 'a\nb', new Uint8Array(0)];
  for (const value of values) {
    await client.put('key', value);
    assert.ok(Buffer.from(value).equals((await client.get('key'))?.value ?? Buffer.from('none')));
  }
  assert.equal(proxy.requestCount, requestCount + 2);
});

test('a client opens no socket for a single call, with its own fetch, or unless it is offered one', async (t) => {
  const single = await open(t);
  const own = await open(t, 'pass', { fetch });
  const earlier = await open(t);
  earlier.proxy.hidesOffer = true;
  await Promise.all([single.calls(1), own.calls(3), earlier.calls(3)]);
  const usual = await open(t);
  await untilOnSocket(usual.proxy, usual.call);
  assert.deepEqual(
    [single, own, earlier].map(({ proxy }) => proxy.upgradeCount),
    [0, 0, 0],
  );
});

test('a global fetch that is replaced sees every call, also of a client that has a socket', async (t) => {
  const { proxy, call, calls } = await open(t);
  await untilOnSocket(proxy, call);
  const original = fetch;
  let seenCount = 0;
  globalThis.fetch = (...request) => {
    seenCount += 1;
    return original(...request);
  };
  t.after(() => Object.assign(globalThis, { fetch: original }));
  await calls(3);
  assert.equal(seenCount, 3);
});

test('a runtime without WebSocket uses HTTP', async (t) => {
  const { proxy, calls } = await open(t);
  const original = WebSocket;
  Object.assign(globalThis, { WebSocket: undefined });
  t.after(() => Object.assign(globalThis, { WebSocket: original }));
  await calls(4);
  assert.deepEqual([proxy.requestCount, proxy.upgradeCount], [4, 0]);
});

test('a refused upgrade is remembered, for twice as long each time', async (t) => {
  const pass = wallClock(t);
  const { proxy, server, ask } = await openSender(t, 'refuse');
  for (const [at, forMs] of [refusedMsMin, 2 * refusedMsMin].entries()) {
    await until(async () => (await ask()).ok && server.sockets.refusal?.forMs === forMs);
    pass(reopeningMs);
    await ask();
    assert.deepEqual([server.sockets.shared?.isRetired, proxy.upgradeCount], [true, at + 1]);
    pass(forMs);
  }
  proxy.upgrades = 'pass';
  await untilOnSocket(proxy, ask);
  assert.equal(server.sockets.refusal, undefined);
});

test('an upgrade that has failed because its node went down is tried again when it is back', async (t) => {
  const pass = wallClock(t);
  const { proxy, api, server, ask } = await openSender(t, 'refuse');
  await until(async () => (await ask()).ok && server.sockets.refusal !== undefined);
  await api.close();
  assert.equal((await ask()).status, 502);
  assert.equal(server.sockets.refusal, undefined);
  Object.assign(proxy, { target: (await openStore(t)).url, upgrades: 'pass' });
  pass(reopeningMs);
  await untilOnSocket(proxy, ask);
});

test('no call waits for an upgrade that hangs', async (t) => {
  const { proxy, server, ask } = await openSender(t, 'hang');
  await until(async () => (await ask()).ok && proxy.upgradeCount === 1);
  assert.ok((await ask()).ok);
  assert.equal(server.sockets.shared?.isRetired, false);
});

test('another server of sockets, or a proxy that passes no message, counts as a refusal', async (t) => {
  for (const greeting of ['{"type":"connected"}', 'welcome', '["hello","calls"]']) {
    const { server, ask } = await openSender(t, impostor(t, greeting, 'close'));
    await until(async () => {
      await ask().catch(() => {});
      return server.sockets.refusal !== undefined;
    });
    assert.ok((await ask()).ok);
  }
});

test('a request that crosses the orderly end of its socket goes over HTTP', async (t) => {
  const { server, service, ask } = await openSender(
    t,
    impostor(t, '["hello","calls"]', notStartedCloseCode),
  );
  let count = 0;
  await until(async () => {
    assert.equal((await ask('PUT', '/v1/kv/key')).status, 200);
    count += 1;
    return server.sockets.shared?.isRetired === true;
  });
  assert.deepEqual([service.calls.length, server.sockets.refusal], [count, undefined]);
});

test('a request whose socket is closed with any other code is not sent again', async (t) => {
  const { ask } = await openSender(t, impostor(t, '["hello","calls"]', 1_001));
  const asking = until(async () => !(await ask('PUT', '/v1/kv/key')).ok);
  await assert.rejects(asking, /its WebSocket was closed/);
});

test('a stream gets new credit only as it is read', async (t) => {
  const { source, answer } = endless();
  const { proxy, server, ask } = await openSender(t);
  proxy.target = (await openRoute(t, answer)).url;
  await untilOnSocket(proxy, ask);
  const message = { method: 'GET', path: '/v1/test', headers: {}, body: undefined, isStream: true };
  const reader = (await send(undefined, server, message).reply).body?.getReader();
  await until(() => source.pieceCount >= 4);
  for (let count = 0; count < 3; count++) assert.ok((await ask()).isOnSocket);
  assert.equal(source.pieceCount, 4);
  for (let count = 0; count < 12; count++) assert.equal((await reader?.read())?.done, false);
  await reader?.cancel();
  await until(() => source.hasEnded);
});

test('a request that the node has not begun goes over HTTP', async (t) => {
  const { proxy, ask } = await openSender(t);
  await untilOnSocket(proxy, ask);
  const reply = await ask('GET', '/healthz');
  assert.deepEqual([reply.status, reply.isOnSocket], [200, false]);
});

test('a write whose socket breaks may have committed', async (t) => {
  const { proxy, api, service, client, call } = await open(t);
  await untilOnSocket(proxy, call);
  service.hold();
  const signal = new AbortController();
  const writing = client.put('key', 'value', { signal: signal.signal });
  await until(() => service.calls.at(-1)?.name === 'replicate');
  const { requestCount } = proxy;
  await api.close();
  await until(() => proxy.requestCount > requestCount);
  signal.abort();
  await assert.rejects(writing, { code: 'ABORTED', mayHaveCommitted: true });
});

test('a command whose answer is lost with its socket takes effect once (slow)', async (t) => {
  const ports = await openPorts({ machines: { shop } });
  t.after(() => ports.close());
  const proxy = await openProxy(t, ports.urls[0] ?? '');
  const client = createClient({ urls: [proxy.url], token: fullToken });
  t.after(() => client.close());
  const { offer, free } = client.service<typeof shop>('shop');
  await offer({ show: 'hamlet', seats: 1 });
  await untilOnSocket(proxy, () => free('hamlet'));
  const { requestCount } = proxy;
  for (const { client, node } of proxy.tunnels)
    node
      .unpipe()
      .on('data', () => client.destroy())
      .resume();
  assert.equal(await offer({ show: 'hamlet', seats: 1 }), 2);
  assert.ok(proxy.requestCount > requestCount);
  assert.equal(await free('hamlet'), 2);
});

test('a call that is given up ends its work on the node', async (t) => {
  const { proxy, service, client, call } = await open(t);
  await untilOnSocket(proxy, call);
  service.hold();
  const { length } = service.calls;
  const stop = new AbortController();
  const reading = client.get('key', { signal: stop.signal });
  await until(() => service.calls.length > length);
  stop.abort();
  await assert.rejects(reading, { code: 'ABORTED' });
  await until(() => service.calls[length]?.signal?.aborted === true);
});

test('a socket ties no client to a sick node behind a load balancer', async (t) => {
  const { proxy, service, client, call } = await open(t);
  await untilOnSocket(proxy, call);
  service.fail(fakeError('NO_LEADER'));
  proxy.target = (await openStore(t)).url;
  assert.equal((await client.put('key', 'value')).index, 1);
});

test('a socket that has died in silence is replaced after one attempt (slow)', async (t) => {
  const { proxy, call } = await open(t, 'pass', { attemptMs: 500 });
  await untilOnSocket(proxy, call);
  for (const { client } of proxy.tunnels) client.unpipe();
  await call();
  await untilOnSocket(proxy, call);
  assert.ok(proxy.upgradeCount > 1);
});

test('a socket is not trusted after a suspension of the host', async (t) => {
  const pass = wallClock(t);
  const { proxy, ask } = await openSender(t);
  await untilOnSocket(proxy, ask);
  pass(socketSilenceMsMax + 1);
  assert.equal((await ask()).isOnSocket, false);
});

test('requests beyond the limit of a socket go over HTTP (slow)', async (t) => {
  const { proxy, service, server, ask } = await openSender(t);
  await untilOnSocket(proxy, ask);
  const release = service.hold();
  const length = socketLimits.requestsMax + 2;
  const asking = Array.from({ length }, () => ask('PUT', '/v1/kv/key'));
  await until(() => service.calls.length === length);
  release();
  assert.equal((await Promise.all(asking)).filter(({ isOnSocket }) => !isOnSocket).length, 2);
  assert.equal(server.sockets.shared?.isRetired, false);
});

test('neither an idle socket nor an upgrade that hangs keeps a process alive (slow)', async (t) => {
  const entry = new URL('../../../src/client/index.ts', import.meta.url);
  const { url } = await openStore(t);
  for (const upgrades of ['pass', 'hang'] as const) {
    const proxy = await openProxy(t, url, upgrades);
    // The last call waits for an answer, so a process that ends too early prints nothing.
    const program = `
      import { subscribe } from 'node:diagnostics_channel';
      import { createClient } from '${String(entry)}';
      let hasAsked = false;
      let isClosed = false;
      subscribe('undici:client:sendHeaders', ({ request, socket }) => {
        if (request.path !== '/v1/socket') return;
        hasAsked = true;
        socket.on('close', () => (isClosed = true));
      });
      const client = createClient({ urls: ['${proxy.url}'] });
      for (let count = 0; count < 20; count += Number(hasAsked)) await client.get('key');
      process.on('exit', () => console.log(isClosed ? 'waited for its socket' : 'ended'));`;
    const parameters = ['--no-warnings', '--input-type=module', '--eval', program];
    const { stdout } = await promisify(execFile)(process.execPath, parameters);
    assert.equal(stdout, 'ended\n');
  }
});
