// Requests on the network: who is believed, what a user learns of a mistake, and the limits. The
// transport contract shows that they are answered.

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import {
  connect,
  createSecureServer,
  createServer,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo, Server } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { testCertificates } from '../../../test/support/certificates.ts';
import { must } from '../../base/assert.ts';
import { fingerprintOf } from '../../net/tls/certificate-owner.ts';
import type { Clock } from '../../ports/clock.ts';
import { directRequestBytesMax, noClusterId } from '../../ports/transport.ts';
import { type BenchNodeOptions, transportBench } from '../../testing/contracts/transport/bench.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { grpcTransport } from '../grpc.ts';
import { openSecretRing } from '../security/secret-ring.ts';
import type { SecurityOptions } from '../security/security-options.ts';
import { answeringMax } from './request-handler.ts';
import {
  askRoute,
  digestOf,
  introduceRoute,
  nodeIdHeader,
  replyProof,
  requestProof,
} from './request-wire.ts';

const sent = Uint8Array.of(1, 2, 3);
const shared = { mode: 'shared-secret', secrets: ['s'.repeat(32)] } as const;
const introduction = { ':path': introduceRoute, [nodeIdHeader]: 'a' };

/**
 * A node that answers with the request. Its time stands still, so no limit of time is reached by
 * accident.
 */
async function open(
  t: TestContext,
  wish: BenchNodeOptions & { security?: SecurityOptions | undefined; clock?: Clock },
) {
  const { security, clock = virtualClock({ wallMs: systemClock.wallMs() }) } = wish;
  const make = () => grpcTransport({ keepAliveMs: 60_000, ...(security && { security }) });
  const bench = transportBench({ make, listen: '127.0.0.1:0', clock, outboxBytesMax: 0 });
  t.after(() => bench.close());
  const askers: string[] = [];
  const answer = async (from: string, bytes: Uint8Array) => {
    askers.push(from);
    return bytes;
  };
  return { ...(await bench.node({ answer, ...wish })), askers };
}

