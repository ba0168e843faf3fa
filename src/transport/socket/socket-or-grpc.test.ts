// Which way the frames of the default transport take: to peers that take no plain socket, through
// proxies, and when a peer is replaced by one of another kind. A gRPC transport stands for earlier
// releases, since its port is theirs.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { shortTimers } from '../../../test/support/short-timers.ts';
import { Lane } from '../../ports/transport.ts';
import { type BenchNode, transportBench } from '../../testing/contracts/transport/bench.ts';
import { numberedFrame } from '../../testing/contracts/transport/sample-frames.ts';
import { grpcTransport } from '../grpc.ts';
import { restTransport } from '../rest.ts';
import { type NetworkTransportOptions, socketTransport } from '../socket.ts';

const security = { mode: 'shared-secret', secrets: ['the secret of this cluster, long'] } as const;

/** Opens nodes that are patient enough for a busy machine, and are closed with the test. */
function nodesOf(t: TestContext) {
  const patient = { backoffMsMin: 5, backoffMsMax: 20, connectTimeoutMs: 60_000, seed: 1 };
  const bench = transportBench({
    ...{ make: socketTransport, listen: '127.0.0.1:0' },
    ...{ clock: shortTimers, outboxBytesMax: 0 },
  });
  return async (nodeId: string, make = socketTransport, options: NetworkTransportOptions = {}) => {
    const transport = make({ ...patient, security, ...options });
    t.after(() => transport.close());
    return { ...(await bench.open(transport, { nodeId })), transport };
  };
}

