// The called side of a plain socket, byte by byte: the published example, callers that break the
// rules, and what counts as a sign of life.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { fencesOf, read } from '../../../test/support/pages.ts';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { transportBench } from '../../testing/contracts/transport/bench.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { SessionMonitor } from '../shared/session-monitor.ts';
import { type NetworkTransportOptions, socketTransport } from '../socket.ts';
import { SocketLink, unsentSignalsMax } from './socket-link.ts';

const security = { mode: 'shared-secret', secrets: ['the secret of this cluster, long'] } as const;

const fences = fencesOf(read('docs/internals/wire-format.md')).map(({ text }) => text.trim());
const example = (beginning: string): string =>
  must(
    fences.find((text) => text.startsWith(beginning)),
    'the page has the example',
  );
const headOf = (text: string): string => `${text.replaceAll('\n', '\r\n')}\r\n\r\n`;
const request = headOf(example('CONNECT '));
const answer = headOf(example('HTTP/1.1 200'));
const [accepted, frame, ping, pong, receiving] = example('00 00 00 00')
  .split('\n')
  .map((line) => Buffer.from(line.replace(/ {2,}.*$/, '').replaceAll(' ', ''), 'hex')) as [
  Buffer,
  Buffer,
  Buffer,
  Buffer,
  Buffer,
];

/** Node a, whose clock stands still, and a way to call it. */
async function openNode(t: TestContext, options: NetworkTransportOptions = {}) {
  const clock = virtualClock();
  const transport = socketTransport({ seed: 1, ...options });
  const bench = transportBench({
    ...{ make: () => transport, listen: '127.0.0.1:0' },
    ...{ clock, outboxBytesMax: 0 },
  });
  const node = await bench.node({ nodeId: 'a', clusterId: 'demo', incarnation: 7 });
  t.after(() => bench.close());
  const call = (text: string | Uint8Array) => {
    const port = Number(node.endpoint.split(':')[1]);
    // It does not hang up because the node has.
    const socket = connect({ host: '127.0.0.1', port, allowHalfOpen: true, noDelay: true });
    t.after(() => socket.destroy());
    let heard = '';
    socket.on('error', () => {}).on('data', (chunk: Buffer) => (heard += chunk.toString('latin1')));
    socket.write(text);
    return {
      socket,
      ended: new Promise((resolve) => socket.on('end', resolve).on('close', resolve)),
      heard: () => heard,
      async hear(part: string | Buffer) {
        while (!heard.includes(part.toString('latin1'))) await once(socket, 'data');
      },
    };
  };
  return { clock, node, transport, call };
}

test('the published example of a plain socket is what a node says and takes', async (t) => {
  const { node, call } = await openNode(t);
  const caller = call(request);
  await caller.hear(accepted);
  caller.socket.write(Buffer.concat([frame, ping]));
  await caller.hear(pong);
  assert.equal(caller.heard(), answer + Buffer.concat([accepted, pong]).toString('latin1'));
  const message = { type: 'readIndex', from: 2, to: 1, term: 5, context: 12 };
  assert.deepEqual(node.items(), [{ kind: 'raft', partitionId: 1, message }]);
});

test('frames that come with the request are not overtaken or lost', async (t) => {
  const { node, call } = await openNode(t);
  const caller = call(Buffer.concat([Buffer.from(request), frame, frame.subarray(0, 7)]));
  await node.until(() => node.received.length === 1);
  caller.socket.write(frame.subarray(7));
  await node.until(() => node.received.length === 2);
  caller.socket.end(frame);
  await caller.ended;
  assert.equal(node.received.length, 3);
});

test('a CONNECT that is not for a node is closed without an answer', async (t) => {
  const { node, call } = await openNode(t);
  for (const other of ['kommander-socket: 2', 'user-agent: a browser']) {
    const caller = call(request.replace('kommander-socket: 1', other));
    await caller.ended;
    assert.equal(caller.heard(), '');
  }
  assert.deepEqual(node.events, []);
});

const wrongs: Readonly<Record<string, readonly [hex: string, reason: string]>> = {
  'a frame that is too large': ['0001000000', 'a message of 16777216 bytes'],
  'a broken frame': ['0000000001ff', 'a frame of 1 bytes is broken'],
  'a compressed message': ['010000000100', 'a message has flags 1'],
  'unknown flags': ['0900000000', 'the unknown flags 9'],
  'a PING with content': ['020000000100', 'a message has flags 2'],
  'an answer without a PING': ['0300000000', 'an answer came without a PING'],
};

for (const [what, [hex, reason]] of Object.entries(wrongs)) {
  test(`a peer that sends ${what} is told why, and not heard any more`, async (t) => {
    const { node, transport, call } = await openNode(t);
    const caller = call(request);
    await caller.hear(accepted);
    caller.socket.write(Buffer.concat([Buffer.from(hex, 'hex'), frame]));
    await caller.ended;
    assert.ok(caller.heard().includes(reason), caller.heard());
    assert.equal(transport.stats().peersMalformed, 1);
    assert.deepEqual(node.received, []);
  });
}

