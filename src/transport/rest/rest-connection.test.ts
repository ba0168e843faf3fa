// Requests of a node over REST, also to a server that accepts few at a time, answers out of order,
// and goes away.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  createServer as createHttp2Server,
  type ServerHttp2Session,
  type ServerHttp2Stream,
  type Settings,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { shortTimers } from '../../../test/support/short-timers.ts';
import { must } from '../../base/assert.ts';
import { type Frame, Lane } from '../../ports/transport.ts';
import { type TransportBench, transportBench } from '../../testing/contracts/transport/bench.ts';
import { appendFrame, numberedFrame } from '../../testing/contracts/transport/sample-frames.ts';
import type { NetworkTransport, NetworkTransportOptions } from '../grpc.ts';
import { restTransport } from '../rest.ts';
import { encodeAnswer, handshakeRoute } from './handshake-json.ts';
import { requestsUnderWayMax } from './requests.ts';
import { answerJson, readWholeBody } from './streams.ts';

function openBench(t: TestContext, options: NetworkTransportOptions = {}): TransportBench {
  const bench = transportBench({
    make: () => restTransport({ backoffMsMin: 5, backoffMsMax: 20, seed: 1, ...options }),
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  t.after(() => bench.close());
  return bench;
}

/** Heartbeats and calls in turn, which take a request each if the server takes no batches. */
function separateFrame(number: number): Frame {
  const call = { kind: 'call', requestId: number, topic: 't', bytes: new Uint8Array() } as const;
  return number % 2 === 0 ? numberedFrame(number) : { timestamp: number, items: [call] };
}

interface Posted {
  readonly stream: ServerHttp2Stream;
  readonly sequence: number;
  readonly byteLength: number;
}

/** A server that accepts every handshake, and leaves it to the test what it answers to items. */
async function openServer(t: TestContext, settings: Settings, take: (posted: Posted) => void) {
  const sessions: ServerHttp2Session[] = [];
  const server = createHttp2Server({ settings });
  server.on('session', (session) => {
    sessions.push(session);
    session.on('error', () => {});
  });
  server.on('stream', (stream: ServerHttp2Stream, headers) => {
    stream.on('error', () => {});
    const accepted = { clusterId: 'contract', nodeId: 'b', incarnation: 1, protocolVersion: 2 };
    const isGreeting = headers[':path'] === handshakeRoute;
    const sequence = Number(headers['kommander-sequence']);
    readWholeBody(
      stream,
      () => true,
      ({ byteLength }) => {
        if (isGreeting) answerJson(stream, 200, encodeAnswer({ accepted }));
        else take({ stream, sequence, byteLength });
      },
    );
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    for (const session of sessions) session.destroy();
    server.close();
  });
  return { server, sessions, endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}` };
}

test('a frame with many items arrives, however small the limit of a frame is', async (t) => {
  const bench = openBench(t, { frameBytesMax: 65_536 });
  const [a, b] = await bench.connectedPair('a', 'b');
  const items = Array.from({ length: 20 }, (_, i) => appendFrame(i + 1, 60_000).items).flat();
  assert.equal(a.transport.send('b', Lane.bulk, { timestamp: 1, items }), true);
  await Promise.race([
    b.until(() => b.items().length === items.length),
    b.until(() => b.events.some(({ name }) => name === 'peer-malformed')),
  ]);
  assert.equal(b.items().length, items.length);
});

test('a server that accepts one request at a time gets all of them in order (slow)', async (t) => {
  const bench = openBench(t);
  const numbers: number[] = [];
  const { endpoint } = await openServer(t, { maxConcurrentStreams: 1 }, ({ stream, sequence }) => {
    numbers.push(sequence);
    stream.respond({ ':status': 204 }, { endStream: true });
  });
  const a = await bench.node({ nodeId: 'a' });
  a.transport.setPeer('b', endpoint);
  await a.until(() => a.reachability.at(-1)?.isReachable === true);
  for (let i = 0; i < 100; i++)
    assert.equal(a.transport.send('b', Lane.control, separateFrame(i)), true);
  assert.equal(a.transport.send('b', Lane.control, appendFrame(1, 3_000_000)), true);
  while (numbers.length < 101) await bench.nextTurn();
  assert.deepEqual(
    numbers,
    Array.from({ length: 101 }, (_, i) => i),
  );
  assert.deepEqual(
    a.reachability.map(({ isReachable }) => isReachable),
    [true],
  );
});

test('the queue is bounded within a frame, too', async (t) => {
  const bench = openBench(t, { outboxFramesMax: 4 });
  let postedCount = 0;
  const { endpoint } = await openServer(t, {}, () => {
    postedCount += 1;
  });
  const a = await bench.node({ nodeId: 'a' });
  a.transport.setPeer('b', endpoint);
  await a.until(() => a.reachability.at(-1)?.isReachable === true);
  const items = Array.from({ length: 200 }, (_, i) => separateFrame(i).items).flat();
  assert.equal(a.transport.send('b', Lane.control, { timestamp: 1, items }), false);
  while (postedCount < requestsUnderWayMax) await bench.nextTurn();
  const { framesDropped } = (a.transport as NetworkTransport).stats();
  assert.equal(framesDropped, items.length - requestsUnderWayMax - 4);
});

test('requests may be answered in any order, and GOAWAY ends the connection', async (t) => {
  const bench = openBench(t);
  let waiting: Posted[] = [];
  let answeredCount = 0;
  const { endpoint, sessions } = await openServer(t, {}, (posted) => {
    waiting.push(posted);
    if (waiting.length < 16) return;
    for (const { stream } of waiting.reverse())
      stream.respond({ ':status': 204 }, { endStream: true });
    answeredCount += waiting.length;
    waiting = [];
  });
  const a = await bench.node({ nodeId: 'a' });
  a.transport.setPeer('b', endpoint);
  await a.until(() => a.reachability.at(-1)?.isReachable === true);
  for (let i = 0; i < 160; i++)
    assert.equal(a.transport.send('b', Lane.control, separateFrame(i)), true);
  while (answeredCount < 160) await bench.nextTurn();
  must(sessions[0], 'a node opens two connections').goaway();
  await a.until(() => a.reachability.at(-1)?.isReachable === false);
  await a.until(() => a.reachability.at(-1)?.isReachable === true);
});

test('an answer to a large request is read before the whole request is sent', async (t) => {
  const bench = openBench(t, { frameBytesMax: 16_777_216 });
  const { endpoint, server } = await openServer(t, {}, () => {});
  server.prependListener('stream', (stream: ServerHttp2Stream, headers) => {
    if ('kommander-sequence' in headers) answerJson(stream, 413, '{}');
  });
  const a = await bench.node({ nodeId: 'a' });
  a.transport.setPeer('b', endpoint);
  await a.until(() => a.reachability.at(-1)?.isReachable === true);
  assert.equal(a.transport.send('b', Lane.bulk, appendFrame(1, 12_000_000)), true);
  const reasons = (): unknown[] =>
    a.events.filter(({ name }) => name === 'peer-unreachable').map(({ fields }) => fields.reason);
  await a.until(() => reasons().length > 0);
  assert.match(String(reasons()[0]), /HTTP status 413/);
});
