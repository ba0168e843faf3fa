// Authentication of nodes: other secrets or certificates, attackers on the network, and secrets
// that change while nodes are connected. The transport contract is tested with every kind of
// security elsewhere.

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import {
  connect as connectHttp2,
  createServer as createHttp2Server,
  type ServerHttp2Stream,
} from 'node:http2';
import { request as requestHttps } from 'node:https';
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { writeSelfSigned } from '../../test/support/certificates.ts';
import { shortTimers } from '../../test/support/short-timers.ts';
import { temporaryDirectory } from '../../test/support/temporary-directory.ts';
import { must } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import { writeCertificates } from '../cli/certificates/certificates.ts';
import { fingerprintOf } from '../net/tls/certificate-owner.ts';
import type { Clock } from '../ports/clock.ts';
import { Lane } from '../ports/transport.ts';
import {
  type BenchNode,
  type TransportBench,
  transportBench,
} from '../testing/contracts/transport/bench.ts';
import { appendFrame, numberedFrame } from '../testing/contracts/transport/sample-frames.ts';
import { type VirtualClock, virtualClock } from '../testing/virtual-clock.ts';
import { systemClock } from '../time/system-clock.ts';
import { grpcTransport } from './grpc.ts';
import type { NetworkTransport } from './network-transport.ts';
import { handshakeWith } from './protocol/handshake.ts';
import { encodeHandshake, handshakeRoute } from './rest/handshake-json.ts';
import { restTransport } from './rest.ts';
import type { SecurityOptions } from './security/security-options.ts';
import { socketTransport } from './socket.ts';
import { refusedEvent } from './stream/grpc-framing.ts';

const firstSecret = 'the first secret of this cluster, long';
const secondSecret = 'the second secret of this cluster, long';

type MakeTransport = (security: SecurityOptions | undefined) => NetworkTransport;

const quick = { backoffMsMin: 5, backoffMsMax: 20, seed: 1 };
const transports: Readonly<Record<string, MakeTransport>> = {
  socket: (security) => socketTransport({ ...quick, ...(security && { security }) }),
  gRPC: (security) => grpcTransport({ ...quick, ...(security && { security }) }),
  REST: (security) => restTransport({ ...quick, ...(security && { security }) }),
};

interface SecuredNode extends BenchNode {
  readonly transport: NetworkTransport;
}

interface SecurityBench extends TransportBench {
  /** A node with its own security, and its own clock perhaps. */
  readonly secured: (
    nodeId: string,
    security: SecurityOptions | undefined,
    clock?: Clock,
  ) => Promise<SecuredNode>;
}

/** One test for each transport. */
function rule(name: string, body: (bench: SecurityBench, t: TestContext) => Promise<void>): void {
  for (const [kind, make] of Object.entries(transports)) {
    test(`${kind}: ${name}`, async (t) => {
      const opened: NetworkTransport[] = [];
      const benchWith = (clock: Clock): TransportBench =>
        transportBench({
          ...{ make: () => make(undefined), listen: '127.0.0.1:0' },
          ...{ clock, outboxBytesMax: 0 },
        });
      const bench = benchWith(shortTimers);
      const secured: SecurityBench['secured'] = async (nodeId, security, clock = shortTimers) => {
        const transport = make(security);
        opened.push(transport);
        return { ...(await benchWith(clock).open(transport, { nodeId })), transport };
      };
      try {
        await body({ ...bench, secured }, t);
      } finally {
        await Promise.all(opened.map((transport) => transport.close()));
        await bench.close();
      }
    });
  }
}

const withSecrets = (...secrets: string[]): SecurityOptions => ({ mode: 'shared-secret', secrets });

/** A file with these secrets, which `write` changes. */
function secretFileFor(t: TestContext, ...first: string[]) {
  const secretFile = path.join(temporaryDirectory(t), 'secret');
  const write = (...secrets: string[]): void =>
    writeFileSync(secretFile, `${secrets.join('\n')}\n`, { mode: 0o600 });
  write(...first);
  return { secretFile, write };
}

function isReachable(node: BenchNode): boolean {
  return node.reachability.at(-1)?.isReachable === true;
}

