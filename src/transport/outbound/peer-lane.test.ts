// The life of a lane: connections that replace others, that are lost during an attempt to connect,
// and what they leave.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  createServer as createHttp2Server,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { shortTimers } from '../../../test/support/short-timers.ts';
import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { seededRandom } from '../../base/random.ts';
import type { Clock } from '../../ports/clock.ts';
import { Lane, type TransportContext } from '../../ports/transport.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { appendFrame, numberedFrame } from '../../testing/contracts/transport/sample-frames.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { FrameEncoder } from '../frames/frame-encoder.ts';
import { connectGrpc } from '../grpc/grpc-connection.ts';
import type { AcceptedHandshake } from '../protocol/handshake.ts';
import { encodeAnswer, handshakeRoute } from '../rest/handshake-json.ts';
import { connectRest } from '../rest/rest-connection.ts';
import { answerJson } from '../rest/streams.ts';
import { ConnectQueue } from '../shared/connect-queue.ts';
import { type NetworkNode, zeroCounters } from '../shared/network-node.ts';
import { RefusalLog } from '../shared/refusal-log.ts';
import { SessionMonitor } from '../shared/session-monitor.ts';
import { checkedOptions } from '../shared/transport-options.ts';
import { acceptedEvent, prefixBytes } from '../stream/grpc-framing.ts';
import { PeerAddresses } from './peer-addresses.ts';
import {
  type ConnectionEvents,
  type FrameSender,
  type LaneTarget,
  type OpenConnection,
  PeerLane,
} from './peer-lane.ts';

const answer: AcceptedHandshake = {
  clusterId: 'cluster',
  nodeId: 'b',
  incarnation: 1,
  protocolVersion: 2,
};

function nodeWith(clock: Clock): NetworkNode {
  const context: TransportContext = {
    identity: { clusterId: 'cluster', nodeId: 'a', incarnation: 1, startId: 'one' },
    listen: '127.0.0.1:0',
    clock,
    observer: () => {},
    calls: fakeCalls(),
    receive: () => {},
    reachable: () => {},
    refused: () => {},
  };
  const settings = checkedOptions({ seed: 1 });
  const { frameBytesMax } = settings;
  return {
    context,
    settings,
    counters: zeroCounters(),
    encoder: new FrameEncoder({
      frameBytesMax,
      frameBytesTarget: frameBytesMax,
      headroomBytes: prefixBytes,
    }),
    connectQueue: new ConnectQueue(clock, seededRandom(1)),
    sessions: new SessionMonitor(clock, settings.keepAliveMs),
    random: seededRandom(1),
    refusals: new RefusalLog(clock, () => {}),
    security: { tls: undefined, secrets: undefined, requests: undefined, close: () => {} },
  };
}

const targetAt = (endpoint: string): LaneTarget => ({
  peer: 'b',
  endpoint,
  lane: Lane.bulk,
  addresses: new PeerAddresses(),
});

interface FakeConnection {
  readonly events: ConnectionEvents;
  state: 'open' | 'finishing' | 'closed';
  sentCount: number;
  accept(answer: AcceptedHandshake): void;
}

/** A lane over connections that do what the test says. */
function openLane() {
  const clock = virtualClock();
  const connections: FakeConnection[] = [];
  const told: boolean[] = [];
  const lane = new PeerLane(nodeWith(clock), {
    target: targetAt('127.0.0.1:1'),
    openConnection(_node, _target, events) {
      const sender: FrameSender = {
        trySend() {
          connection.sentCount += 1;
          return true;
        },
        waitingCount: 0,
      };
      const connection: FakeConnection = {
        events,
        state: 'open',
        sentCount: 0,
        accept: (accepted) => events.onAccepted(accepted, sender),
      };
      connections.push(connection);
      return {
        finish() {
          connection.state = 'finishing';
        },
        close() {
          connection.state = 'closed';
        },
      };
    },
    onChange: ({ isReady }) => told.push(isReady),
  });
  const connection = (at: number): FakeConnection =>
    must(connections[at], `connection ${at} was opened`);
  return { clock, lane, connections, connection, told };
}

test('a lane that is renewed during a handshake does another one, since the first used old credentials', () => {
  const { lane, connections, connection, told } = openLane();
  lane.wake();
  lane.renew();
  connection(0).accept(answer);
  assert.equal(connections.length, 2);
  lane.renew();
  connection(1).accept(answer);
  assert.equal(connections.length, 3);
  lane.renew();
  connection(2).events.onRefused(
    new KommanderError('an old secret', { code: 'NOT_AUTHENTICATED' }),
  );
  assert.equal(connections.length, 4);
  connection(3).accept(answer);
  assert.equal(connections.length, 4);
  assert.equal(lane.trySend(numberedFrame(1)), true);
  assert.equal(connection(3).sentCount, 1);
  assert.deepEqual(
    connections.map(({ state }) => state),
    ['finishing', 'finishing', 'closed', 'open'],
  );
  assert.deepEqual(told, [true]);
});

