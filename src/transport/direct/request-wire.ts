// The wire format of a direct request, which a node sends to an address that need not be its peer,
// for example to join. In the gRPC and the REST transport alike, it is two HTTP requests on a
// connection of their own. In the first one the nodes introduce themselves, so that the request is
// sent, and read, only once the other side can be checked. See "Direct requests" in
// docs/internals/wire-format.md.

import { createHash } from 'node:crypto';
import type { IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http2';
import { isNodeId } from '../../base/endpoint.ts';
import { isErrorCode, type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { malformed } from '../protocol/errors.ts';
import { refusalFields } from '../rest/handshake-json.ts';
import { flag, readBody, record } from '../rest/json-codec.ts';
import { hexOf, isSameProof, proofOf } from '../security/secret-proof.ts';
import type { Secret } from '../security/secret-ring.ts';
import type { NetworkSettings } from '../shared/transport-options.ts';

export const introduceRoute = '/v1/raft/introduce';
export const askRoute = '/v1/raft/ask';

/**
 * Every response of these routes has this header, which distinguishes a node that supports direct
 * requests from any other server.
 */
export const nodeIdHeader = 'kommander-node-id';
export const digestHeader = 'kommander-digest';
export const proofHeader = 'kommander-proof';
/** Random, and the same in both requests, which a proxy may put on different connections. */
export const requestIdHeader = 'kommander-request-id';
const nonceHeader = 'kommander-nonce';

/**
 * Milliseconds for a direct request, on both sides: one `connectTimeoutMs` for connecting, and one
 * for the answer.
 */
export function requestTimeoutMs({ connectTimeoutMs }: NetworkSettings): number {
  return 2 * connectTimeoutMs;
}

/** What each side says of itself. */
export interface Introduction {
  readonly nodeId: NodeId;
  /** 16 random bytes; only with a shared secret. */
  readonly nonce: Uint8Array | undefined;
}

/** An introduction as headers of a request or a response. */
export function introductionHeaders({ nodeId, nonce }: Introduction): OutgoingHttpHeaders {
  return { [nodeIdHeader]: nodeId, ...(nonce && { [nonceHeader]: hexOf(nonce) }) };
}

/** @throws MALFORMED_MESSAGE */
export function readIntroduction(headers: IncomingHttpHeaders): Introduction {
  const { [nodeIdHeader]: nodeId, [nonceHeader]: nonce } = headers;
  if (typeof nodeId !== 'string' || !isNodeId(nodeId))
    throw malformed(`the header ${nodeIdHeader} is missing or invalid`);
  if (nonce === undefined) return { nodeId, nonce };
  if (typeof nonce !== 'string' || !/^[0-9a-f]{32}$/.test(nonce))
    throw malformed(`the header ${nonceHeader} is invalid`);
  return { nodeId, nonce: Buffer.from(nonce, 'hex') };
}

/** What ties the proofs to one request on one connection. */
export interface RequestTranscript {
  readonly client: Introduction;
  readonly server: Introduction;
  /** Undefined without TLS. */
  readonly channelBinding: Uint8Array | undefined;
  /** `digestOf` the request. */
  readonly digest: string;
}

/** The response to a request: the answer with status 200, otherwise an error. */
export interface Reply {
  readonly status: number;
  readonly body: Uint8Array;
}

/** SHA-256 in hexadecimal. */
export function digestOf(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('hex');
}

/** Proves that a request comes from a node with the secret; in hexadecimal. */
export function requestProof(secret: Secret, transcript: RequestTranscript): string {
  return hexOf(proofOf(secret, ['kommander question', ...fieldsOf(transcript)]));
}

/** Proves that a node with the secret gave this reply to this request; in hexadecimal. */
export function replyProof(secret: Secret, transcript: RequestTranscript, reply: Reply): string {
  const said = [String(reply.status), digestOf(reply.body)];
  return hexOf(proofOf(secret, ['kommander answer', ...fieldsOf(transcript), ...said]));
}

/** Whether a request or a response carries this proof. */
export function hasProof(headers: IncomingHttpHeaders, proof: string): boolean {
  return isSameProof(Buffer.from(proof), Buffer.from(String(headers[proofHeader])));
}

const failureCodec = record({ ...refusalFields, mayHaveCommitted: flag });

/** The body of a reply that is an error. */
export function encodeFailure(error: KommanderError): Uint8Array {
  return Buffer.from(JSON.stringify(failureCodec.write(error)));
}

/**
 * The error in a reply. A code of a later version becomes TRANSPORT_FAILED.
 *
 * @throws MALFORMED_MESSAGE
 */
export function decodeFailure(bytes: Uint8Array): KommanderError {
  const { code, message, ...rest } = readBody(bytes, 'an error', (json) =>
    failureCodec.read(json, 'the body'),
  );
  return new UntypedKommanderError(message, {
    ...rest,
    code: isErrorCode(code) ? code : 'TRANSPORT_FAILED',
  });
}

function fieldsOf({
  client,
  server,
  channelBinding,
  digest,
}: RequestTranscript): (string | Uint8Array)[] {
  return [
    ...[client, server].flatMap(({ nodeId, nonce }) => [nodeId, nonce ?? '']),
    ...(channelBinding === undefined ? ['cleartext'] : ['tls', channelBinding]),
    digest,
  ];
}
