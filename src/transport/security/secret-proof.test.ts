// Compares proofs with an HMAC computed here, and checks that they are valid for one side, purpose
// and stream only.

import assert from 'node:assert/strict';
import { createHmac, createSecretKey } from 'node:crypto';
import { test } from 'node:test';
import { Lane } from '../../ports/transport.ts';
import {
  clientProof,
  findSecret,
  frameKey,
  isServerProof,
  type ServerAnswer,
  serverProof,
  type Transcript,
} from './secret-proof.ts';
import type { Secret } from './secret-ring.ts';

const secretText = 'a secret for golden bytes, 38 letters.';
const secret: Secret = { id: 'a', key: createSecretKey(Buffer.from(secretText)) };
const other: Secret = { id: 'b', key: createSecretKey(Buffer.from(`${secretText}.`)) };

const transcript: Transcript = {
  handshake: {
    ...{ clusterId: 'clüster/1', nodeId: 'node-a', incarnation: 12, startId: 'abc123' },
    ...{ peerId: 'node-b', lane: Lane.bulk, versionMin: 1, versionMax: 2 },
  },
  clientNonce: new Uint8Array(16).fill(0xc1),
  serverNonce: new Uint8Array(16).fill(0x5e),
  channelBinding: new Uint8Array(32).fill(0xb1),
};

const accepted: ServerAnswer = {
  case: 'accepted',
  value: { clusterId: 'clüster/1', nodeId: 'node-b', incarnation: 7n, protocolVersion: 1 },
};
const refused: ServerAnswer = {
  case: 'refused',
  value: { code: 'WRONG_NODE', message: 'somebody else', detailsJson: '{}' },
};