async function listen(t: TestContext, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

interface Message {
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** A connection for requests that are written by hand. */
function caller(t: TestContext, endpoint: string) {
  const session = connect(`http://${endpoint}`).on('error', () => {});
  t.after(() => session.destroy());
  async function post(sent: OutgoingHttpHeaders, body?: Uint8Array): Promise<Message> {
    const stream = session.request({ ':method': 'POST', ...sent }).end(body);
    const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders];
    return { headers, body: await buffer(stream) };
  }
  return { session, post };
}

/** A server in place of a node. */
function standIn(t: TestContext, respond: (request: Message) => Promise<Message>): Promise<string> {
  const server = createServer().on('stream', (stream: ServerHttp2Stream, headers) => {
    const chunks: Buffer[] = [];
    stream.on('error', () => {}).on('data', (chunk: Buffer) => chunks.push(chunk));
    stream.on('end', () => {
      void respond({ headers, body: Buffer.concat(chunks) }).then((response) => {
        stream.respond(response.headers);
        stream.end(response.body);
      });
    });
  });
  return listen(t, server);
}

test('a request between nodes with different security fails with advice, and does not arrive (slow)', async (t) => {
  const [ours, theirs] = [await testCertificates(t, ['a', 'b']), await testCertificates(t, ['a'])];
  const pinOf = (name: string) =>
    fingerprintOf(new X509Certificate(readFileSync(ours(name).certificateFile)));
  const pinned = (name: string, pins: Record<string, string>): SecurityOptions => {
    const { certificateFile, keyFile } = ours(name);
    return { mode: 'mtls', certificateFile, keyFile, pins };
  };
  const pins = { a: pinOf('a'), b: pinOf('b'), client: pinOf('client') };
  const mutual = { mode: 'mtls', ...ours('b') } as const;
  const [refused, failed] = ['NOT_AUTHENTICATED', 'TRANSPORT_FAILED'];
  for (const [asking, asked, code, message] of [
    [undefined, shared, refused, /same security/],
    [shared, undefined, refused, /has no shared secret/],
    [{ ...shared, secrets: ['t'.repeat(32)] }, shared, refused, /the same one/],
    [{ mode: 'mtls', ...theirs('a') }, mutual, refused, /check the certificates/],
    [pinned('client', pins), mutual, refused, /not to node a/],
    [pinned('client', pins), pinned('b', pins), refused, /not to node a/],
    [pinned('a', pins), pinned('a', pins), refused, /not to node b/],
    [pinned('a', { a: pins.a }), mutual, refused, /not in pins/],
    [pinned('a', pins), pinned('b', { b: pins.b }), failed, /trusts this node's certificate/],
    [undefined, mutual, failed, /same security/],
    [pinned('a', pins), undefined, failed, /same security/],
  ] as const) {
    const a = await open(t, { nodeId: 'a', security: asking });
    const b = await open(t, { nodeId: 'b', security: asked });
    a.events.length = 0;
    await assert.rejects(a.ask(b.endpoint, sent), { code, message });
    assert.deepEqual([b.askers, a.events], [[], []]);
  }
});

test('a node whose pins list only the others can ask itself (slow)', async (t) => {
  const { certificateFile, keyFile } = (await testCertificates(t, ['a']))('a');
  const pins = { b: `sha256/${Buffer.alloc(32).toString('base64')}` };
  const a = await open(t, {
    nodeId: 'a',
    security: { mode: 'mtls', certificateFile, keyFile, pins },
  });
  assert.equal((await a.ask(a.endpoint, sent)).nodeId, 'a');
});

test('a server with a certificate of the CA cannot answer in the name of another node', async (t) => {
  const files = await testCertificates(t, ['a', 'b']);
  const [cert, key] = [readFileSync(files('b').certificateFile), readFileSync(files('b').keyFile)];
  const server = createSecureServer({ cert, key }, (_, response) =>
    response.writeHead(200, { [nodeIdHeader]: 'c' }).end(),
  );
  const a = await open(t, { nodeId: 'a', security: { mode: 'tls', ...files('a') } });
  await assert.rejects(a.ask(await listen(t, server), sent), {
    code: 'NOT_AUTHENTICATED',
    message: /not to node c/,
  });
});

test('with a shared secret neither a request nor its answer can be changed or replayed', async (t) => {
  const a = await open(t, { nodeId: 'a', security: shared });
  const b = await open(t, { nodeId: 'b', security: shared });
  const requests: Message[] = [];
  const responses: Message[] = [];
  const relayed = async (changed?: 'request' | 'answer') => {
    const { post } = caller(t, b.endpoint);
    const relay = await standIn(t, async (request) => {
      if (changed === 'request') request.body.reverse();
      const response = await post(request.headers, request.body);
      if (changed === 'answer') response.body.reverse();
      requests.push(request);
      responses.push(response);
      return response;
    });
    return a.ask(relay, sent);
  };
  await relayed();
  const { post } = caller(t, b.endpoint);
  let last: Message | undefined;
  for (const { headers, body } of requests) last = await post(headers, body);
  assert.match(String(last?.body), /NOT_AUTHENTICATED/);
  assert.equal(last?.headers['kommander-proof'], undefined);
  const replaying = await standIn(t, async () => must(responses.shift(), 'two were recorded'));
  await assert.rejects(a.ask(replaying, sent), { code: 'NOT_AUTHENTICATED' });
  await assert.rejects(relayed('request'), /changed on the way/);
  assert.deepEqual(b.askers, ['a']);
  await assert.rejects(relayed('answer'), { code: 'NOT_AUTHENTICATED' });
});

test('the proofs of a request and of its answer have their golden bytes', async () => {
  const ring = await openSecretRing(shared, { clock: virtualClock(), observer() {} });
  const secret = must(ring.current()[0], 'there is one');
  const transcript = {
    client: { nodeId: 'a', nonce: new Uint8Array(16).fill(1) },
    server: { nodeId: 'b', nonce: new Uint8Array(16).fill(2) },
    channelBinding: new Uint8Array(32).fill(3),
    digest: digestOf(sent),
  };
  assert.equal(
    requestProof(secret, transcript),
    '01b45c5bdf7542d81db11c7f1c128388c3ba826161150d324929f446762f6383',
  );
  assert.equal(
    replyProof(secret, transcript, { status: 200, body: Uint8Array.of(4) }),
    'b6411fa270b5a2e86e2a9f963c3ea6fa9bbf3afc46bbb9fe32595edf42f6aeeb',
  );
});

test('a node without the routes of requests is told from a server that is not a node', async (t) => {
  for (const security of [undefined, shared]) {
    const a = await open(t, { nodeId: 'a', security });
    const { post } = caller(t, a.endpoint);
    const earlier = await standIn(t, () => post({ ':path': '/v1/raft/unknown' }));
    await assert.rejects(a.ask(earlier, sent), {
      code: 'PROTOCOL_VERSION',
      message: /runs an earlier version.* proxy .*proto h2/,
    });
    for (const server of [
      createHttpServer(),
      createServer((_, response) => response.end('hello')),
    ]) {
      await assert.rejects(a.ask(await listen(t, server), sent), {
        code: 'TRANSPORT_FAILED',
        message: /not its HTTP API/,
      });
    }
  }
});

test('a request and an answer may have the highest size, and not one byte more', async (t) => {
  const tooLarge = Buffer.alloc(directRequestBytesMax + 1, 7);
  const a = await open(t, { nodeId: 'a' });
  const largest = tooLarge.subarray(1);
  assert.ok(largest.equals((await a.ask(a.endpoint, largest)).bytes));
  assert.equal((await a.ask(a.endpoint, new Uint8Array())).bytes.byteLength, 0);
  const { post } = caller(t, a.endpoint);
  await post(introduction);
  assert.match(String((await post({ ':path': askRoute }, tooLarge)).body), /at most/);
  const b = await open(t, { nodeId: 'b', answer: async () => tooLarge });
  await assert.rejects(a.ask(b.endpoint, sent), { code: 'INTERNAL_ERROR' });
  const server = await standIn(t, async () => ({ headers: {}, body: tooLarge }));
  await assert.rejects(a.ask(server, sent), { code: 'TRANSPORT_FAILED', message: /at most/ });
});

test('requests are bounded in time, and in number while the node works on them (slow)', async (t) => {
  const clock = virtualClock();
  const [full, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<Uint8Array>()];
  let count = 0;
  const answer = () => {
    count += 1;
    if (count === answeringMax) full.resolve();
    return answered.promise;
  };
  const a = await open(t, { nodeId: 'a', clock, security: shared });
  const b = await open(t, { nodeId: 'b', answer, security: shared });
  const waiting = Array.from({ length: answeringMax }, () =>
    assert.rejects(a.ask(b.endpoint, sent), /4000 ms have passed/),
  );
  await full.promise;
  clock.advance(4_000);
  await Promise.all(waiting);
  await assert.rejects(a.ask(b.endpoint, new Uint8Array(200_000)), {
    code: 'TRANSPORT_FAILED',
    message: /ask again/,
  });
  answered.resolve(sent);
  await a.ask(b.endpoint, sent);
});

test('a caller is disconnected when it does not ask in time, or not in order', async (t) => {
  const clock = virtualClock();
  const b = await open(t, { nodeId: 'b', clock });
  for (const requests of [
    [introduction],
    [introduction, introduction],
    [{ ':path': askRoute }],
    [{ ...introduction, ':method': 'HEAD' }],
  ]) {
    const { session, post } = caller(t, b.endpoint);
    const closed = new Promise((resolve) => session.on('close', resolve));
    for (const request of requests) await post(request);
    clock.advance(4_000);
    await closed;
  }
  assert.deepEqual(b.askers, []);
});

test('a request ends when the node that works on it closes', async (t) => {
  const arrived = Promise.withResolvers<void>();
  const a = await open(t, { nodeId: 'a' });
  const b = await open(t, { nodeId: 'b', answer: () => new Promise(() => arrived.resolve()) });
  const ended = assert.rejects(a.ask(b.endpoint, sent), { code: 'TRANSPORT_FAILED' });
  await arrived.promise;
  await b.transport.close();
  await ended;
});

test('a peer that has not joined a cluster yet is unreachable for that reason', async (t) => {
  const a = await open(t, { nodeId: 'a', clock: systemClock });
  const b = await open(t, { nodeId: 'b', clusterId: noClusterId });
  a.transport.setPeer('b', b.endpoint);
  await a.until(() => a.events.length > 0);
  assert.match(String(a.events[0]?.fields.reason), /has not joined a cluster yet/);
  assert.deepEqual([a.refusedBy, b.events], [[], []]);
});
