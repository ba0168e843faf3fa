// What clients cannot do to a node: send too much, come in too great numbers, stay too long, or
// call without being authorized. Over HTTP/2 and HTTP/1.1 alike.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer as createHttp1, request as requestHttp1 } from 'node:http';
import {
  type ClientHttp2Session,
  connect,
  createServer as createHttp2,
  type Http2Server,
  type IncomingHttpHeaders,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { create, toBinary } from '@bufbuild/protobuf';
import { until } from '../../../test/support/until.ts';
import { KommanderError } from '../../base/errors.ts';
import type { NodeCalls, ProposeAnswer, ProposeCall } from '../../ports/calls.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { type VirtualClock, virtualClock } from '../../testing/virtual-clock.ts';
import { NodeProposeRequestSchema } from '../generated/kommander/v1/client_pb.ts';
import { permittedCalls } from './caller-gate.ts';
import { type ClientCallsOptions, clientCalls } from './client-calls.ts';

const propose = '/kommander.v1.Node/Propose';
const status = '/kommander.v1.Node/Status';
const watch = '/grpc.health.v1.Health/Watch';
const answer: ProposeAnswer = { index: 7, term: 1, timestamp: 9, resultJson: undefined };

interface Bench extends AsyncDisposable {
  readonly clock: VirtualClock;
  readonly events: ObservedEvent[];
  readonly session: ClientHttp2Session;
  readonly http1Port: number;
  readonly http2: Http2Server;
}

interface Answer {
  readonly headers: IncomingHttpHeaders;
  readonly trailers: IncomingHttpHeaders;
  readonly body: Buffer;
}

async function openBench(
  answers: Partial<NodeCalls>,
  options: ClientCallsOptions = {},
): Promise<Bench> {
  const clock = virtualClock();
  const events: ObservedEvent[] = [];
  const context = {
    ...{ calls: fakeCalls(answers), clock },
    observer: (event: ObservedEvent) => events.push(event),
  };
  const calls = clientCalls(context, options);
  const http2 = createHttp2((request, response) => {
    if (!calls.tryHandle(request, response)) response.writeHead(404).end();
  });
  const http1 = createHttp1((request, response) => {
    if (!calls.tryHandle(request, response)) response.writeHead(404).end();
  });
  for (const server of [http1, http2]) {
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
  }
  const session = connect(`http://127.0.0.1:${(http2.address() as AddressInfo).port}`);
  session.on('error', () => {}); // its 'close' follows
  return {
    ...{ clock, events, session, http2, http1Port: (http1.address() as AddressInfo).port },
    async [Symbol.asyncDispose]() {
      session.destroy();
      http1.closeAllConnections();
      http1.close();
      http2.close();
      await Promise.all([once(http1, 'close'), once(http2, 'close')]);
    },
  };
}

/** One message with its prefix. */
function framed(message: Uint8Array, isCompressed = false): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt8(isCompressed ? 1 : 0);
  prefix.writeUInt32BE(message.byteLength, 1);
  return Buffer.concat([prefix, message]);
}

function proposal(dataBytes: number): Uint8Array {
  const data = new Uint8Array(dataBytes).fill(7);
  const request = create(NodeProposeRequestSchema, { partitionId: 1, type: 'kv', data });
  return toBinary(NodeProposeRequestSchema, request);
}

