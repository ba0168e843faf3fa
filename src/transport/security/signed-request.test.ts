// Signed client calls: what the signature covers, how long it is valid, and that it is valid once.

import assert from 'node:assert/strict';
import { createHash, createHmac, createSecretKey } from 'node:crypto';
import { test } from 'node:test';
import type { ErrorCode } from '../../base/errors.ts';
import { type VirtualClock, virtualClock } from '../../testing/virtual-clock.ts';
import type { Secret } from './secret-ring.ts';
import {
  type ReceivedRequest,
  RequestChecker,
  type RequestToSign,
  requestWindowMs,
  signRequest,
} from './signed-request.ts';

const secretText = 'a secret for golden bytes, 38 letters.';
const secret: Secret = { id: 'a', key: createSecretKey(Buffer.from(secretText)) };
const other: Secret = { id: 'b', key: createSecretKey(Buffer.from(`${secretText}.`)) };

const startMs = Date.UTC(2026, 0, 1);
let nonceCount = 0;

function call(change: Partial<RequestToSign> = {}): RequestToSign {
  nonceCount += 1;
  return {
    ...{ secret, method: 'POST', path: '/v1/raft/propose?partition=1', nodeId: 'node-a' },
    ...{ body: Buffer.from('{"type":"put"}'), timeMs: startMs },
    nonce: nonceCount.toString(16).padStart(32, '0'),
    ...change,
  };
}

function received(request: RequestToSign, headers: object = {}): ReceivedRequest {
  const { method, path, body } = request;
  return { method, path, body, headers: { ...signRequest(request), ...headers } };
}

interface Node {
  readonly clock: VirtualClock;
  secrets: readonly Secret[];
  /** Why the call is refused: the code and the reason, if any. */
  refusal(request: ReceivedRequest): readonly [ErrorCode, unknown] | undefined;
}

function startNode(noncesMax?: number, clock = virtualClock({ wallMs: startMs })): Node {
  const ring = { current: () => node.secrets };
  const checker = new RequestChecker(ring, clock, 'node-a', noncesMax);
  const node: Node = {
    clock,
    secrets: [secret],
    refusal(request) {
      const error = checker.check(request);
      return error && [error.code, error.details.reason];
    },
  };
  return node;
}

test('a signature is an HMAC-SHA256 over method, path, node, time, nonce and the hash of the body', () => {
  const request = call({ nonce: '000102030405060708090a0b0c0d0e0f' });
  const headers = signRequest(request);
  const hmac = createHmac('sha256', secretText);
  const fields = [
    ...['kommander request', 'POST', '/v1/raft/propose?partition=1', 'node-a', '1767225600000'],
    ...[request.nonce, createHash('sha256').update(request.body).digest('hex')],
  ];
  for (const field of fields) hmac.update(Buffer.from([field.length])).update(field);
  const signature = hmac.digest('hex');
  assert.equal(signature, '56357a47b95f909951c87a2a4e87beb415a1f51b9c1bd26ce55ed3e7f39a9d99');
  assert.deepEqual(headers, {
    'kommander-time': '1767225600000',
    'kommander-nonce': '000102030405060708090a0b0c0d0e0f',
    'kommander-signature': signature,
  });
  assert.equal(startNode().refusal(received(request)), undefined);
});

test('a call is answered once', () => {
  const node = startNode();
  const request = received(call());
  assert.equal(node.refusal(request), undefined);
  assert.deepEqual(node.refusal(request), ['NOT_AUTHENTICATED', 'repeated']);
  assert.equal(node.refusal(received(call())), undefined, 'the next one has another nonce');
  for (let waitedMs = 0; waitedMs <= 2 * requestWindowMs; waitedMs += 500) {
    node.clock.advance(500);
    assert.notEqual(node.refusal(request), undefined, `${waitedMs} ms later`);
  }
});

test('a call that differs in anything from what was signed is refused', () => {
  const node = startNode();
  const request = call();
  const changes: Partial<ReceivedRequest>[] = [
    { method: 'GET' },
    { path: '/v1/raft/propose?partition=2' },
    { body: new Uint8Array(0) },
    ...[
      { 'kommander-time': String(startMs + 1) },
      { 'kommander-nonce': 'f'.repeat(32) },
      { 'kommander-signature': '0'.repeat(64) },
    ].map((header) => received(request, header)),
    received({ ...request, nodeId: 'node-b' }),
    received({ ...request, secret: other }),
  ];
  for (const change of changes) {
    const refusal = node.refusal({ ...received(request), ...change });
    assert.deepEqual(refusal, ['NOT_AUTHENTICATED', 'signature'], JSON.stringify(change));
  }
  assert.equal(node.refusal(received(request)), undefined, 'none of them has used up its nonce');
});

test('a signature with one other digit, anywhere, is refused', () => {
  const node = startNode();
  const request = call();
  const { 'kommander-signature': signature } = signRequest(request);
  for (let at = 0; at < signature.length; at++) {
    const digit = signature[at] === '0' ? '1' : '0';
    const changed = signature.slice(0, at) + digit + signature.slice(at + 1);
    const refusal = node.refusal(received(request, { 'kommander-signature': changed }));
    assert.deepEqual(refusal, ['NOT_AUTHENTICATED', 'signature']);
  }
});