rule('a node with another secret is refused, and both sides report it', async ({ secured }) => {
  const a = await secured('a', withSecrets(firstSecret));
  const b = await secured('b', withSecrets(secondSecret));
  b.transport.setPeer('a', a.endpoint);
  await a.until(() => a.refusals('NOT_AUTHENTICATED').length > 0);
  await b.until(() => b.refusals('NOT_AUTHENTICATED').length > 0);
  assert.equal(b.transport.send('a', Lane.control, numberedFrame(1)), false);
  assert.deepEqual(a.received, []);
  const told = JSON.stringify([a.events, b.events, a.refusedBy, b.refusedBy]);
  assert.ok(!told.includes(firstSecret) && !told.includes(secondSecret));
});

rule('a node without the secret can neither connect nor be connected to', async ({ secured }) => {
  const a = await secured('a', withSecrets(firstSecret));
  const b = await secured('b', undefined);
  b.transport.setPeer('a', a.endpoint);
  a.transport.setPeer('b', b.endpoint);
  await a.until(() => a.refusedBy.length > 0);
  assert.deepEqual(a.refusedBy[0], { peer: 'b', code: 'NOT_AUTHENTICATED' });
  assert.ok(a.refusals('NOT_AUTHENTICATED').length > 0);
  await b.until(() => b.refusals('NOT_AUTHENTICATED').length > 0);
  const advice = /the peer refused: .* shared secret: give all nodes the same security/;
  assert.match(JSON.stringify(b.events), advice);
  assert.ok(!a.reachability.some((told) => told.isReachable));
  assert.deepEqual([...a.received, ...b.received], []);
});

rule('the second secret of a node is accepted, the first one is used', async ({ secured }) => {
  const a = await secured('a', withSecrets(secondSecret, firstSecret));
  const b = await secured('b', withSecrets(firstSecret, secondSecret));
  a.transport.setPeer('b', b.endpoint);
  b.transport.setPeer('a', a.endpoint);
  await a.until(() => isReachable(a));
  await b.until(() => isReachable(b));
});

rule(
  'connections close when their secret is removed, and are opened again with another one',
  async ({ secured }, t) => {
    const { secretFile, write } = secretFileFor(t, firstSecret, secondSecret);
    const a = await secured('a', { mode: 'shared-secret', secretFile });
    const b = await secured('b', withSecrets(firstSecret));
    b.transport.setPeer('a', a.endpoint);
    await b.until(() => isReachable(b));
    write(secondSecret);
    await b.until(() => !isReachable(b));
    await b.until(() => b.refusals('NOT_AUTHENTICATED').length > 0);
    const c = await secured('c', withSecrets(secondSecret));
    c.transport.setPeer('a', a.endpoint);
    await c.until(() => isReachable(c));
  },
);

rule('a node closes its own connections when their secret is removed', async ({ secured }, t) => {
  const { secretFile, write } = secretFileFor(t, firstSecret);
  const a = await secured('a', { mode: 'shared-secret', secretFile });
  const thief = await secured('b', withSecrets(firstSecret));
  a.transport.setPeer('b', thief.endpoint);
  await a.until(() => isReachable(a));
  write(secondSecret);
  await a.until(() => !isReachable(a));
  assert.equal(a.transport.send('b', Lane.bulk, numberedFrame(1)), false);
});

/** The first part of the time that a connected process has to answer. */
const challengePartMs = 125;

rule(
  'a caller whose secret is removed while it waits for the answer is refused',
  async ({ secured }, t) => {
    const { secretFile, write } = secretFileFor(t, firstSecret, secondSecret);
    const { clock, timerSet } = watchedClock();
    const a = await secured('a', { mode: 'shared-secret', secretFile }, clock);
    const line = await openLine(a.endpoint);
    try {
      const silent = await secured('b', withSecrets(firstSecret));
      silent.transport.setPeer('a', line.endpoint);
      await silent.until(() => isReachable(silent));
      line.hold();
      clock.advance(500);
      // While nobody knows whether the first process lives, the second one waits.
      const asked = timerSet(challengePartMs);
      const later = await secured('b', withSecrets(firstSecret));
      later.transport.setPeer('a', a.endpoint);
      await asked;
      write(secondSecret);
      const seen = timerSet(100);
      clock.advance(500);
      await seen;
      clock.advance(100);
      await a.until(() => a.events.some(({ name }) => name === 'secrets-read'));
      clock.advance(400);
      await later.until(() => later.refusedBy.length > 0 || isReachable(later));
      assert.deepEqual(later.refusedBy[0], { peer: 'a', code: 'NOT_AUTHENTICATED' });
    } finally {
      line.close();
    }
  },
);

