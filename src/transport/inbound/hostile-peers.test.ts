// How much memory and time an unauthenticated caller can take from a node, with every kind of
// security. Invalid bytes are in grpc-garbage.test.ts, and a cluster under all of this at once in
// test/transport/hostile-cluster.test.ts.

import assert from 'node:assert/strict';
import { type EventEmitter, once } from 'node:events';
import { readFileSync } from 'node:fs';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect as connectHttp2,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  type SecureClientSessionOptions,
} from 'node:http2';
import { connect as connectTcp, type Socket } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { connect as connectTls } from 'node:tls';
import { shortTimers } from '../../../test/support/short-timers.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { writeCertificates } from '../../cli/certificates/certificates.ts';
import type { NodeCalls } from '../../ports/calls.ts';
import { Lane } from '../../ports/transport.ts';
import { type BenchNode, transportBench } from '../../testing/contracts/transport/bench.ts';
import { grpcTransport, type NetworkTransport } from '../grpc.ts';
import { handshakeWith } from '../protocol/handshake.ts';
import { encodeHandshake } from '../rest/handshake-json.ts';
import type { NetworkTransportOptions } from '../shared/transport-options.ts';

const secret = { mode: 'shared-secret', secrets: ['the secret of this cluster, long'] } as const;

interface Target {
  readonly node: BenchNode;
  readonly transport: NetworkTransport;
  readonly host: string;
  readonly port: number;
}

