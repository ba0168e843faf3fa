// A node concludes nothing about a peer from the connection: real transports behind a stand-in for
// HTTP/2 proxies. The clock is virtual. real.test.ts has nginx, HAProxy and Traefik.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  connect,
  createServer,
  type OutgoingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { Lane } from '../../../src/ports/transport.ts';
import { type BenchNode, transportBench } from '../../../src/testing/contracts/transport/bench.ts';
import { numberedFrame } from '../../../src/testing/contracts/transport/sample-frames.ts';
import { virtualClock } from '../../../src/testing/virtual-clock.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import {
  askRoute,
  introduceRoute,
  requestIdHeader,
} from '../../../src/transport/direct/request-wire.ts';
import { grpcTransport, type NetworkTransportOptions } from '../../../src/transport/grpc.ts';
import { handshakeWith } from '../../../src/transport/protocol/handshake.ts';
import { restTransport } from '../../../src/transport/rest.ts';
import { unsentSignalsMax } from '../../../src/transport/socket/socket-link.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import {
  handshakeHeaders,
  pingHeader,
  streamPath,
} from '../../../src/transport/stream/grpc-framing.ts';
import { testCertificates } from '../../support/certificates.ts';
import { until } from '../../support/until.ts';
import { type Habit, habits, standIn } from './stand-in.ts';

const security = { mode: 'shared-secret', secrets: ['s'.repeat(32)] } as const;
const unsecured = { security: { mode: 'insecure' } } as const;
const question = Uint8Array.of(1, 2, 3);
const grpc = { 'content-type': 'application/grpc' };

/** Node "a" behind a proxy. It answers a direct request with the id of its caller. */
async function proxied(t: TestContext, habit: Habit, options: NetworkTransportOptions = {}) {
  const clock = virtualClock({ wallMs: systemClock.wallMs() });
  const make = () => socketTransport({ security, seed: 1, ...options });
  const bench = transportBench({ make, listen: '127.0.0.1:0', clock, outboxBytesMax: 0 });
  const a = await bench.node({ nodeId: 'a', answer: async (from) => Buffer.from(from) });
  const proxy = await standIn(t, a.endpoint, habit);
  t.after(() => bench.close());
  /** Time passes by turns of the event loop, so a busy host changes nothing. */
  const runUntil = (isSo: () => boolean, stepMs = 10): Promise<void> => {
    const endMs = clock.monotonicMs() + 20_000;
    return until(() => {
      assert.ok(clock.monotonicMs() < endMs, `never so: ${String(isSo)}`);
      clock.advance(stepMs);
      return isSo();
    }, 1);
  };
  const run = (ms: number): Promise<void> => {
    const endMs = clock.monotonicMs() + ms;
    return runUntil(() => clock.monotonicMs() >= endMs, 100);
  };
  /** Resolves when the caller is connected or refused. */
  async function call(nodeId: string, transportOf = grpcTransport) {
    const node = await bench.open(transportOf({ security, seed: 1 }), { nodeId });
    t.after(() => node.transport.close());
    node.transport.setPeer('a', proxy.endpoint);
    await runUntil(() => isConnected(node) || node.refusedBy.length > 0);
    return node;
  }
  return { a, proxy, clock, runUntil, run, call };
}

const isConnected = (node: BenchNode): boolean => node.reachability.at(-1)?.isReachable === true;

/** Makes requests on one connection. */
function poster(t: TestContext, endpoint: string, scheme = 'http') {
  const session = connect(`${scheme}://${endpoint}`, { rejectUnauthorized: false });
  t.after(() => session.destroy());
  session.on('error', () => {});
  return (headers: OutgoingHttpHeaders) =>
    session.request({ ':method': 'POST', ...headers }).on('error', () => {});
}

function streamOf(nodeId: string): OutgoingHttpHeaders {
  const identity = { clusterId: 'contract', nodeId, incarnation: 1, startId: 'one' };
  const handshake = handshakeWith('a', Lane.bulk, identity);
  return {
    ':path': streamPath,
    ...grpc,
    ...handshakeHeaders({ handshake, nonce: new Uint8Array(16) }),
  };
}

function direct(route: string, number?: number): OutgoingHttpHeaders {
  const id = number && { [requestIdHeader]: String(number).repeat(32) };
  return { ':path': route, 'kommander-node-id': 'b', ...(id || {}) };
}

for (const habit of habits) {
  for (const transportOf of [socketTransport, restTransport]) {
    test(`a copy is refused, and a rebooted node is not: ${transportOf.name}, a connection for ${habit} (slow)`, async (t) => {
      const { a, proxy, call, runUntil } = await proxied(t, habit);
      const original = await call('b', transportOf);
      assert.ok(original.events.some(({ name }) => name === 'peer-transport-changed'));
      const copy = await call('b', transportOf);
      assert.equal(copy.refusedBy[0]?.code, 'NODE_COPIED');
      await copy.transport.close();
      proxy.silence();
      await original.transport.close();
      const rebooted = await call('b', transportOf);
      assert.deepEqual(rebooted.refusedBy, []);
      rebooted.transport.send('a', Lane.bulk, numberedFrame(1));
      await runUntil(() => a.received.length === 1);
    });
  }

  test(`direct requests are told apart, and cannot be replayed: a connection for ${habit} (slow)`, async (t) => {
    const { proxy, call } = await proxied(t, habit);
    const callers = [await call('b'), await call('c')];
    const answers = await Promise.all(callers.map((node) => node.ask(proxy.endpoint, question)));
    assert.deepEqual(
      answers.map(({ bytes }) => Buffer.from(bytes).toString()),
      ['b', 'c'],
    );
    const replayed = poster(t, proxy.endpoint)({ ...proxy.requests.at(-1) });
    assert.match(await text(replayed.end(question)), /must come first/);
  });
}