/** Fields shorter than 128 bytes: their length is one byte. */
function hmacOf(...fields: readonly (string | Uint8Array)[]): string {
  const hmac = createHmac('sha256', secretText);
  for (const field of fields) {
    const bytes = Buffer.from(field as string);
    hmac.update(Buffer.from([bytes.byteLength])).update(bytes);
  }
  return hmac.digest('hex');
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

const golden = {
  client: 'eb6bb781a9ceb06bae307e62580c6a55b7a4c15d23f531c4636c4000163c1d8a',
  accepted: 'e651e8270e2f234f8ab48c220820b566fa51a2ce1551b0c7bd2a53d254cc0724',
  refused: '1625d8c02921346147de94be018c6d0998ea384179327ce21b786d23c26195d3',
  frameKey: '7982a815c6346a7f4b70e981af64f27818d729d733aa1f03fc70b6f76805cb2a',
  cleartext: '817bad812fe503c8b2cb54f60617b34767d61a8d65ba1d66a7cc1bda1dd85c11',
};

test('proofs are an HMAC-SHA256 over their purpose and the whole transcript, and stay as they are', () => {
  const stream = [
    ...['clüster/1', 'node-a', '12', 'abc123', 'node-b', 'bulk', '1', '2'],
    ...[Buffer.alloc(16, 0xc1), Buffer.alloc(16, 0x5e)],
  ];
  const tls = [...stream, 'tls', Buffer.alloc(32, 0xb1)];
  const found = {
    client: hex(clientProof(secret, transcript)),
    accepted: hex(serverProof(secret, transcript, accepted)),
    refused: hex(serverProof(secret, transcript, refused)),
    frameKey: hex(frameKey(secret, transcript)),
    cleartext: hex(clientProof(secret, { ...transcript, channelBinding: undefined })),
  };
  assert.deepEqual(found, {
    client: hmacOf('kommander client proof', ...tls),
    accepted: hmacOf(
      ...['kommander server proof', ...tls, 'accepted', 'clüster/1', 'node-b', '7', '1'],
    ),
    refused: hmacOf(
      ...['kommander server proof', ...tls, 'refused', 'WRONG_NODE', 'somebody else', '{}'],
    ),
    frameKey: hmacOf('kommander frame key', ...tls),
    cleartext: hmacOf('kommander client proof', ...stream, 'cleartext'),
  });
  assert.deepEqual(found, golden);
});

/**
 * The transcript with each of its fields changed, and with bytes moved from one field to the next.
 */
function changedTranscripts(): Transcript[] {
  const { handshake, clientNonce, serverNonce } = transcript;
  const nonce = new Uint8Array(16).fill(1);
  return [
    ...[
      { clusterId: 'clüster/2' },
      { nodeId: 'node-c' },
      { incarnation: 13 },
      { startId: 'abc124' },
      { peerId: 'node-c' },
      { lane: Lane.control },
      { versionMin: 2 },
      { versionMax: 3 },
      { clusterId: 'clüster/1n', nodeId: 'ode-a' },
      { versionMin: 12, versionMax: 0 },
    ].map((change) => ({ ...transcript, handshake: { ...handshake, ...change } })),
    { ...transcript, clientNonce: nonce },
    { ...transcript, serverNonce: nonce },
    { ...transcript, clientNonce: serverNonce, serverNonce: clientNonce },
    { ...transcript, channelBinding: new Uint8Array(32) },
    { ...transcript, channelBinding: new Uint8Array(0) },
    { ...transcript, channelBinding: undefined },
  ];
}

test('a proof is invalid for a stream that differs in anything', () => {
  const ring = { current: () => [secret] };
  const transcripts = changedTranscripts();
  for (const changed of transcripts) {
    assert.equal(findSecret(ring, changed, clientProof(secret, transcript)), undefined);
    const proof = serverProof(secret, transcript, accepted);
    assert.ok(!isServerProof(secret, changed, { answer: accepted, proof }));
  }
  const keys = [transcript, ...transcripts].map((each) => hex(frameKey(secret, each)));
  assert.equal(new Set(keys).size, keys.length, 'every stream has a key of its own');
});

test("a client's proof is not valid as a server's, nor the other way around, and neither is a key", () => {
  const proofs = [
    clientProof(secret, transcript),
    frameKey(secret, transcript),
    serverProof(secret, transcript, accepted),
    serverProof(secret, transcript, refused),
  ];
  const ring = { current: () => [secret] };
  assert.deepEqual(
    proofs.map((proof) => findSecret(ring, transcript, proof)?.id),
    ['a', undefined, undefined, undefined],
  );
  assert.deepEqual(
    proofs.map((proof) => isServerProof(secret, transcript, { answer: accepted, proof })),
    [false, false, true, false],
  );
});

test("a server's proof covers its answer", () => {
  const answers: ServerAnswer[] = [
    ...[
      { clusterId: 'c' },
      { nodeId: 'node-c' },
      { incarnation: 2n ** 64n - 1n },
      { protocolVersion: 2 },
    ].map(
      (change): ServerAnswer => ({
        case: 'accepted',
        value: { ...accepted.value, ...change },
      }),
    ),
    ...[{ code: 'NODE_COPIED' }, { message: '' }, { detailsJson: '{"a":1}' }].map(
      (change): ServerAnswer => ({ case: 'refused', value: { ...refused.value, ...change } }),
    ),
  ];
  for (const answer of answers) {
    const proof = serverProof(secret, transcript, answer);
    assert.ok(isServerProof(secret, transcript, { answer, proof }));
    assert.ok(!isServerProof(secret, transcript, { answer: accepted, proof }));
    assert.ok(!isServerProof(secret, transcript, { answer: refused, proof }));
  }
});

test('every present secret is accepted, and no removed one', () => {
  for (const each of [secret, other]) {
    const proof = clientProof(each, transcript);
    assert.equal(findSecret({ current: () => [secret, other] }, transcript, proof), each);
    const rest = [secret, other].filter((present) => present !== each);
    assert.equal(findSecret({ current: () => rest }, transcript, proof), undefined);
  }
});

test('a proof that differs in one bit or in its length is invalid', () => {
  const ring = { current: () => [secret] };
  const proof = clientProof(secret, transcript);
  for (let bit = 0; bit < proof.byteLength * 8; bit++) {
    const changed = Uint8Array.from(proof);
    changed[bit >>> 3] = (changed[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
    assert.equal(findSecret(ring, transcript, changed), undefined);
  }
  for (const changed of [proof.subarray(0, 31), new Uint8Array(0), Buffer.concat([proof, proof])])
    assert.equal(findSecret(ring, transcript, changed), undefined);
});