/** A node whose timeouts for unauthenticated callers are 50 ms. It is closed with the test. */
async function openTarget(
  t: TestContext,
  options: NetworkTransportOptions = {},
  answers: Partial<NodeCalls> = {},
): Promise<Target> {
  const transport = grpcTransport({ connectTimeoutMs: 50, keepAliveMs: 10, seed: 1, ...options });
  const bench = transportBench({
    make: () => transport,
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  const node = await bench.node({ nodeId: 'a', answers });
  t.after(() => bench.close());
  const { hostname: host, port } = new URL(`http://${node.endpoint}`);
  return { node, transport, host, port: Number(port) };
}

const handshake = {
  ...{ 'kommander-cluster-id': 'contract', 'kommander-node-id': 'stranger' },
  ...{ 'kommander-incarnation': '1', 'kommander-start-id': 'one', 'kommander-peer-id': 'a' },
  ...{ 'kommander-lane': 'bulk', 'kommander-protocol-min': '2', 'kommander-protocol-max': '2' },
} as const;
const nonce = { 'kommander-nonce': 'a1'.repeat(16) };
const framesPath = '/kommander.v1.Raft/Stream';
const handshakePath = '/v1/raft/handshake';

/** Errors before it are what these tests are about. */
function closeOf(connection: EventEmitter): Promise<void> {
  return new Promise((resolve) => {
    connection.once('close', resolve);
  });
}

function openSession(
  t: TestContext,
  { node }: Target,
  options: SecureClientSessionOptions = {},
): ClientHttp2Session {
  const session = connectHttp2(`http://${node.endpoint}`, options);
  session.on('error', () => {}); // being thrown out is what these tests are about
  t.after(() => session.destroy());
  return session;
}

function post(
  session: ClientHttp2Session,
  to: string,
  headers: OutgoingHttpHeaders = {},
): ClientHttp2Stream {
  const stream = session.request(
    { ':method': 'POST', ':path': to, 'content-type': 'application/grpc', ...headers },
    { endStream: false },
  );
  stream.on('error', () => {});
  stream.resume();
  return stream;
}

function openSocket(t: TestContext, { host, port }: Target): Socket {
  const socket = connectTcp({ host, port });
  socket.on('error', () => {});
  socket.resume();
  t.after(() => socket.destroy());
  return socket;
}

test('a caller that never answers a challenge is disconnected and counted', async (t) => {
  const target = await openTarget(t, { security: secret });
  const session = openSession(t, target);
  const closed = closeOf(session);
  post(session, framesPath, { ...handshake, ...nonce });
  await closed;
  assert.equal(target.transport.stats().connectionsDropped, 1);
});

test('a handshake over REST that never ends is disconnected and counted', async (t) => {
  const target = await openTarget(t);
  const session = openSession(t, target);
  const closed = closeOf(session);
  post(session, handshakePath).write('{');
  await closed;
  assert.equal(target.transport.stats().connectionsDropped, 1);
});

test('a handshake over REST that is too long is refused and counted', async (t) => {
  const target = await openTarget(t);
  const session = openSession(t, target);
  const closed = closeOf(session);
  post(session, handshakePath).write(Buffer.alloc(4_097, ' '));
  await closed;
  assert.equal(target.transport.stats().peersRefused, 1);
});

for (const to of [framesPath, handshakePath]) {
  test(`a caller that is refused at ${to} and does not read the answer is disconnected`, async (t) => {
    const target = await openTarget(t);
    const session = openSession(t, target, { settings: { initialWindowSize: 0 } });
    const closed = closeOf(session);
    post(session, to, { ...handshake, 'kommander-cluster-id': 'another' }).end('{}');
    await closed;
    assert.equal(target.transport.stats().peersRefused, 1);
  });
}

test('a refused caller is disconnected even if it keeps another stream open', async (t) => {
  const target = await openTarget(t);
  const session = openSession(t, target);
  const closed = closeOf(session);
  post(session, '/grpc.health.v1.Health/Watch', { te: 'trailers' }).end(Buffer.alloc(5));
  post(session, framesPath, { ...handshake, 'kommander-cluster-id': 'another' });
  await closed;
});

/** Connections of HTTP/1.1 that hold their place: requests that begin and do not end. */
const slowRequests = {
  headers: 'GET /v1/raft/nodes HTTP/1.1\r\nhost: a\r\n',
  'a body': 'POST /v1/raft/join HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n{',
};
for (const [what, beginning] of Object.entries(slowRequests)) {
  test(`HTTP/1.1: a caller that never ends ${what} is disconnected and counted`, async (t) => {
    const target = await openTarget(t);
    const socket = openSocket(t, target);
    const closed = closeOf(socket);
    socket.write(beginning);
    await closed;
    assert.equal(target.transport.stats().peersMalformed, 1);
  });
}

test('TLS: a caller that sends nothing, or too slowly, is disconnected', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a', 'b'], hosts: [] });
  const file = (name: string): string => path.join(directory, name);
  const target = await openTarget(t, {
    // Honest handshakes need some of it.
    connectTimeoutMs: 1_000,
    security: {
      mode: 'mtls',
      ...{ certificateFile: file('a.pem'), keyFile: file('a.key'), caFile: file('ca.pem') },
    },
  });
  const { host, port, transport } = target;
  const silent = openSocket(t, target);
  const stranger = connectTls({ host, port, rejectUnauthorized: false });
  stranger.on('error', () => {});
  stranger.resume();
  const [cert, key, ca] = ['b.pem', 'b.key', 'ca.pem'].map((name) => readFileSync(file(name)));
  const slow = connectTls({ host, port, cert, key, ca, checkServerIdentity: () => undefined });
  slow.on('error', () => {});
  slow.resume();
  const closed = [silent, stranger, slow].map((socket) => closeOf(socket));
  slow.write(slowRequests.headers);
  await Promise.all(closed);
  const { connectionsDropped, peersRefused, peersMalformed } = transport.stats();
  assert.deepEqual([connectionsDropped, peersRefused, peersMalformed], [1, 1, 1]);
});

/** A frame of HTTP/2. */
function http2Frame(type: number, flags: number, streamId: number, payload: Uint8Array): Buffer {
  const frame = Buffer.alloc(9);
  frame.writeUIntBE(payload.byteLength, 0, 3);
  frame.writeUInt8(type, 3);
  frame.writeUInt8(flags, 4);
  frame.writeUInt32BE(streamId, 5);
  return Buffer.concat([frame, payload]);
}

const http2Preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
const emptySettings = http2Frame(4, 0, 0, Buffer.alloc(0));
/** `:method: GET`, `:scheme: http`, `:path: /`. */
const leastHeaders = Buffer.from([0x82, 0x86, 0x84]);
const floods: Readonly<Record<string, (round: number) => Buffer>> = {
  PINGs: () => http2Frame(6, 0, 0, Buffer.alloc(8)),
  settings: () => emptySettings,
  'streams that it takes back at once': (round) =>
    Buffer.concat([
      http2Frame(1, 5, 2 * round + 1, leastHeaders),
      http2Frame(3, 0, 2 * round + 1, Buffer.alloc(4)),
    ]),
  'headers without an end': (round) =>
    http2Frame(
      round === 0 ? 1 : 9,
      0,
      1,
      Buffer.concat([Buffer.from([0x40, 1, 0x61, 100]), Buffer.alloc(100, 'a')]),
    ),
  'streams beyond their number': (round) => http2Frame(1, 4, 2 * round + 1, leastHeaders),
};
for (const [what, frame] of Object.entries(floods)) {
  test(`a caller that sends a flood of ${what} and reads nothing is disconnected and counted (slow)`, async (t) => {
    const target = await openTarget(t);
    const socket = connectTcp({ host: target.host, port: target.port });
    socket.on('error', () => {});
    t.after(() => socket.destroy());
    const closed = closeOf(socket);
    socket.write(Buffer.concat([http2Preface, emptySettings]));
    for (let round = 0; !socket.destroyed && round < 1_000_000; round += 100) {
      const frames = Array.from({ length: 100 }, (_, at) => frame(round + at));
      if (!socket.write(Buffer.concat(frames)))
        await Promise.race([new Promise((resolve) => socket.once('drain', resolve)), closed]);
    }
    await closed;
    const { peersMalformed, connectionsDropped } = target.transport.stats();
    assert.equal(peersMalformed + connectionsDropped, 1);
  });
}

test('a caller that violates HTTP/2 is disconnected and counted', async (t) => {
  const target = await openTarget(t);
  const socket = openSocket(t, target);
  const closed = closeOf(socket);
  // Longer than any frame that was agreed on.
  socket.write(Buffer.concat([http2Preface, emptySettings, Buffer.alloc(9, 0xff)]));
  await closed;
  const counted = (): number => {
    const { peersMalformed, connectionsDropped } = target.transport.stats();
    return peersMalformed + connectionsDropped;
  };
  // On Windows the caller may see the end first.
  await until(() => counted() > 0);
  assert.equal(counted(), 1);
});

test('the requests that wait for a missing one are bounded in bytes', async (t) => {
  const target = await openTarget(t, { frameBytesMax: 65_536, keepAliveMs: 1_000 });
  const session = openSession(t, target);
  const closed = closeOf(session);
  const identity = { clusterId: 'contract', nodeId: 'b', incarnation: 1, startId: 'one' };
  const greeted = post(session, handshakePath);
  greeted.end(encodeHandshake({ ...handshakeWith('a', Lane.bulk, identity), nonce: undefined }));
  await closeOf(greeted);
  // Number 0 never comes. Nine of the largest are within the bound.
  for (let sequence = 1; sequence <= 10; sequence++)
    post(session, '/v1/raft/append-entries', { 'kommander-sequence': String(sequence) }).end(
      Buffer.alloc(8 * 65_536, ' '),
    );
  await closed;
  assert.equal(target.transport.stats().peersMalformed, 1);
});

test('unanswered requests beyond the limit are refused', async (t) => {
  const under = Promise.withResolvers<void>();
  let count = 0;
  const target = await openTarget(
    t,
    { connectTimeoutMs: 2_000 },
    {
      changeMembership() {
        count += 1;
        if (count === 256) under.resolve();
        return new Promise(() => {});
      },
    },
  );
  const join = (session: ClientHttp2Session): ClientHttp2Stream => {
    const stream = post(session, '/v1/raft/join');
    stream.end('{"nodeId":"b","partitionId":1}');
    return stream;
  };
  for (const session of [openSession(t, target), openSession(t, target)])
    for (let each = 0; each < 128; each++) join(session);
  await under.promise;
  const response = once(join(openSession(t, target)), 'response');
  const [headers] = (await response) as [IncomingHttpHeaders];
  assert.equal(headers[':status'], 429);
});

test('large unread answers do not block other calls on the same connection', async (t) => {
  const entryBytesMax = 1_048_576;
  const read = { index: 1, term: 1, answer: new Uint8Array(entryBytesMax) };
  const options = { connectTimeoutMs: 2_000, keepAliveMs: 1_000 };
  const target = await openTarget(t, options, { entryBytesMax, read: async () => read });
  const session = openSession(t, target);
  const ask = (method: string): ClientHttp2Stream => {
    const stream = session.request({
      ':method': 'POST',
      ':path': `/kommander.v1.Node/${method}`,
      'content-type': 'application/proto',
    });
    stream.on('error', () => {});
    return stream.end();
  };
  const large = Array.from({ length: 12 }, () => ask('Read'));
  await Promise.all(large.map((stream) => once(stream, 'response')));
  const small = ask('Members').resume();
  let status: unknown;
  small.on('response', (headers) => {
    status = headers[':status'];
  });
  await closeOf(small);
  assert.equal(status, 200);
});

test('an idle connection may stay for a minute, over HTTP/1.1 too', async (t) => {
  const { node } = await openTarget(t, { keepAliveMs: 1_000 });
  const { headers } = await fetch(`http://${node.endpoint}/v1/raft/status`);
  assert.equal(headers.get('keep-alive'), 'timeout=60');
});