test('peers stay on a shared connection while other callers on it are refused or time out (slow)', async (t) => {
  const { proxy, call, run } = await proxied(t, 'all callers');
  const peers = [await call('b'), await call('c'), await call('d'), await call('e')];
  const post = poster(t, proxy.endpoint);
  post(streamOf('silent'));
  post(streamOf('unproven')).write(Buffer.alloc(5));
  post({ ':path': '/v1/raft/handshake' }).write('{');
  post({ ...direct(introduceRoute), 'kommander-nonce': '0'.repeat(32) }).end();
  assert.match(await text(post({ ':path': '/v1/raft/batch' }).end()), /HTTP proxy.*use gRPC/);
  await peers[0]?.ask(proxy.endpoint, question);
  await run(9_000);
  assert.equal(proxy.openCount, 2 * peers.length);
  for (const peer of peers) assert.deepEqual(peer.reachability, [{ peer: 'a', isReachable: true }]);
});

test('both ends give up a stream of which only the proxy is left (slow)', async (t) => {
  const { proxy, call, runUntil } = await proxied(t, 'all callers');
  const b = await call('b');
  proxy.silence();
  proxy.forbiddenPath = streamPath;
  await runUntil(() => !isConnected(b) && proxy.openCount === 0, 100);
});

test('a peer with a longer keepAliveMs, and a caller of an earlier release, may be silent (slow)', async (t) => {
  const slow = await proxied(t, 'each caller', { keepAliveMs: 7_000 });
  const b = await slow.call('b');
  await slow.run(15_000);
  assert.equal(b.reachability.length, 1);
  const { proxy, run } = await proxied(t, 'each caller', unsecured);
  await once(poster(t, proxy.endpoint)(streamOf('b')), 'data');
  await run(6_000);
  assert.equal(proxy.openCount, 1);
});

test('REST is kept behind a proxy that forbids gRPC (slow)', async (t) => {
  const { proxy, call } = await proxied(t, 'each caller');
  proxy.forbiddenPath = streamPath;
  assert.ok(isConnected(await call('b', restTransport)));
});

test('accepted streams and introductions are bounded on a shared connection (slow)', async (t) => {
  const { a, run } = await proxied(t, 'all callers', { ...unsecured, inboundSessionsMax: 1 });
  const post = poster(t, a.endpoint);
  const send = (route: string, number?: number) => text(post(direct(route, number)).end());
  for (const nodeId of 'bcde') await once(post(streamOf(nodeId)), 'data');
  assert.match(String(await once(post(streamOf('f')), 'data')), /raise inboundSessionsMax/);
  for (const number of [1, 2, undefined]) await send(introduceRoute, number);
  // Without an id, as from earlier releases, two callers could not be told apart.
  assert.match(await send(introduceRoute), /one introduction/);
  assert.equal(await send(askRoute), 'b');
  assert.match(await send(askRoute, 1), /must come first/);
  const unfinished = post(direct(askRoute, 2)).resume();
  await send(introduceRoute, 3);
  await run(5_000);
  assert.ok(unfinished.closed);
  assert.match(await send(askRoute, 3), /must come first/);
});

test('with TLS an introduction holds only for its connection, and the error has advice (slow)', async (t) => {
  const files = (await testCertificates(t, ['a']))('a');
  const { a } = await proxied(t, 'each request', { security: { mode: 'tls', ...files } });
  const send = (route: string) => text(poster(t, a.endpoint, 'https')(direct(route, 1)).end());
  assert.equal(await send(introduceRoute), '');
  assert.match(await send(askRoute), /same connection.*grpc_pass.*TCP proxy/);
});

test('a caller that sends frames and answers no PINGs is disconnected (slow)', async (t) => {
  const { a, clock } = await proxied(t, 'each caller', unsecured);
  const stream = poster(t, a.endpoint)({ ...streamOf('b'), [pingHeader]: '1' }).resume();
  await once(stream, 'data');
  let turnCount = 0;
  for (; !stream.closed && turnCount < unsentSignalsMax + 100; turnCount++) {
    await new Promise((resolve) => stream.write(Buffer.of(0, 0, 0, 0, 2, 8, 1), resolve));
    await new Promise((resolve) => setImmediate(resolve));
    clock.advance(1_000);
  }
  assert.ok(stream.closed && turnCount >= unsentSignalsMax, `${turnCount} turns`);
});

test('a server that sends PINGs and reads no answers is given up (slow)', async (t) => {
  const { a, runUntil } = await proxied(t, 'each caller');
  const server = createServer().on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => {}).respond(grpc);
    stream.write(Buffer.alloc(5 * 8 * unsentSignalsMax));
    t.after(() => stream.session?.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  a.transport.setPeer('b', `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await runUntil(() => /PINGs are not read/.test(a.transport.failureOf?.('b') ?? ''));
});

test('a stream that is reset as by nginx is reported with the limit of the body', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  server.on('stream', (stream: ServerHttp2Stream) =>
    stream.on('error', () => {}).destroy(new Error('too large')),
  );
  await once(server, 'listening');
  const make = () => grpcTransport(unsecured);
  const bench = transportBench({
    make,
    listen: '127.0.0.1:0',
    clock: virtualClock(),
    outboxBytesMax: 0,
  });
  t.after(() => bench.close().finally(() => server.close()));
  const a = await bench.node({ nodeId: 'a' });
  a.transport.setPeer('b', `127.0.0.1:${(server.address() as AddressInfo).port}`);
  const report = () => a.events.find(({ name }) => name === 'peer-unreachable');
  await until(() => report() !== undefined);
  assert.match(String(report()?.fields.reason), /INTERNAL_ERROR.*client_max_body_size 0/);
});