/** A gRPC call that ends by itself. */
async function call(
  { session }: Bench,
  path: string,
  body: Uint8Array = framed(new Uint8Array(0)),
  more: Readonly<Record<string, string>> = {},
): Promise<Answer> {
  const stream = session.request({
    ...{ ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers' },
    ...more,
  });
  stream.on('error', () => {}); // what has arrived is looked at
  let headers: IncomingHttpHeaders = {};
  let trailers: IncomingHttpHeaders = {};
  stream.on('response', (got) => {
    headers = got;
  });
  stream.on('trailers', (got: IncomingHttpHeaders) => {
    trailers = got;
  });
  const chunks: Buffer[] = [];
  stream.on('data', (chunk: Buffer) => chunks.push(chunk));
  stream.end(body);
  await once(stream, 'close');
  return { headers, trailers, body: Buffer.concat(chunks) };
}

/** A request with the Connect protocol over HTTP/1.1. */
async function callHttp1(
  { http1Port }: Bench,
  path: string,
  body: string,
): Promise<{ readonly status: number; readonly json: Record<string, unknown> }> {
  const headers = { 'content-type': 'application/json' };
  const request = requestHttp1({
    port: http1Port,
    host: '127.0.0.1',
    method: 'POST',
    path,
    headers,
  });
  request.on('error', () => {});
  request.end(body);
  const [response] = (await once(request, 'response')) as [import('node:http').IncomingMessage];
  const text = (await response.toArray()).join('');
  return { status: response.statusCode ?? 0, json: JSON.parse(text) as Record<string, unknown> };
}

/** Proposals that are held until the test lets them go. */
function heldProposals(): {
  readonly propose: NodeCalls['propose'];
  readonly calls: ProposeCall[];
  readonly finish: () => void;
  readonly arrived: (count: number) => Promise<void>;
} {
  const calls: ProposeCall[] = [];
  const end = Promise.withResolvers<void>();
  let told = (): void => {};
  return {
    calls,
    async propose(given) {
      calls.push(given);
      told();
      await end.promise;
      return answer;
    },
    finish: end.resolve,
    async arrived(count) {
      while (calls.length < count) {
        await new Promise<void>((resolve) => {
          told = resolve;
        });
      }
    },
  };
}

test('a request holds the largest entry, and not much more', async () => {
  const sizes: number[] = [];
  await using bench = await openBench({
    async propose({ data }) {
      sizes.push(data.byteLength);
      return answer;
    },
  });
  assert.equal((await call(bench, propose, framed(proposal(65_536)))).trailers['grpc-status'], '0');
  const data = Buffer.alloc(65_536, 7).toString('base64');
  const taken = await callHttp1(bench, propose, JSON.stringify({ partitionId: 1, data }));
  assert.deepEqual(taken, { status: 200, json: { index: '7', term: '1', timestamp: '9' } });
  const { trailers } = await call(bench, propose, framed(proposal(200_000)));
  assert.equal(trailers['grpc-status'], '8');
  assert.equal(trailers['kommander-code'], 'BODY_TOO_LARGE');
  const refused = await callHttp1(bench, propose, JSON.stringify({ padding: 'x'.repeat(200_000) }));
  assert.deepEqual([refused.status, refused.json.code], [429, 'resource_exhausted']);
  assert.equal(
    (await call(bench, status, framed(new Uint8Array(70_000)))).trailers['kommander-code'],
    'BODY_TOO_LARGE',
  );
  assert.deepEqual(sizes, [65_536, 65_536]);
});

test('a compressed request is refused, whatever it would become (slow)', async () => {
  await using bench = await openBench({ propose: async () => answer });
  const bomb = framed(gzipSync(Buffer.alloc(50_000_000)), true);
  const encoding = { 'grpc-encoding': 'gzip' };
  assert.equal((await call(bench, propose, bomb, encoding)).trailers['grpc-status'], '12');
});

test('beyond a number of calls the next one is refused, until one has ended', async () => {
  const held = heldProposals();
  await using bench = await openBench(held, { limits: { callsMax: 2 } });
  const under = [
    call(bench, propose, framed(proposal(1))),
    call(bench, propose, framed(proposal(1))),
  ];
  await held.arrived(2);
  const { trailers } = await call(bench, status);
  assert.equal(trailers['grpc-status'], '8');
  assert.equal(trailers['kommander-code'], 'QUEUE_FULL');
  assert.equal(trailers['kommander-details'], '{"callsMax":2}');
  held.finish();
  for (const { trailers: ended } of await Promise.all(under))
    assert.equal(ended['grpc-status'], '0');
  assert.equal((await call(bench, status)).trailers['grpc-status'], '0');
});

test('a call counts as long as the node works for it, though its client is gone', async () => {
  const held = heldProposals();
  await using bench = await openBench(held, { limits: { callsMax: 1 } });
  const stream = bench.session.request({
    ...{
      ':method': 'POST',
      ':path': propose,
      'content-type': 'application/grpc',
      te: 'trailers',
    },
  });
  stream.end(framed(proposal(1)));
  await held.arrived(1);
  stream.close(8);
  await once(stream, 'close');
  const aborted = held.calls[0]?.signal;
  assert.ok(aborted !== undefined);
  if (!aborted.aborted) await once(aborted, 'abort');
  assert.equal((await call(bench, status)).trailers['kommander-code'], 'QUEUE_FULL');
  held.finish();
  // The refused one above may be the one that still counts.
  await until(async () => (await call(bench, status)).trailers['grpc-status'] === '0');
});

test('the requests of all calls together are bounded', async () => {
  const held = heldProposals();
  const entryBytesMax = 1_000;
  await using bench = await openBench(
    { ...held, entryBytesMax },
    { limits: { bodyBytesHeldMax: 0 } },
  );
  const first = call(bench, propose, framed(proposal(60_000)));
  await held.arrived(1);
  const { trailers } = await call(bench, propose, framed(proposal(60_000)));
  assert.equal(trailers['kommander-code'], 'QUEUE_FULL');
  held.finish();
  assert.equal((await first).trailers['grpc-status'], '0');
  assert.equal((await call(bench, propose, framed(proposal(60_000)))).trailers['grpc-status'], '0');
});

test('beyond a number of streams the next one is refused', async () => {
  await using bench = await openBench({}, { limits: { streamsMax: 1 } });
  const headers = { ':method': 'POST', ':path': watch, 'content-type': 'application/grpc' };
  const first = bench.session.request({ ...headers, te: 'trailers' });
  first.on('error', () => {});
  first.end(framed(new Uint8Array(0)));
  await once(first, 'data');
  assert.equal((await call(bench, watch)).trailers['kommander-details'], '{"streamsMax":1}');
  const page = await call(bench, watch, Buffer.alloc(0), { 'content-type': 'text/html' });
  assert.equal(page.headers[':status'], 415);
  assert.equal((await call(bench, status)).trailers['grpc-status'], '0');
});

test('who watches the health hears of a change', async () => {
  let isReady = true;
  await using bench = await openBench({ isReady: () => isReady });
  const headers = { ':method': 'POST', ':path': watch, 'content-type': 'application/grpc' };
  const stream = bench.session.request({ ...headers, te: 'trailers' });
  stream.on('error', () => {});
  stream.end(framed(new Uint8Array(0)));
  const [serving] = (await once(stream, 'data')) as [Buffer];
  assert.deepEqual(serving, framed(Uint8Array.of(8, 1)));
  isReady = false;
  let heard: unknown;
  stream.once('data', (message) => {
    heard = message;
  });
  while (heard === undefined) {
    await bench.clock.run(1_000);
    await new Promise((resolve) => bench.session.ping(resolve));
  }
  assert.deepEqual(heard, framed(Uint8Array.of(8, 2)));
});

test('a client that does not send its request in time is hung up on', async () => {
  await using bench = await openBench({});
  const stream = bench.session.request({
    ...{ ':method': 'POST', ':path': status, 'content-type': 'application/grpc', te: 'trailers' },
  });
  stream.on('error', () => {});
  stream.write(Buffer.alloc(3));
  await once(bench.http2, 'request');
  const closed = once(stream, 'close');
  await bench.clock.run(60_000);
  await closed;
});

test('the deadline of a client ends the wait of its call', async () => {
  await using bench = await openBench({
    propose: ({ signal }) =>
      new Promise((_, reject) => {
        signal?.addEventListener('abort', () => {
          const cause: unknown = signal.reason;
          reject(new KommanderError('the caller aborted the wait', { code: 'ABORTED', cause }));
        });
      }),
  });
  const { trailers } = await call(bench, propose, framed(proposal(1)), { 'grpc-timeout': '20m' });
  assert.equal(trailers['grpc-status'], '4');
  assert.equal(trailers['kommander-code'], 'ABORTED');
  assert.equal(trailers['kommander-may-have-committed'], 'true');
});

test('a call is authorized by its whole body before anything of it is parsed', async () => {
  const seen: string[] = [];
  const proposed: ProposeCall[] = [];
  const answers: Partial<NodeCalls> = {
    async propose(given) {
      proposed.push(given);
      return answer;
    },
  };
  await using bench = await openBench(
    {},
    {
      admit(request, body) {
        seen.push(`${request.method} ${request.url} ${body.byteLength}`);
        if (request.headers['x-name'] === 'anna') return permittedCalls(fakeCalls(answers));
        throw new KommanderError('who are you?', { code: 'WRONG_NODE' });
      },
    },
  );
  const garbage = framed(Buffer.from('no message'));
  const refused = await call(bench, propose, garbage);
  assert.equal(refused.trailers['kommander-code'], 'WRONG_NODE');
  assert.equal(refused.trailers['grpc-message'], 'WRONG_NODE:%20who%20are%20you?');
  assert.equal((await callHttp1(bench, propose, '{')).json.message, 'WRONG_NODE: who are you?');
  assert.equal(proposed.length, 0);
  const body = framed(proposal(3));
  const taken = await call(bench, propose, body, { 'x-name': 'anna' });
  assert.equal(taken.trailers['grpc-status'], '0');
  assert.deepEqual(seen, [
    `POST ${propose} ${garbage.byteLength}`,
    `POST ${propose} 1`,
    `POST ${propose} ${body.byteLength}`,
  ]);
  assert.equal((await call(bench, '/grpc.health.v1.Health/Check')).trailers['grpc-status'], '0');
});

test('a bug of the node is in its log, and nothing of it in the answer', async () => {
  await using bench = await openBench({
    statusJson() {
      throw new TypeError('a secret');
    },
  });
  const { trailers } = await call(bench, status);
  assert.equal(trailers['kommander-code'], 'INTERNAL_ERROR');
  assert.ok(!JSON.stringify(trailers).includes('secret'));
  assert.match(String(bench.events[0]?.fields?.error), /TypeError: a secret/);
});