/** A clock that stands still, and says when a timer of such a length is set next. */
function watchedClock() {
  const still = virtualClock({ wallMs: systemClock.wallMs() });
  const watchers = new Map<number, () => void>();
  const clock: VirtualClock = {
    ...still,
    setTimer(delayMs, callback) {
      watchers.get(delayMs)?.();
      return still.setTimer(delayMs, callback);
    },
  };
  const timerSet = (delayMs: number): Promise<void> =>
    new Promise((resolve) => watchers.set(delayMs, resolve));
  return { clock, timerSet };
}

rule(
  'a secret is changed without a gap: no frame is lost, and no node becomes unreachable (slow)',
  async ({ secured, ...bench }, t) => {
    const ofA = secretFileFor(t, firstSecret, secondSecret);
    const ofB = secretFileFor(t, firstSecret, secondSecret);
    const a = await secured('a', { mode: 'shared-secret', secretFile: ofA.secretFile });
    const b = await secured('b', { mode: 'shared-secret', secretFile: ofB.secretFile });
    b.transport.setPeer('a', a.endpoint);
    await b.until(() => isReachable(b));
    const told = b.reachability.length;
    let sentCount = 0;
    const sendUntil = async (condition: () => boolean): Promise<void> => {
      while (!condition()) {
        sentCount += 1;
        assert.equal(b.transport.send('a', Lane.bulk, numberedFrame(sentCount)), true);
        await bench.nextTurn();
        await bench.nextTurn();
      }
    };
    const renewed = (node: BenchNode): boolean =>
      node.events.some(({ name }) => name === 'secrets-read');
    ofB.write(secondSecret, firstSecret);
    await sendUntil(() => renewed(b) && b.transport.stats().connectsSucceeded === 4);
    ofA.write(secondSecret);
    await sendUntil(() => renewed(a));
    await sendUntil(() => sentCount % 100 === 0);
    await a.until(() => a.received.length === sentCount);
    assert.equal(b.reachability.length, told);
    // What the later connection brings may come before the last frames of the former one.
    const numbers = a.received
      .map(({ frame }) => frame.timestamp)
      .sort((one, other) => one - other);
    assert.ok(numbers.every((number, at) => number === at + 1));
  },
);

rule(
  'a node with the key of another node is refused, as caller and when called (slow)',
  async ({ secured }, t) => {
    const directory = temporaryDirectory(t);
    const nodes = ['a', 'b', 'c'];
    await writeCertificates({ directory, nodes, hosts: [] });
    const fileOf = (name: string): string => path.join(directory, `${name}.pem`);
    const pins = Object.fromEntries(
      nodes.map((name) => [name, fingerprintOf(new X509Certificate(readFileSync(fileOf(name))))]),
    );
    const keyOf = (name: string): SecurityOptions => ({
      mode: 'mtls',
      certificateFile: fileOf(name),
      keyFile: path.join(directory, `${name}.key`),
      pins,
    });
    const a = await secured('a', keyOf('a'));
    const impostor = await secured('b', keyOf('c'));
    a.transport.setPeer('b', impostor.endpoint);
    await a.until(() => a.refusedBy.length > 0);
    assert.deepEqual(a.refusedBy[0], { peer: 'b', code: 'WRONG_CERTIFICATE' });
    impostor.transport.setPeer('a', a.endpoint);
    await impostor.until(() => impostor.refusedBy.length > 0);
    assert.deepEqual(impostor.refusedBy[0], { peer: 'a', code: 'WRONG_CERTIFICATE' });
    const b = await secured('b', keyOf('b'));
    b.transport.setPeer('a', a.endpoint);
    await b.until(() => isReachable(b));
  },
);