test('the loss of a connection is reported even if it was about to be replaced', () => {
  const { clock, lane, connections, connection, told } = openLane();
  lane.wake();
  connection(0).accept(answer);
  lane.renew();
  connection(0).events.onLost('gone');
  assert.equal(lane.trySend(numberedFrame(1)), false);
  connection(1).accept(answer);
  assert.deepEqual(told, [true, false, true]);
  lane.close();
  assert.deepEqual(
    connections.map(({ state }) => state),
    ['closed', 'closed'],
  );
  assert.equal(clock.timerCount, 0);
});

test('when the peer was restarted, the loss of the old connection is reported before the new one is used', () => {
  const { lane, connection, told } = openLane();
  lane.wake();
  connection(0).accept(answer);
  lane.renew();
  connection(1).accept({ ...answer, incarnation: 2 });
  assert.deepEqual(told, [true, false, true]);
});

test('a lane that is closed while it is renewed leaves no connection and no timer', () => {
  const { clock, lane, connections, connection, told } = openLane();
  lane.wake();
  connection(0).accept(answer);
  lane.renew();
  lane.close();
  lane.renew();
  lane.wake();
  connection(1).accept(answer);
  connection(0).events.onLost('late');
  assert.deepEqual(
    connections.map(({ state }) => state),
    ['closed', 'closed'],
  );
  assert.equal(clock.timerCount, 0);
  assert.deepEqual(told, [true]);
});

test('a connection that is going away is used until a new one has replaced it, and is not replaced while it is new', () => {
  const { clock, lane, connections, connection, told } = openLane();
  lane.wake();
  connection(0).accept(answer);
  connection(0).events.onGoAway();
  assert.equal(connections.length, 1);
  clock.advance(1_000);
  connection(0).events.onGoAway();
  connection(0).events.onGoAway();
  assert.equal(connections.length, 2);
  assert.equal(lane.trySend(numberedFrame(1)), true);
  assert.equal(connection(0).sentCount, 1);
  connection(1).accept(answer);
  connection(0).events.onLost('its end');
  assert.deepEqual([connection(0).state, connection(1).state], ['finishing', 'open']);
  assert.deepEqual(told, [true]);
});

/**
 * An accepted connection to a server that does what `answer` says with its streams, and the session
 * that it has there.
 */
async function connectTo(
  t: TestContext,
  openConnection: OpenConnection,
  answer: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void,
) {
  const server = createHttp2Server();
  const session = Promise.withResolvers<ServerHttp2Session>();
  server.on('session', session.resolve);
  server.on('stream', (stream: ServerHttp2Stream, headers) => {
    stream.on('error', () => {}); // a connection that is closed resets it
    answer(stream, headers);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const node = nodeWith(shortTimers);
  t.after(() => {
    node.sessions.close();
    server.close();
  });
  const accepted = Promise.withResolvers<FrameSender>();
  const retiring = Promise.withResolvers<void>();
  const target = targetAt(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  const connection = openConnection(node, target, {
    onAccepted: (_answer, sender) => accepted.resolve(sender),
    onRefused: accepted.reject,
    onGoAway: () => retiring.resolve(),
    onLost: (reason) => accepted.reject(new Error(reason)),
  });
  return {
    sender: await accepted.promise,
    node,
    connection,
    retiring: retiring.promise,
    ended: once(await session.promise, 'close'),
  };
}

test('a gRPC connection that finishes closes its session even if the peer does not read everything', async (t) => {
  const streams: ServerHttp2Stream[] = [];
  const { node, connection, sender, ended } = await connectTo(t, connectGrpc, (stream) => {
    streams.push(stream);
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' });
    stream.write(acceptedEvent({ clusterId: 'cluster', nodeId: 'b', incarnation: 1 }, 2));
  });
  for (let count = 0; count < 4; count++)
    assert.equal(sender.trySend(appendFrame(1, 1_000_000), undefined), true);
  const { waitingCount } = sender;
  assert.ok(waitingCount > 0);
  connection.finish();
  must(streams[0], 'the connection has a stream').close();
  await ended;
  assert.equal(node.counters.framesDropped, waitingCount);
});

test('a REST connection that finishes closes its session even if the peer does not answer a request', async (t) => {
  const { connection, sender, ended } = await connectTo(t, connectRest, (stream, headers) => {
    const isGreeting = headers[':path'] === handshakeRoute;
    const accepted = { clusterId: 'cluster', nodeId: 'b', incarnation: 1, protocolVersion: 2 };
    if (isGreeting) answerJson(stream, 200, encodeAnswer({ accepted }));
    else answerJson(stream, 503, '{}');
  });
  assert.equal(sender.trySend(numberedFrame(1), undefined), true);
  connection.finish();
  await ended;
});

test('a gRPC connection keeps sending while its session is going away', async (t) => {
  const arrived = Promise.withResolvers<void>();
  const { connection, sender, retiring, ended } = await connectTo(t, connectGrpc, (stream) => {
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' });
    stream.write(acceptedEvent({ clusterId: 'cluster', nodeId: 'b', incarnation: 1 }, 2));
    stream.session?.goaway();
    stream.on('data', () => arrived.resolve());
    stream.on('end', () => stream.end());
  });
  await retiring;
  assert.equal(sender.trySend(numberedFrame(1), undefined), true);
  await arrived.promise;
  connection.finish();
  await ended;
});