test('missing, repeated, too long or malformed headers are refused', () => {
  const node = startNode();
  const request = call();
  const signed: Readonly<Record<string, string>> = { ...signRequest(request) };
  for (const [name, value] of Object.entries(signed)) {
    const wrong = [
      ...[undefined, '', [value, value], `${value}, ${value}`, ` ${value}`, `${value}\n`],
      ...[value.slice(1).padEnd(value.length, 'g'), '1'.repeat(100_000), `-${value.slice(1)}`],
    ];
    for (const each of wrong) {
      const refusal = node.refusal(received(request, { [name]: each }));
      assert.deepEqual(refusal, ['NOT_AUTHENTICATED', 'unsigned'], `${name}: ${String(each)}`);
    }
  }
  const { method, path, body } = request;
  const unsigned = node.refusal({ method, path, body, headers: {} });
  assert.deepEqual(unsigned, ['NOT_AUTHENTICATED', 'unsigned']);
});

test('a call is valid for a minute before and after its time', () => {
  const node = startNode();
  node.clock.advance(10 * requestWindowMs);
  const nowMs = node.clock.wallMs();
  for (const awayMs of [-requestWindowMs, requestWindowMs, 0])
    assert.equal(node.refusal(received(call({ timeMs: nowMs + awayMs }))), undefined);
  for (const awayMs of [-requestWindowMs - 1, requestWindowMs + 1]) {
    const refusal = node.refusal(received(call({ timeMs: nowMs + awayMs })));
    assert.deepEqual(refusal, ['NOT_AUTHENTICATED', 'time']);
  }
});

test('during a change of secrets both are valid; a removed one is not', () => {
  const node = startNode();
  node.secrets = [other, secret];
  assert.equal(node.refusal(received(call())), undefined);
  assert.equal(node.refusal(received(call({ secret: other }))), undefined);
  node.secrets = [other];
  assert.deepEqual(node.refusal(received(call())), ['NOT_AUTHENTICATED', 'signature']);
});

test('a call cannot be repeated after a restart of the node', () => {
  const node = startNode();
  const request = received(call());
  assert.equal(node.refusal(request), undefined);
  node.clock.advance(5);
  const restarted = startNode(undefined, node.clock);
  assert.deepEqual(restarted.refusal(request), ['SERVER_STARTING', 'time']);
  const again = received(call({ timeMs: node.clock.wallMs() }));
  assert.equal(restarted.refusal(again), undefined);
});

test('a call cannot be repeated when the wall clock of the node goes back', () => {
  const node = startNode();
  const request = received(call());
  assert.equal(node.refusal(request), undefined);
  node.clock.advance(2 * requestWindowMs);
  assert.equal(node.refusal(received(call({ timeMs: node.clock.wallMs() }))), undefined);
  node.clock.jumpWall(-2 * requestWindowMs);
  assert.deepEqual(node.refusal(request), ['SERVER_STARTING', 'time']);
});

test('a clock that was ahead, at the start or later, locks no caller out once it is corrected', () => {
  const aheadMs = 8 * 3_600_000;
  const node = startNode(undefined, virtualClock({ wallMs: startMs + aheadMs }));
  const next = (): ReceivedRequest => received(call({ timeMs: node.clock.wallMs() }));
  const answered: ReceivedRequest[] = [];
  for (const jumpMs of [0, -aheadMs, aheadMs, -aheadMs]) {
    node.clock.jumpWall(jumpMs);
    for (let count = 0; count < 5; count++) {
      node.clock.advance(2 * requestWindowMs);
      answered.push(next());
      assert.equal(node.refusal(answered.at(-1) as ReceivedRequest), undefined);
    }
  }
  node.clock.jumpWall(startMs + aheadMs + 2 * requestWindowMs - node.clock.wallMs());
  assert.deepEqual(node.refusal(answered[0] as ReceivedRequest), ['SERVER_STARTING', 'time']);
});

test('a node that cannot remember more calls refuses them until older ones are out of the time window', () => {
  const node = startNode(3);
  const requests = [0, 1, 2].map((second) => received(call({ timeMs: startMs + second * 1_000 })));
  for (const request of requests) assert.equal(node.refusal(request), undefined);
  assert.deepEqual(node.refusal(received(call())), ['QUEUE_FULL', undefined]);
  for (const request of requests)
    assert.deepEqual(node.refusal(request), ['NOT_AUTHENTICATED', 'repeated']);
  node.clock.advance(requestWindowMs + 1_000);
  const next = (): ReceivedRequest => received(call({ timeMs: node.clock.wallMs() }));
  assert.equal(node.refusal(next()), undefined, 'the first second is forgotten');
  assert.deepEqual(node.refusal(next()), ['QUEUE_FULL', undefined]);
});

test('unauthenticated callers cannot fill the memory', () => {
  const node = startNode(1);
  for (let count = 0; count < 10; count++)
    assert.equal(node.refusal(received(call({ secret: other })))?.[0], 'NOT_AUTHENTICATED');
  assert.equal(node.refusal(received(call())), undefined);
});