test('with mtls a caller without a valid certificate gets no answer, whatever it asks (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a', 'b'], hosts: [] });
  await writeSelfSigned(directory, 'stranger', { dnsNames: ['b'] });
  const pairOf = (
    name: string,
  ): { readonly certificateFile: string; readonly keyFile: string } => ({
    certificateFile: path.join(directory, `${name}.pem`),
    keyFile: path.join(directory, `${name}.key`),
  });
  const contentOf = (name: string): object => {
    const { certificateFile, keyFile } = pairOf(name);
    return { cert: readFileSync(certificateFile), key: readFileSync(keyFile) };
  };
  const pin = fingerprintOf(new X509Certificate(readFileSync(pairOf('b').certificateFile)));
  for (const believed of [{ caFile: path.join(directory, 'ca.pem') }, { pins: { b: pin } }]) {
    const transport = grpcTransport({
      ...quick,
      security: { mode: 'mtls', ...pairOf('a'), ...believed },
    });
    const bench = transportBench({
      ...{ make: () => transport, listen: '127.0.0.1:0' },
      ...{ clock: shortTimers, outboxBytesMax: 0 },
    });
    const { endpoint } = await bench.node({ nodeId: 'a' });
    const url = `https://${endpoint}`;
    try {
      for (const ask of [askHttp1, askHttp2]) {
        for (const route of ['/grpc.health.v1.Health/Check', '/v1/raft/status', handshakeRoute]) {
          const shown = `${ask.name} ${route} ${Object.keys(believed)}`;
          assert.notEqual(await ask(url, route, contentOf('b')), undefined, shown);
          assert.equal(await ask(url, route, contentOf('stranger')), undefined, shown);
          assert.equal(await ask(url, route, {}), undefined, shown);
        }
      }
    } finally {
      await bench.close();
    }
  }
});

/** The status of the answer; undefined when there is none. */
function askHttp1(url: string, route: string, certificate: object): Promise<number | undefined> {
  return new Promise((resolve) => {
    const headers = { 'content-type': 'application/json' };
    const options = { method: 'POST', headers, agent: false, rejectUnauthorized: false };
    const request = requestHttps(`${url}${route}`, { ...options, ...certificate });
    request.on('response', ({ statusCode }) => {
      request.destroy();
      resolve(statusCode);
    });
    request.on('error', () => resolve(undefined));
    request.end('{}');
  });
}

/** As `askHttp1`. */
function askHttp2(url: string, route: string, certificate: object): Promise<number | undefined> {
  return new Promise((resolve) => {
    const session = connectHttp2(url, { rejectUnauthorized: false, ...certificate });
    session.on('error', () => {});
    const headers = { ':method': 'POST', ':path': route, 'content-type': 'application/json' };
    const request = session.request(headers);
    request.on('response', ({ ':status': status }) => resolve(status));
    request.on('error', () => {});
    request.on('close', () => {
      resolve(undefined);
      session.destroy();
    });
    request.resume().end('{}');
  });
}

