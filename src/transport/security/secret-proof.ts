// Proofs with a shared secret, as pure functions: those of caller and server in a handshake, and
// the key that signs the frames. Each is an HMAC-SHA256 over a list of fields with their lengths.
// The first field names the purpose, so no proof can be used for another one, and no field can be
// mistaken for part of the next.

import { createHmac, timingSafeEqual } from 'node:crypto';
import { ByteWriter, utf8Bytes } from '../../base/bytes.ts';
import type { ErrorDetails } from '../../base/errors.ts';
import type { Accepted, Refusal } from '../generated/kommander/v1/raft_pb.ts';
import type { AcceptedHandshake, Handshake } from '../protocol/handshake.ts';
import type { Secret, SecretRing } from './secret-ring.ts';

/** Bytes of every proof, key and signature. */
export const proofBytes = 32;

/** What both sides of a stream have sent and received so far. It ties a proof to this stream. */
export interface Transcript {
  /** As the caller sent it. */
  readonly handshake: Handshake;
  /** The caller's 16 random bytes. */
  readonly clientNonce: Uint8Array;
  /** The server's 16 random bytes. */
  readonly serverNonce: Uint8Array;
  /**
   * Exported from the TLS connection, and different for each side if somebody intercepts it.
   * Undefined without TLS.
   */
  readonly channelBinding: Uint8Array | undefined;
}

/** The server's answer to a handshake, without its proof. */
export type ServerAnswer =
  | {
      readonly case: 'accepted';
      readonly value: Pick<Accepted, 'clusterId' | 'nodeId' | 'incarnation' | 'protocolVersion'>;
    }
  | {
      readonly case: 'refused';
      readonly value: Pick<Refusal, 'code' | 'message' | 'detailsJson'>;
    };

/** The answer that accepts a handshake, in the form that the proof covers. */
export function acceptedAnswer(accepted: AcceptedHandshake): ServerAnswer {
  const { clusterId, nodeId, incarnation, protocolVersion } = accepted;
  const value = { clusterId, nodeId, incarnation: BigInt(incarnation), protocolVersion };
  return { case: 'accepted', value };
}

/** The answer that refuses a handshake, in the form that the proof covers. */
export function refusedAnswer(refusal: {
  readonly code: string;
  readonly message: string;
  readonly details: ErrorDetails;
}): ServerAnswer & { readonly case: 'refused' } {
  const { code, message, details } = refusal;
  return { case: 'refused', value: { code, message, detailsJson: JSON.stringify(details) } };
}

/** The caller's answer to a challenge. */
export function clientProof(secret: Secret, transcript: Transcript): Uint8Array {
  return proofOf(secret, ['kommander client proof', ...transcriptFields(transcript)]);
}

/** The secret of `ring` that `proof` was made with; undefined if it was none of them. */
export function findSecret(
  ring: Pick<SecretRing, 'current'>,
  transcript: Transcript,
  proof: Uint8Array,
): Secret | undefined {
  return ring.current().find((secret) => isSameProof(clientProof(secret, transcript), proof));
}

/**
 * Proves that `answer` comes from a server with the secret. Use the secret that the caller used.
 */
export function serverProof(
  secret: Secret,
  transcript: Transcript,
  answer: ServerAnswer,
): Uint8Array {
  const fields = ['kommander server proof', ...transcriptFields(transcript)];
  return proofOf(secret, [...fields, ...answerFields(answer)]);
}

/** Whether `proof` shows that `answer` comes from a server with `secret`. */
export function isServerProof(
  secret: Secret,
  transcript: Transcript,
  { answer, proof }: { readonly answer: ServerAnswer; readonly proof: Uint8Array },
): boolean {
  return isSameProof(serverProof(secret, transcript, answer), proof);
}

/** The key that signs the frames of this stream. */
export function frameKey(secret: Secret, transcript: Transcript): Uint8Array {
  return proofOf(secret, ['kommander frame key', ...transcriptFields(transcript)]);
}

/** HMAC-SHA256 over `fields`. The first one names the purpose, and is used for no other. */
export function proofOf(secret: Secret, fields: readonly (string | Uint8Array)[]): Uint8Array {
  const writer = new ByteWriter(512);
  for (const field of fields) {
    const bytes = typeof field === 'string' ? utf8Bytes(field) : field;
    writer.varint(bytes.byteLength);
    writer.raw(bytes);
  }
  return createHmac('sha256', secret.key).update(writer.finish()).digest();
}

/** A proof or a nonce as it is written in headers and in JSON. */
export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

/** Compares in constant time. */
export function isSameProof(expected: Uint8Array, actual: Uint8Array): boolean {
  return actual.byteLength === expected.byteLength && timingSafeEqual(expected, actual);
}

function transcriptFields(transcript: Transcript): (string | Uint8Array)[] {
  const { handshake, clientNonce, serverNonce, channelBinding } = transcript;
  return [
    handshake.clusterId,
    handshake.nodeId,
    String(handshake.incarnation),
    handshake.startId,
    handshake.peerId,
    handshake.lane,
    String(handshake.versionMin),
    String(handshake.versionMax),
    clientNonce,
    serverNonce,
    ...(channelBinding === undefined ? ['cleartext'] : ['tls', channelBinding]),
  ];
}

function answerFields(answer: ServerAnswer): string[] {
  if (answer.case === 'refused') {
    const { code, message, detailsJson } = answer.value;
    return [answer.case, code, message, detailsJson];
  }
  const { clusterId, nodeId, incarnation, protocolVersion } = answer.value;
  return [answer.case, clusterId, nodeId, String(incarnation), String(protocolVersion)];
}
