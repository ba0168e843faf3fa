// The life of a lane: connections that replace others, that are lost during an attempt to connect, and what they leave.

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
import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { seededRandom } from '../../base/random.ts';
import type { Clock } from '../../ports/clock.ts';
import { Lane, type TransportContext } from '../../ports/transport.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { appendFrame, numberedFrame } from '../../testing/contracts/transport/sample-frames.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { FrameEncoder } from '../frames/frame-encoder.ts';
import { openGrpcLink } from '../grpc/grpc-connection.ts';
import { acceptedEvent, prefixBytes } from '../grpc/grpc-framing.ts';
import type { AcceptedHandshake } from '../protocol/handshake.ts';
import { encodeAnswer, handshakeRoute } from '../rest/handshake-json.ts';
import { openRestLink } from '../rest/rest-connection.ts';
import { answerJson } from '../rest/streams.ts';
import { ConnectQueue } from '../shared/connect-queue.ts';
import { type NetworkNode, zeroCounters } from '../shared/network-node.ts';
import { RefusalLog } from '../shared/refusal-log.ts';
import { SessionMonitor } from '../shared/session-monitor.ts';
import { checkedOptions } from '../shared/transport-options.ts';
import { PeerAddresses } from './peer-addresses.ts';
import { type LaneTarget, type LinkEvents, type OpenLink, PeerLane } from './peer-lane.ts';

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
    connects: new ConnectQueue(clock, seededRandom(1)),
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

interface FakeLink {
  readonly events: LinkEvents;
  state: 'open' | 'finishing' | 'closed';
  sentCount: number;
}

/** A lane over links that do what the test says. */
function openLane() {
  const clock = virtualClock();
  const links: FakeLink[] = [];
  const told: boolean[] = [];
  const lane = new PeerLane(nodeWith(clock), {
    target: targetAt('127.0.0.1:1'),
    openLink(_node, _target, events) {
      const link: FakeLink = { events, state: 'open', sentCount: 0 };
      links.push(link);
      return {
        trySend() {
          link.sentCount += 1;
          return true;
        },
        waitingCount: 0,
        finish() {
          link.state = 'finishing';
        },
        close() {
          link.state = 'closed';
        },
      };
    },
    onChange: ({ isReady }) => told.push(isReady),
  });
  const link = (at: number): FakeLink => must(links[at], `link ${at} was opened`);
  return { clock, lane, links, link, told };
}

test('a lane that is renewed during a handshake does another one, since the first used old credentials', () => {
  const { lane, links, link, told } = openLane();
  lane.wake();
  lane.renew();
  link(0).events.accepted(answer);
  assert.equal(links.length, 2);
  lane.renew();
  link(1).events.accepted(answer);
  assert.equal(links.length, 3);
  lane.renew();
  link(2).events.refused(new KommanderError('an old secret', { code: 'NOT_AUTHENTICATED' }));
  assert.equal(links.length, 4);
  link(3).events.accepted(answer);
  assert.equal(links.length, 4);
  assert.equal(lane.trySend(numberedFrame(1)), true);
  assert.equal(link(3).sentCount, 1);
  assert.deepEqual(
    links.map(({ state }) => state),
    ['finishing', 'finishing', 'closed', 'open'],
  );
  assert.deepEqual(told, [true]);
});

test('the loss of a connection is reported even if it was about to be replaced', () => {
  const { clock, lane, links, link, told } = openLane();
  lane.wake();
  link(0).events.accepted(answer);
  lane.renew();
  link(0).events.lost('gone');
  assert.equal(lane.trySend(numberedFrame(1)), false);
  link(1).events.accepted(answer);
  assert.deepEqual(told, [true, false, true]);
  lane.close();
  assert.deepEqual(
    links.map(({ state }) => state),
    ['closed', 'closed'],
  );
  assert.equal(clock.timerCount, 0);
});

test('when the peer was restarted, the loss of the old connection is reported before the new one is used', () => {
  const { lane, link, told } = openLane();
  lane.wake();
  link(0).events.accepted(answer);
  lane.renew();
  link(1).events.accepted({ ...answer, incarnation: 2 });
  assert.deepEqual(told, [true, false, true]);
});