test('a node does not start with the certificate of another node (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['c'], hosts: [] });
  const transport = grpcTransport({
    security: {
      mode: 'mtls',
      certificateFile: path.join(directory, 'c.pem'),
      keyFile: path.join(directory, 'c.key'),
      caFile: path.join(directory, 'ca.pem'),
    },
  });
  const bench = transportBench({
    make: () => transport,
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  await assert.rejects(
    bench.node({ nodeId: 'a' }),
    /belongs to c, .* give it one with the DNS name a/,
  );
  await bench.close();
});

rule('a byte that was changed on the network is detected', async ({ secured }) => {
  const a = await secured('a', withSecrets(firstSecret));
  const b = await secured('b', withSecrets(firstSecret));
  const line = await openLine(a.endpoint);
  try {
    b.transport.setPeer('a', line.endpoint);
    await b.until(() => isReachable(b));
    line.changeNext(1_000);
    b.transport.send('a', Lane.bulk, appendFrame(1, 4_000));
    await a.until(() => a.events.some(({ name }) => name === 'peer-malformed'));
    await b.until(() => !isReachable(b));
    assert.deepEqual(a.received, []);
  } finally {
    line.close();
  }
});

/** A line that changes one byte behind so many others when it is told to. */
async function openLine(target: string) {
  const sockets: Socket[] = [];
  let changeIn: number | undefined;
  const [host = '', port] = target.split(':');
  const server = createServer((near) => {
    const far = connectTcp({ host, port: Number(port) });
    for (const socket of [near, far]) socket.on('error', () => {});
    far.pipe(near);
    near.on('data', (chunk: Buffer) => {
      if (changeIn !== undefined && chunk.length > changeIn) {
        chunk[changeIn] = (chunk[changeIn] ?? 0) ^ 1;
        changeIn = undefined;
      }
      far.write(chunk);
    });
    near.on('close', () => far.destroy());
    sockets.push(near, far);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    changeNext(at: number) {
      changeIn = at;
    },
    /** Nothing arrives any more, and the connection stays open. */
    hold() {
      for (const socket of sockets) socket.unpipe().pause();
    },
    close() {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}

test('a refusal without a proof does not stop a node', async () => {
  const liar = createHttp2Server();
  liar.on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => {}); // our node hangs up
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' });
    const details = { nodeId: 'a' };
    const wrong = new KommanderError('you are a copy', { code: 'NODE_COPIED', details });
    stream.end(refusedEvent(wrong));
  });
  liar.listen(0, '127.0.0.1');
  await once(liar, 'listening');
  const endpoint = `127.0.0.1:${(liar.address() as AddressInfo).port}`;
  const transport = grpcTransport({ ...quick, security: withSecrets(firstSecret) });
  const bench = transportBench({
    make: () => transport,
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  try {
    const node = await bench.node({ nodeId: 'a' });
    node.transport.setPeer('b', endpoint);
    await node.until(() => node.refusedBy.length > 0);
    assert.deepEqual(node.refusedBy[0], { peer: 'b', code: 'NOT_AUTHENTICATED' });
  } finally {
    await bench.close();
    liar.close();
  }
});

test('a connection over REST has one handshake, also while the first one is not answered yet', async () => {
  const { clock, timerSet } = watchedClock();
  const common = { make: () => restTransport(quick), listen: '127.0.0.1:0', outboxBytesMax: 0 };
  const benches = [shortTimers, clock].map((time) => transportBench({ ...common, clock: time }));
  const [a, silent] = await Promise.all([
    must(benches[1], 'the one of the called node').node({ nodeId: 'a' }),
    must(benches[0], 'the one of the caller').node({ nodeId: 'b' }),
  ]);
  const line = await openLine(a.endpoint);
  const session = connectHttp2(`http://${a.endpoint}`);
  try {
    silent.transport.setPeer('a', line.endpoint);
    await silent.until(() => isReachable(silent));
    line.hold();
    const greet = async (lane: Lane): Promise<unknown> => {
      const identity = { clusterId: 'contract', nodeId: 'b', incarnation: 2, startId: 'later' };
      const request = session.request({ ':method': 'POST', ':path': handshakeRoute });
      request.end(encodeHandshake({ ...handshakeWith('a', lane, identity), nonce: undefined }));
      const [headers] = (await once(request, 'response')) as [{ ':status': number }];
      return headers[':status'];
    };
    const asked = timerSet(challengePartMs);
    const first = greet(Lane.control);
    await asked;
    const second = greet(Lane.bulk);
    // Its answer comes when everything before it was read.
    await new Promise((resolve) => session.ping(resolve));
    clock.advance(1_000);
    assert.deepEqual(await Promise.all([first, second]), [200, 403]);
  } finally {
    session.destroy();
    line.close();
    await Promise.all(benches.map((bench) => bench.close()));
  }
});

test('nodes that send over gRPC and nodes that send over REST work together', async () => {
  const made = [grpcTransport(quick), restTransport(quick)];
  const bench = transportBench({
    make: () => made.pop() ?? grpcTransport(quick),
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  try {
    const [a, b] = await bench.connectedPair('a', 'b');
    assert.equal(a.transport.send('b', Lane.bulk, appendFrame(1, 100)), true);
    assert.equal(b.transport.send('a', Lane.bulk, appendFrame(2, 100)), true);
    await a.until(() => a.received.length === 1);
    await b.until(() => b.received.length === 1);
  } finally {
    await bench.close();
  }
});

test('with a shared secret a call that is not signed is refused, over HTTP/1.1 and HTTP/2 (slow)', async () => {
  const transport = grpcTransport({ ...quick, security: withSecrets(firstSecret) });
  const bench = transportBench({
    make: () => transport,
    listen: '127.0.0.1:0',
    clock: shortTimers,
    outboxBytesMax: 0,
  });
  try {
    const node = await bench.node({ nodeId: 'a' });
    const url = `http://${node.endpoint}`;
    const answer = await fetch(`${url}/v1/raft/members`);
    assert.equal(answer.status, 401);
    assert.match(await answer.text(), /"code":"NOT_AUTHENTICATED"/);
    const session = connectHttp2(url);
    const request = session.request({
      ':method': 'POST',
      ':path': '/kommander.v1.Node/Status',
      'content-type': 'application/json',
    });
    request.end('{}');
    const [headers] = (await once(request, 'response')) as [{ ':status': number }];
    assert.equal(headers[':status'], 401);
    session.destroy();
  } finally {
    await bench.close();
  }
});