/** Passes connections on, unless they ask for a plain socket and it has `decline` for those. */
async function openProxy(t: TestContext, target: string) {
  const sockets = new Set<Socket>();
  const server = createServer((near) => {
    sockets.add(near.on('error', () => {}));
    near.once('data', (first: Buffer) => {
      const way = first.toString('latin1').startsWith('CONNECT ') ? 'socket' : 'http2';
      proxy.counts[way] += 1;
      if (way === 'socket' && proxy.decline !== undefined) return proxy.decline(near);
      const far = connect(Number(proxy.target.split(':')[1]), '127.0.0.1');
      sockets.add(far.on('error', () => {}).on('close', () => near.destroy()));
      far.write(first);
      near.on('close', () => far.destroy());
      near.pipe(far).pipe(near);
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const proxy = {
    endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    target,
    decline: undefined as ((socket: Socket) => void) | undefined,
    counts: { socket: 0, http2: 0 },
    cut() {
      for (const socket of sockets) socket.destroy();
    },
  };
  t.after(() => {
    proxy.cut();
    server.close();
  });
  return proxy;
}

const isReachable = (node: BenchNode): boolean => node.reachability.at(-1)?.isReachable === true;

const changesOf = ({ events }: BenchNode) =>
  events.flatMap(({ name, fields }) => (name === 'peer-transport-changed' ? [fields] : []));

/** Waits until `caller` reaches `called`, and until a frame has arrived in each lane. */
async function reach(caller: BenchNode, called: BenchNode, nodeId = 'b'): Promise<void> {
  await caller.until(() => isReachable(caller));
  const count = called.received.length;
  for (const lane of [Lane.control, Lane.bulk])
    assert.equal(caller.transport.send(nodeId, lane, numberedFrame(1)), true);
  await called.until(() => called.received.length === count + 2);
}

/** Cuts all connections, and waits until both lanes have new ones. */
async function reconnect(
  caller: BenchNode & { readonly transport: ReturnType<typeof socketTransport> },
  proxy: { cut(): void },
): Promise<void> {
  const count = caller.transport.stats().connectsSucceeded;
  proxy.cut();
  while (caller.transport.stats().connectsSucceeded < count + 2) await new Promise(setImmediate);
}

test('two nodes with the default transport use plain sockets only', async (t) => {
  const open = nodesOf(t);
  const [a, b] = [await open('a'), await open('b')];
  const proxy = await openProxy(t, b.endpoint);
  a.transport.setPeer('b', proxy.endpoint);
  await reach(a, b);
  assert.deepEqual(proxy.counts, { socket: 2, http2: 0 });
  assert.deepEqual([...a.events, ...b.events], []);
});

for (const [kind, make] of Object.entries({ gRPC: grpcTransport, REST: restTransport })) {
  test(`a node that keeps to ${kind} is asked for a socket once, and takes no offence`, async (t) => {
    const open = nodesOf(t);
    const authenticate = t.mock.fn(() => undefined as never);
    const [a, b] = [await open('a'), await open('b', make, { authenticate })];
    const proxy = await openProxy(t, b.endpoint);
    a.transport.setPeer('b', proxy.endpoint);
    await reach(a, b);
    assert.deepEqual(a.reachability, [{ peer: 'b', isReachable: true }]);
    assert.equal(a.transport.stats().connectsFailed, 0);
    const { peersRefused, peersMalformed, connectionsDropped } = b.transport.stats();
    assert.deepEqual([peersRefused, peersMalformed, connectionsDropped], [0, 0, 0]);
    assert.deepEqual(b.events, []);
    assert.equal(authenticate.mock.callCount(), 0);
    await reconnect(a, proxy);
    assert.deepEqual(proxy.counts, { socket: 2, http2: 4 });
    const reason = 'the peer was told to use gRPC or REST';
    const { endpoint } = proxy;
    assert.deepEqual(changesOf(a), [{ peer: 'b', endpoint, transport: 'grpc', reason }]);
  });

  test(`a node that keeps to ${kind} ignores the offer of a socket`, async (t) => {
    const open = nodesOf(t);
    const [a, b] = [await open('a', make), await open('b')];
    const proxy = await openProxy(t, b.endpoint);
    a.transport.setPeer('b', proxy.endpoint);
    await reach(a, b);
    assert.deepEqual(proxy.counts, { socket: 0, http2: 2 });
  });
}

test('a peer is followed through downgrades and upgrades at one address (slow)', async (t) => {
  const open = nodesOf(t);
  const a = await open('a');
  const proxy = await openProxy(t, '');
  for (const make of [socketTransport, grpcTransport, socketTransport, grpcTransport]) {
    const b = await open('b', make);
    proxy.target = b.endpoint;
    if (a.reachability.length === 0) a.transport.setPeer('b', proxy.endpoint);
    else await reconnect(a, proxy);
    await reach(a, b);
    assert.deepEqual(b.events, []);
  }
  assert.deepEqual(
    changesOf(a).map(({ transport }) => transport),
    ['grpc', 'socket', 'grpc'],
  );
});

const refusals: Readonly<Record<string, (socket: Socket) => void>> = {
  'answers with an error': (socket) => socket.write('HTTP/1.1 405 Not Allowed\r\n\r\n'),
  'opens a tunnel of its own': (socket) => socket.write('HTTP/1.1 200 OK\r\n\r\n'),
  'speaks only HTTP/2': (socket) => socket.write(Buffer.from('000000040000000000', 'hex')),
  'resets the connection': (socket) => socket.resetAndDestroy(),
};

for (const [how, decline] of Object.entries(refusals)) {
  test(`a proxy that ${how} gets gRPC, and is asked again when the peer restarts (slow)`, async (t) => {
    const open = nodesOf(t);
    const [a, b] = [await open('a'), await open('b')];
    const proxy = await openProxy(t, b.endpoint);
    proxy.decline = decline;
    a.transport.setPeer('b', proxy.endpoint);
    await reach(a, b);
    assert.equal(a.transport.stats().connectsFailed, 0);
    assert.match(String(changesOf(a)[0]?.reason), /between the nodes does not pass a plain socket/);
    await reconnect(a, proxy);
    // Each lane has asked at first, and after the peer's offer.
    assert.equal(proxy.counts.socket, 4);
    assert.deepEqual(b.events, []);
    proxy.decline = undefined;
    proxy.target = (await open('b')).endpoint;
    await reconnect(a, proxy);
    assert.equal(changesOf(a).at(-1)?.transport, 'socket');
  });
}

test('a proxy that keeps silent about a plain socket gets gRPC (slow)', async (t) => {
  const open = nodesOf(t);
  const [a, b] = [await open('a', socketTransport, { connectTimeoutMs: 800 }), await open('b')];
  const proxy = await openProxy(t, b.endpoint);
  proxy.decline = () => {};
  a.transport.setPeer('b', proxy.endpoint);
  await reach(a, b);
  assert.match(String(changesOf(a)[0]?.reason), /no answer within 200 ms/);
});

test('a socket that fails by accident does not leave a lane on gRPC', async (t) => {
  const open = nodesOf(t);
  const [a, b] = [await open('a'), await open('b')];
  const proxy = await openProxy(t, b.endpoint);
  for (const round of [0, 1]) {
    proxy.decline = (socket) => {
      proxy.decline = undefined;
      socket.destroy();
    };
    if (round === 0) a.transport.setPeer('b', proxy.endpoint);
    else await reconnect(a, proxy);
    await reach(a, b);
  }
  assert.deepEqual(proxy.counts, { socket: 6, http2: 2 });
  assert.deepEqual(changesOf(a), []);
});