test('a lane that is closed while it is renewed leaves no link and no timer', () => {
  const { clock, lane, links, link, told } = openLane();
  lane.wake();
  link(0).events.accepted(answer);
  lane.renew();
  lane.close();
  lane.renew();
  lane.wake();
  link(1).events.accepted(answer);
  link(0).events.lost('late');
  assert.deepEqual(
    links.map(({ state }) => state),
    ['closed', 'closed'],
  );
  assert.equal(clock.timerCount, 0);
  assert.deepEqual(told, [true]);
});

test('a connection that is going away is used until a new one has replaced it, and is not replaced while it is new', () => {
  const { clock, lane, links, link, told } = openLane();
  lane.wake();
  link(0).events.accepted(answer);
  link(0).events.retiring();
  assert.equal(links.length, 1);
  clock.advance(1_000);
  link(0).events.retiring();
  link(0).events.retiring();
  assert.equal(links.length, 2);
  assert.equal(lane.trySend(numberedFrame(1)), true);
  assert.equal(link(0).sentCount, 1);
  link(1).events.accepted(answer);
  link(0).events.lost('its end');
  assert.deepEqual([link(0).state, link(1).state], ['finishing', 'open']);
  assert.deepEqual(told, [true]);
});

/** An accepted link to a server that does what `answer` says with its streams, and the session that it has there. */
async function openLinkTo(
  t: TestContext,
  openLink: OpenLink,
  answer: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void,
) {
  const server = createHttp2Server();
  const session = Promise.withResolvers<ServerHttp2Session>();
  server.on('session', session.resolve);
  server.on('stream', (stream, headers) => {
    stream.on('error', () => {}); // a link that is closed resets it
    answer(stream, headers);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const node = nodeWith(systemClock);
  t.after(() => {
    node.sessions.close();
    server.close();
  });
  const accepted = Promise.withResolvers<void>();
  const retiring = Promise.withResolvers<void>();
  const target = targetAt(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  const link = openLink(node, target, {
    accepted: () => accepted.resolve(),
    refused: accepted.reject,
    retiring: () => retiring.resolve(),
    lost: (reason) => accepted.reject(new Error(reason)),
  });
  await accepted.promise;
  return { node, link, retiring: retiring.promise, ended: once(await session.promise, 'close') };
}

const timeout = 10_000;

test('a gRPC link that finishes closes its session even if the peer does not read everything', {
  timeout,
}, async (t) => {
  const streams: ServerHttp2Stream[] = [];
  const { node, link, ended } = await openLinkTo(t, openGrpcLink, (stream) => {
    streams.push(stream);
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' });
    stream.write(acceptedEvent({ clusterId: 'cluster', nodeId: 'b', incarnation: 1 }, 2));
  });
  for (let count = 0; count < 4; count++)
    assert.equal(link.trySend(appendFrame(1, 1_000_000), undefined), true);
  const { waitingCount } = link;
  assert.ok(waitingCount > 0);
  link.finish();
  must(streams[0], 'the link has a stream').close();
  await ended;
  assert.equal(node.counters.framesDropped, waitingCount);
});

test('a REST link that finishes closes its session even if the peer does not answer a request', {
  timeout,
}, async (t) => {
  const { link, ended } = await openLinkTo(t, openRestLink, (stream, headers) => {
    const isGreeting = headers[':path'] === handshakeRoute;
    const accepted = { clusterId: 'cluster', nodeId: 'b', incarnation: 1, protocolVersion: 2 };
    if (isGreeting) answerJson(stream, 200, encodeAnswer({ accepted }));
    else answerJson(stream, 503, '{}');
  });
  assert.equal(link.trySend(numberedFrame(1), undefined), true);
  link.finish();
  await ended;
});

test('a gRPC link keeps sending while its connection is going away', { timeout }, async (t) => {
  const arrived = Promise.withResolvers<void>();
  const { link, retiring, ended } = await openLinkTo(t, openGrpcLink, (stream) => {
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' });
    stream.write(acceptedEvent({ clusterId: 'cluster', nodeId: 'b', incarnation: 1 }, 2));
    stream.session?.goaway();
    stream.on('data', () => arrived.resolve());
    stream.on('end', () => stream.end());
  });
  await retiring;
  assert.equal(link.trySend(numberedFrame(1), undefined), true);
  await arrived.promise;
  link.finish();
  await ended;
});
