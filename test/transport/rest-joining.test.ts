// REST over a long link: frames that wait share a request, and the window of requests adds little
// to their time. The connections are real, and the peer answers by a virtual clock.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { constants, createServer, type Http2Session, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { seededRandom } from '../../src/base/random.ts';
import { type Frame, type FrameItem, Lane } from '../../src/ports/transport.ts';
import { transportBench } from '../../src/testing/contracts/transport/bench.ts';
import {
  appendFrame,
  numberedFrame,
  plainFrame,
  sampleItems,
} from '../../src/testing/contracts/transport/sample-frames.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import {
  batchRoute,
  decodeBatch,
  decodeItems,
  encodeItems,
  itemRoutes,
  routeOf,
} from '../../src/transport/rest/frame-json.ts';
import { encodeAnswer, handshakeRoute } from '../../src/transport/rest/handshake-json.ts';
import { joined, sortedByKind } from '../../src/transport/rest/joining.ts';
import { answerJson, readWholeBody } from '../../src/transport/rest/streams.ts';
import {
  type NetworkTransport,
  type NetworkTransportOptions,
  restTransport,
} from '../../src/transport/rest.ts';
import { until } from '../support/until.ts';

const roundTripMs = 100;
const { proposeResponse, appendEntries, propose, call, timeoutNow } = itemRoutes;

function sampleOf(route: string): FrameItem {
  return must(
    sampleItems.find((item) => routeOf(item) === route),
    'every kind has a sample',
  );
}