test('a refused caller that stays is disconnected after the timeout', async (t) => {
  const { clock, transport, call } = await openNode(t);
  const caller = call(request.replace('demo', 'other'));
  await caller.ended;
  assert.match(caller.heard(), /WRONG_CLUSTER/);
  assert.equal(transport.stats().peersRefused, 1);
  clock.advance(2_000);
  // Only a socket that is closed answers bytes with a reset.
  while (!caller.socket.destroyed) {
    caller.socket.write(ping);
    await new Promise(setImmediate);
  }
});

const withNonce = request.replace('\r\n\r\n', `\r\nkommander-nonce: ${'a1'.repeat(16)}\r\n\r\n`);

test('a caller that never answers the challenge is disconnected and counted', async (t) => {
  const { clock, transport, call } = await openNode(t, { security });
  const caller = call(withNonce);
  await caller.hear(answer);
  clock.advance(2_000);
  await caller.ended;
  assert.equal(transport.stats().connectionsDropped, 1);
});

test('before its proof a caller can send no frame, no PING and nothing large', async (t) => {
  const { node, call } = await openNode(t, { security });
  for (const bytes of [frame, ping, Buffer.from('0000000041', 'hex')]) {
    const caller = call(Buffer.concat([Buffer.from(withNonce), bytes, frame]));
    await caller.ended;
    assert.match(caller.heard(), /NOT_AUTHENTICATED|MALFORMED_MESSAGE/);
  }
  assert.deepEqual(node.received, []);
});

test('callers without a proof make room for others, and peers do not', async (t) => {
  const guarded = await openNode(t, { security, inboundSessionsMax: 1 });
  const stranger = guarded.call(withNonce);
  await stranger.hear(answer);
  await guarded.call(withNonce).hear(answer);
  await stranger.ended;
  const open = await openNode(t, { inboundSessionsMax: 1 });
  const peer = open.call(request);
  await peer.hear(accepted);
  await open.call(request).ended;
  peer.socket.write(ping);
  await peer.hear(pong);
});

test('a silent peer is disconnected after three PINGs, and counted', async (t) => {
  const { clock, transport, call } = await openNode(t);
  const caller = call(request);
  await caller.hear(accepted);
  clock.advance(3_000);
  await caller.hear(Buffer.concat([ping, ping, ping]));
  clock.advance(1_000);
  await caller.ended;
  assert.equal(transport.stats().connectionsDropped, 1);
});

/** A link whose other side reads nothing. */
function stalledLink() {
  const stream = Object.assign(new Duplex({ read() {}, write() {} }), { bytesRead: 0 });
  stream.on('error', () => {});
  return { stream, link: new SocketLink(stream as unknown as Socket, new Uint8Array(0)) };
}

test('a peer whose answers wait behind a large frame is alive while its bytes arrive', () => {
  const clock = virtualClock();
  const { stream, link } = stalledLink();
  new SessionMonitor(clock, 1_000).addSocket(link, link.socket);
  for (let turn = 0; turn < 20; turn++) {
    stream.bytesRead += 1;
    clock.advance(1_000);
  }
  clock.advance(2_000);
  assert.equal(link.destroyed, false);
  clock.advance(1_000);
  assert.equal(link.destroyed, true);
});

test('the sender of a slow frame hears that its bytes arrive', async (t) => {
  const { clock, node, call } = await openNode(t);
  const caller = call(request);
  await caller.hear(accepted);
  caller.socket.write(Buffer.concat([frame, frame.subarray(0, 7)]));
  await node.until(() => node.received.length === 1);
  clock.advance(1_000);
  await caller.hear(receiving);
});

for (const [what, flags, isLost] of [
  ['only sends PINGs is deaf, and is given up', 2, true],
  ['says that frames arrive is kept', 4, false],
] as const) {
  test(`a peer that ${what}`, () => {
    const clock = virtualClock();
    const { stream, link } = stalledLink();
    new SessionMonitor(clock, 1_000).addSocket(link, link.socket);
    for (let turn = 0; turn < 4; turn++) {
      stream.bytesRead += 5;
      link.takeSignal(flags);
      clock.advance(1_000);
    }
    assert.equal(link.destroyed, isLost);
  });
}

test('the answer to an earlier PING does not prove that a process still lives', (t) => {
  const { link } = stalledLink();
  const answered = t.mock.fn();
  link.ping();
  link.ping(answered);
  link.takeSignal(3);
  assert.equal(answered.mock.callCount(), 0);
  link.takeSignal(3);
  assert.equal(answered.mock.callCount(), 1);
});

test('a peer that sends PINGs and reads no answer meets a limit', () => {
  const { link } = stalledLink();
  for (let count = 0; count < unsentSignalsMax; count++) link.takeSignal(2);
  assert.throws(
    () => link.takeSignal(2),
    (error) => isKommanderError(error, 'MALFORMED_MESSAGE'),
  );
});
