// The handshake over REST as JSON: the first request of a connection, and its answers. The values
// and their limits are those of the handshake over gRPC (`readHandshake`). This is not the JSON
// mapping of Protocol Buffers: existing Kommander releases expect numbers where that mapping has
// strings, and hexadecimal digits where it has base64.

import { MalformedBytesError } from '../../base/bytes.ts';
import { type ErrorDetails, isErrorDetails } from '../../base/errors.ts';
import { Lane } from '../../ports/transport.ts';
import {
  type AcceptedHandshake,
  directoriesPattern,
  type Handshake,
} from '../protocol/handshake.ts';
import {
  choice,
  type FieldCodecs,
  flag,
  type JsonCodec,
  optional,
  readBody,
  record,
  text,
  wholeNumber,
} from './json-codec.ts';

/** The route of the first request of a connection. */
export const handshakeRoute = '/v1/raft/handshake';

/** A handshake, with the caller's random bytes if there is a shared secret. */
export interface RestHandshake extends Handshake {
  /** 32 hexadecimal digits, which the proofs of both sides include. */
  readonly nonce: string | undefined;
}

const number = wholeNumber();
const clusterId = text(256);
const nodeId = text(64);

const nonce = matching(/^[0-9a-f]{32}$/, '32 hex digits');

const directoriesText = matching(directoriesPattern, 'up to 16 nonces, separated by commas', 2_048);
const directories: JsonCodec<readonly string[]> = {
  write: (nonces) => nonces.join(),
  read: (json, name) => directoriesText.read(json, name).split(','),
};

const handshakeCodec = record<RestHandshake>({
  clusterId,
  nodeId,
  incarnation: number,
  startId: matching(/^[A-Za-z0-9]{1,64}$/, '1 to 64 characters of A-Z a-z 0-9'),
  directories: optional(directories),
  peerId: nodeId,
  lane: choice(Lane),
  versionMin: number,
  versionMax: number,
  nonce: optional(nonce),
});

const hash = matching(/^[0-9a-f]{64}$/, '64 hex digits');

/** The answer to a handshake or to a proof. Nonces and proofs are hexadecimal digits. */
export interface HandshakeAnswer {
  /** There is a shared secret: the caller has to prove that it has it. */
  readonly challenged: { readonly nonce: string } | undefined;
  readonly accepted: AcceptedHandshake | undefined;
  readonly refused:
    | { readonly code: string; readonly message: string; readonly details: ErrorDetails }
    | undefined;
  /** Proves that the answering node has the secret. */
  readonly proof: string | undefined;
  /** The accepting node knows `batchRoute`. */
  readonly takesBatches: boolean | undefined;
}

/** An error as it is sent to another node. */
export const refusalFields: FieldCodecs<NonNullable<HandshakeAnswer['refused']>> = {
  code: text(64),
  message: text(4_096),
  details: { write: (details) => details, read: detailsOf },
};

const answerCodec = record<HandshakeAnswer>({
  challenged: optional(record({ nonce })),
  accepted: optional(record({ clusterId, nodeId, incarnation: number, protocolVersion: number })),
  refused: optional(record(refusalFields)),
  proof: optional(hash),
  takesBatches: optional(flag),
});

const proofCodec = record({ proof: hash });

export function encodeHandshake(handshake: RestHandshake): string {
  return JSON.stringify(handshakeCodec.write(handshake));
}

/** @throws MALFORMED_MESSAGE a field is missing or invalid */
export function decodeHandshake(bytes: Uint8Array): RestHandshake {
  return readBody(bytes, 'a handshake', (json) => handshakeCodec.read(json, 'the body'));
}

export function encodeAnswer(answer: Partial<HandshakeAnswer>): string {
  const { challenged, accepted, refused, proof, takesBatches } = answer;
  return JSON.stringify(answerCodec.write({ challenged, accepted, refused, proof, takesBatches }));
}

/** @throws MALFORMED_MESSAGE */
export function decodeAnswer(bytes: Uint8Array): HandshakeAnswer {
  return readBody(bytes, 'an answer', (json) => {
    const answer = answerCodec.read(json, 'the body');
    const { challenged, accepted, refused } = answer;
    const answers = [challenged, accepted, refused].filter((each) => each !== undefined);
    if (answers.length === 1) return answer;
    throw new MalformedBytesError('it must have one of accepted, refused and challenged');
  });
}

/** The caller's answer to a challenge. @param proof 64 hexadecimal digits */
export function encodeProof(proof: string): string {
  return JSON.stringify(proofCodec.write({ proof }));
}

/** @throws MALFORMED_MESSAGE */
export function decodeProof(bytes: Uint8Array): string {
  return readBody(bytes, 'a proof', (json) => proofCodec.read(json, 'the body')).proof;
}

/** Nested values are refused: `JSON.stringify` is recursive, so a peer could exhaust the stack. */
function detailsOf(json: unknown, name: string): ErrorDetails {
  if (isErrorDetails(json)) return json;
  throw new MalformedBytesError(`${name} must be a flat object`);
}

function matching(pattern: RegExp, wanted: string, charsMax = 64): JsonCodec<string> {
  const codec = text(charsMax);
  return {
    write: (value) => codec.write(value),
    read(json, name) {
      const value = codec.read(json, name);
      if (!pattern.test(value)) throw new MalformedBytesError(`${name} is not ${wanted}`);
      return value;
    },
  };
}