/** A node whose requests arrive at once, and are answered after a round trip. */
async function longLink(t: TestContext, takesBatches: boolean, options?: NetworkTransportOptions) {
  const time = virtualClock();
  const arrivals: { readonly item: FrameItem; readonly atMs: number }[] = [];
  const sizes: number[] = [];
  let session: Http2Session | undefined;
  const server = createServer().on(
    'stream',
    (stream: ServerHttp2Stream, { ':path': path = '' }) => {
      stream.on('error', () => {}); // the node closes with unanswered requests
      const take = (body: Uint8Array): void => {
        const accepted = { clusterId: 'contract', nodeId: 'b', incarnation: 1, protocolVersion: 2 };
        if (path === handshakeRoute)
          return answerJson(
            stream,
            200,
            encodeAnswer({ accepted, takesBatches: takesBatches || undefined }),
          );
        session = stream.session;
        sizes.push(body.byteLength);
        const frames =
          takesBatches && path === batchRoute ? decodeBatch(body) : [decodeItems(path, body)];
        for (const item of frames.flatMap(({ items }) => items))
          arrivals.push({ item, atMs: time.monotonicMs() });
        time.setTimer(roundTripMs, () => stream.respond({ ':status': 204 }, { endStream: true }));
      };
      readWholeBody(stream, () => true, take);
    },
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const bench = transportBench({
    make: () => restTransport({ seed: 1, keepAliveMs: 60_000, ...options }),
    listen: '127.0.0.1:0',
    clock: { ...time, defer: (work) => systemClock.defer(work) },
    outboxBytesMax: 0,
  });
  t.after(() => bench.close().then(() => server.close()));
  const node = await bench.node({ nodeId: 'a' });
  const transport = node.transport as NetworkTransport;
  transport.setPeer('b', `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await node.until(() => node.reachability.at(-1)?.isReachable === true);
  const received = async (): Promise<void> => {
    while (sizes.reduce((sum, size) => sum + size, 0) < transport.stats().bytesSent)
      await setImmediate();
  };
  const send = (frame: Frame): void => assert.ok(transport.send('b', Lane.bulk, frame));
  async function pass(ms: number): Promise<void> {
    await received();
    time.advance(ms);
    // The first PING may pass the answers.
    for (let count = 0; count < 2; count++) await new Promise((resolve) => session?.ping(resolve));
    await received();
  }
  // The node learns the round trip.
  send(numberedFrame(0));
  await pass(roundTripMs);
  arrivals.length = 0;
  return { time, arrivals, sizes, send, pass };
}

for (const [how, takesBatches, waitMsMax] of [
  ['with batches', true, 10],
  ['without batches', false, 20],
] as const) {
  test(`300 frames for each round trip wait for a small part of it, ${how} (slow)`, async (t) => {
    const { time, arrivals, send, pass } = await longLink(t, takesBatches);
    const routes = [proposeResponse, appendEntries, propose];
    const sentAtMs: number[] = [];
    for (let ms = 0; ms < 3 * roundTripMs; ms += 2) {
      for (let count = 0; count < 6; count++) {
        const partitionId = sentAtMs.push(time.monotonicMs()) - 1;
        const { items } = appendFrame(1, 1);
        const all = [sampleOf(proposeResponse), ...items, sampleOf(propose)];
        send({ timestamp: partitionId, items: all.map((item) => ({ ...item, partitionId })) });
      }
      await pass(2);
    }
    for (let ms = 0; ms < waitMsMax; ms += 2) await pass(2);
    for (const route of routes) {
      const own = arrivals.filter(({ item }) => routeOf(item) === route);
      const numbers = own.map(({ item }) => 'partitionId' in item && item.partitionId);
      assert.deepEqual(numbers, [...sentAtMs.keys()]);
      const waitMs = Math.max(...own.map(({ atMs }, at) => atMs - Number(sentAtMs[at])));
      assert.ok(waitMs <= waitMsMax, `${route} waits for ${waitMs} ms`);
    }
  });
}

test('8 MiB leave within one round trip, and 12 MiB do not (slow)', async (t) => {
  const { arrivals, send, pass } = await longLink(t, false);
  for (let index = 1; index <= 12; index++) send(appendFrame(index, 1_048_576));
  await pass(roundTripMs - 1);
  assert.equal(arrivals.length, 9);
  await pass(1);
  assert.equal(arrivals.length, 12);
});

test('a joined request is no larger than a frame may be', async (t) => {
  const { arrivals, sizes, send, pass } = await longLink(t, false, { frameBytesMax: 65_536 });
  for (let index = 1; index <= 40; index++) send(appendFrame(index, 10_000));
  await pass(roundTripMs / 2);
  assert.equal(arrivals.length, 40);
  assert.ok(Math.max(...sizes) <= 65_536);
});

test('a short queue drops nothing while the window has room', async (t) => {
  const { arrivals, send, pass } = await longLink(t, true, { outboxFramesMax: 1 });
  for (let number = 0; number < 32; number++) send(numberedFrame(number));
  await pass(0);
  assert.equal(arrivals.length, 32);
});

test('without batches, no item passes one of its kind, a call or a hand-over, and no entry its index', () => {
  const random = seededRandom(1);
  const routes = [proposeResponse, appendEntries, propose, call, timeoutNow];
  const sent = Array.from({ length: 200 }, () => ({
    route: String(routes[random.below(routes.length)]),
    body: Buffer.alloc(0),
  }));
  const sorted = sortedByKind(sent);
  const passes = sent.flatMap((earlier, at) =>
    sent
      .slice(at)
      .filter((later) => sorted.indexOf(later) < sorted.indexOf(earlier))
      .map((later) => `${later.route} ${earlier.route}`),
  );
  const allowed = [
    `${proposeResponse} ${appendEntries}`,
    `${proposeResponse} ${propose}`,
    `${appendEntries} ${propose}`,
  ];
  assert.deepEqual(new Set(passes), new Set(allowed));
});

test('items of every kind survive joining, and without batches get the latest timestamp', () => {
  for (const item of sampleItems) {
    const route = routeOf(item);
    const frames = [1, 2].map((timestamp) => ({ timestamp, items: [item] }));
    const group = frames.map(({ timestamp, items }) => ({
      route,
      body: Buffer.from(encodeItems(timestamp, items)),
    }));
    assert.deepEqual(decodeBatch(joined(group, true).body).map(plainFrame), frames.map(plainFrame));
    assert.equal(String(joined(group, false).body), encodeItems(2, [item, item]));
  }
});

test('a batch has only paths of items, and at most 64 damaged items in all', () => {
  const batchOf = (length: number, path: string): Buffer =>
    Buffer.from(JSON.stringify(Array(length).fill({ path, body: { timestamp: 1, items: [{}] } })));
  assert.equal(decodeBatch(batchOf(64, call)).length, 64);
  for (const body of [batchOf(65, call), batchOf(1, batchRoute), batchOf(1, handshakeRoute)])
    assert.throws(() => decodeBatch(body), { code: 'MALFORMED_MESSAGE' });
});

for (const [what, isRefusal, answer] of [
  ['status 404', true, (stream) => answerJson(stream, 404, '{}')],
  ['a reset', true, (stream) => stream.close(constants.NGHTTP2_REFUSED_STREAM)],
  ['status 502', false, (stream) => answerJson(stream, 502, '{}')],
  ['a lost connection', false, (stream) => stream.session?.destroy()],
] as [string, boolean, (stream: ServerHttp2Stream) => void][])
  test(`batches ${isRefusal ? 'end' : 'go on'} after ${what} (slow)`, async (t) => {
    let [batchCount, laterCount] = [0, 0];
    let first: Http2Session | undefined;
    const server = createServer().on('stream', (stream: ServerHttp2Stream, { ':path': path }) => {
      stream.on('error', () => {}).resume();
      const accepted = { clusterId: 'contract', nodeId: 'b', incarnation: 1, protocolVersion: 2 };
      if (path === handshakeRoute)
        return answerJson(stream, 200, encodeAnswer({ accepted, takesBatches: true }));
      first ??= stream.session;
      if (stream.session !== first) laterCount += 1;
      if (path === batchRoute && stream.session === first) return answer(stream);
      if (path === batchRoute) batchCount += 1;
      stream.respond({ ':status': 204 }, { endStream: true });
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const make = () => restTransport({ seed: 1 });
    const bench = transportBench({
      make,
      listen: '127.0.0.1:0',
      clock: systemClock,
      outboxBytesMax: 0,
    });
    t.after(() => bench.close().then(() => server.close()));
    const { transport } = await bench.node({ nodeId: 'a' });
    transport.setPeer('b', `127.0.0.1:${(server.address() as AddressInfo).port}`);
    await until(() => {
      transport.send('b', Lane.bulk, { timestamp: 1, items: [propose, call].map(sampleOf) });
      return laterCount > 0;
    });
    assert.equal(batchCount === 0, isRefusal);
  });
