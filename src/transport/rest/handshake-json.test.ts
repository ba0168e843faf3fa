// Handshakes as JSON: they arrive as they were sent, and invalid ones are refused.

import assert from 'node:assert/strict';
import { createSecretKey } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { isKommanderError } from '../../base/errors.ts';
import { Lane } from '../../ports/transport.ts';
import { type AcceptedHandshake, handshakeWith } from '../protocol/handshake.ts';
import { clientProof, frameKey, serverProof } from '../security/secret-proof.ts';
import {
  decodeAnswer,
  decodeHandshake,
  decodeProof,
  encodeAnswer,
  encodeHandshake,
  encodeProof,
  type RestHandshake,
} from './handshake-json.ts';
import { requestSignature } from './requests.ts';

const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));
const identity = { clusterId: 'clüster/1', nodeId: 'node-a', incarnation: 12, startId: 'abc123' };
const handshake: RestHandshake = {
  ...handshakeWith('node-b', Lane.bulk, identity),
  nonce: '0123456789abcdef0123456789abcdef',
};

test('a handshake arrives as it was sent, with and without a nonce', () => {
  for (const sent of [
    handshake,
    { ...handshake, clusterId: '', nonce: undefined, directories: ['2e', 'c0'] },
  ])
    assert.deepEqual(decodeHandshake(bytesOf(encodeHandshake(sent))), sent);
});

test('a handshake with a missing or invalid field is refused', () => {
  const changes: readonly object[] = [
    ...Object.keys(handshake)
      .filter((name) => name !== 'nonce' && name !== 'directories')
      .map((name) => ({ [name]: undefined })),
    { clusterId: 'x'.repeat(257) },
    { nodeId: 'x'.repeat(65) },
    { incarnation: '12' },
    { startId: '' },
    { startId: 'a\n' },
    { lane: 'toString' },
    { versionMax: -1 },
    { directories: '' },
    { directories: `${'2e,'.repeat(16)}2e` },
    { nonce: 'f' },
    { nonce: null },
  ];
  for (const change of changes) {
    const body = bytesOf(JSON.stringify({ ...handshake, ...change }));
    assert.throws(
      () => decodeHandshake(body),
      (error) => isKommanderError(error, 'MALFORMED_MESSAGE'),
      JSON.stringify(change),
    );
  }
});

test('the answer to a handshake arrives as it was sent, and an invalid one is refused', () => {
  const accepted: AcceptedHandshake = {
    ...{ clusterId: 'clüster/1', nodeId: 'node-b', incarnation: 3, protocolVersion: 1 },
  };
  const none = {
    challenged: undefined,
    accepted: undefined,
    refused: undefined,
    proof: undefined,
    takesBatches: undefined,
  };
  const refused = { code: 'WRONG_NODE', message: 'nö', details: { expected: 'a' } };
  for (const answer of [
    { accepted },
    { accepted, proof: 'c'.repeat(64), takesBatches: true },
    { refused },
    { challenged: { nonce: 'd'.repeat(32) } },
  ])
    assert.deepEqual(decodeAnswer(bytesOf(encodeAnswer(answer))), { ...none, ...answer });
  const two = JSON.stringify({ accepted, refused });
  for (const body of ['{}', two, '{"accepted":true}', '{"code":"WRONG_NODE","message":"no"}', 'no'])
    assert.throws(
      () => decodeAnswer(bytesOf(body)),
      (error) => isKommanderError(error, 'MALFORMED_MESSAGE'),
    );
});

test('a proof arrives as it was sent, and an invalid one is refused', () => {
  const proof = '0123456789abcdef'.repeat(4);
  assert.equal(decodeProof(bytesOf(encodeProof(proof))), proof);
  for (const body of ['{}', '{"proof":"ab"}', JSON.stringify({ proof: 'g'.repeat(64) })])
    assert.throws(
      () => decodeProof(bytesOf(body)),
      (error) => isKommanderError(error, 'MALFORMED_MESSAGE'),
    );
});

test('a refusal with nested details is refused', () => {
  const refused = (details: string): Uint8Array =>
    bytesOf(`{"refused":{"code":"WRONG_NODE","message":"no","details":${details}}}`);
  assert.deepEqual(decodeAnswer(refused('{"a":["b",1]}')).refused?.details, { a: ['b', 1] });
  for (const levels of [2, 30_000]) {
    const nested = `{"a":${'['.repeat(levels)}${']'.repeat(levels)}}`;
    assert.throws(
      () => decodeAnswer(refused(nested)),
      (error) => isKommanderError(error, 'MALFORMED_MESSAGE'),
    );
  }
});

test('the documented proofs and the documented signature are those of the documented handshake', () => {
  const file = path.join(import.meta.dirname, '../../../docs/internals/wire-format.md');
  const [before = '', after = ''] = readFileSync(file, 'utf8').split('### With a shared secret\n');
  const jsonOf = (text: string): string[] =>
    (/^```json\n([\s\S]*?)^```$/m.exec(text)?.[1] ?? '').split('\n\n');
  const [handshakeText = ''] = jsonOf(before);
  const [challengeText = '', proofText = '', acceptedText = ''] = jsonOf(after);
  const [, nonce = '', secretText = ''] =
    /nonce\s`(\w+)` and the secret\s`(\w+)`/.exec(after) ?? [];
  const { nonce: _, ...shown } = decodeHandshake(bytesOf(handshakeText));
  const { challenged } = decodeAnswer(bytesOf(challengeText));
  const { accepted, proof } = decodeAnswer(bytesOf(acceptedText));
  assert.ok(challenged !== undefined && accepted !== undefined);
  const secret = { id: 'shown', key: createSecretKey(bytesOf(secretText)) };
  const transcript = {
    handshake: shown,
    clientNonce: Buffer.from(nonce, 'hex'),
    serverNonce: Buffer.from(challenged.nonce, 'hex'),
    channelBinding: undefined,
  };
  const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
  assert.equal(decodeProof(bytesOf(proofText)), hexOf(clientProof(secret, transcript)));
  const value = { ...accepted, incarnation: BigInt(accepted.incarnation) };
  assert.equal(proof, hexOf(serverProof(secret, transcript, { case: 'accepted', value })));
  const [, body = '', route = ''] =
    /kommander-sequence: 0' \\\n +-d '([^']*)' \\\n +http:\/\/[^/]+(\S+)/.exec(before) ?? [];
  const request = { sequence: 0, route, body: bytesOf(body) };
  const signature = requestSignature(frameKey(secret, transcript), request);
  assert.ok(after.includes(`\`${signature}\``), `the page has the signature ${signature}`);
});
