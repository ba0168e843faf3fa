// The client side of a direct request, which a node sends to an address that need not be its peer,
// for example to join (request-wire.ts). It takes two HTTP/2 requests on a new connection:
//
// 1. The introduction: both nodes tell their ids and, if they have a shared secret, a nonce.
// 2. The request itself. With a secret, it and its reply each carry a proof of that secret. The
//    proofs cover the "transcript": both introductions, the TLS session if there is one, and a
//    digest of the request.
//
// Nothing is logged here, since a node that joins repeats its request until it is answered.

import type { ClientHttp2Session, IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http2';
import { withNotes } from '../../base/error-notes.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { portAdvice } from '../../base/http-errors.ts';
import type { Clock } from '../../ports/clock.ts';
import {
  directRequestBytesMax,
  type Endpoint,
  type NodeAnswer,
  type NodeId,
} from '../../ports/transport.ts';
import { PeerAddresses } from '../outbound/peer-addresses.ts';
import { openPeerSession } from '../outbound/peer-session.ts';
import { malformed, notAuthenticated } from '../protocol/errors.ts';
import { bodySizeLimit, readWholeBody } from '../rest/streams.ts';
import { drawProofNonce } from '../security/challenge.ts';
import { hexOf } from '../security/secret-proof.ts';
import type { Secret } from '../security/secret-ring.ts';
import { channelBindingOf, tlsSocketOf } from '../security/security.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import {
  earlierVersionError,
  noAnswerError,
  PendingRequests,
  pendingRequestsMax,
  type Settle,
} from './pending-requests.ts';
import {
  askRoute,
  decodeFailure,
  digestHeader,
  digestOf,
  hasProof,
  introduceRoute,
  introductionHeaders,
  nodeIdHeader,
  proofHeader,
  type Reply,
  type RequestTranscript,
  readIntroduction,
  replyProof,
  requestIdHeader,
  requestProof,
  requestTimeoutMs,
} from './request-wire.ts';

/** Codes with which Node.js says that one side did not accept the other's certificate. */
const certificateCodes = /CERT|UNABLE_TO_VERIFY|(?:UNKNOWN|INVALID)_CA|INVALID_PURPOSE/;
/** Codes with which Node.js says that no connection was made. */
const connectFailureCodes = /^E(?:CONNREFUSED|NOTFOUND|AI_AGAIN|HOSTUNREACH|NETUNREACH|TIMEDOUT)$/;

/** What a node needs to ask. It needs neither a port of its own nor a cluster. */
interface AskingNode extends Pick<NetworkNode, 'settings' | 'security' | 'sessions'> {
  readonly context: { readonly clock: Clock; readonly identity: { readonly nodeId: NodeId } };
}

/** Sends the direct requests of one transport. */
export class DirectClient {
  readonly #node: AskingNode;
  readonly #requests: PendingRequests;
  /** Kept between requests, so that the addresses of a name take turns. */
  readonly #addresses: Map<Endpoint, PeerAddresses> = new Map();

  constructor(node: AskingNode) {
    this.#node = node;
    this.#requests = new PendingRequests(node.context.clock, requestTimeoutMs(node.settings));
  }

  /** See `Transport.ask`. */
  async ask(endpoint: Endpoint, request: Uint8Array): Promise<NodeAnswer> {
    let session: ClientHttp2Session | undefined;
    try {
      return await this.#requests.ask(endpoint, request, (settle) => {
        session = this.#connect(endpoint, request, settle);
      });
    } finally {
      session?.destroy();
      // The next request uses the next address even after an answer: a name may stand for several
      // nodes, one of which is the asking node itself.
      this.#addresses.get(endpoint)?.noteFailure();
    }
  }

  /** Ends all requests, and refuses new ones. */
  close(): void {
    this.#requests.close();
  }

  #connect(endpoint: Endpoint, request: Uint8Array, settle: Settle): ClientHttp2Session {
    const node = this.#node;
    const addresses = this.#addresses.get(endpoint) ?? new PeerAddresses();
    if (this.#addresses.size >= pendingRequestsMax) this.#addresses.clear();
    this.#addresses.set(endpoint, addresses);
    const [secret] = node.security.secrets?.current() ?? [];
    const fail = (error: Error): void => settle(toTransportError(endpoint, error));
    const target = { peer: undefined, endpoint, addresses };
    const session = openPeerSession(node, target, {
      onConnected: () =>
        void converse({ node, session, endpoint, secret }, request).then(settle, fail),
      onRefused: fail,
      onGoAway() {},
      onLost: (reason, cause) => fail(cause ?? new Error(reason)),
    });
    return session;
  }
}

interface Conversation {
  readonly node: AskingNode;
  readonly session: ClientHttp2Session;
  readonly endpoint: Endpoint;
  readonly secret: Secret | undefined;
}

/** Resolves with what the authenticated node said, which may be an error. */
async function converse(
  conversation: Conversation,
  request: Uint8Array,
): Promise<NodeAnswer | KommanderError> {
  const { session, endpoint, secret } = conversation;
  const common = { ':authority': endpoint, [requestIdHeader]: hexOf(drawProofNonce()) };
  const transcript = { ...(await introduce(conversation, common)), digest: digestOf(request) };
  const proof = secret && {
    [digestHeader]: transcript.digest,
    [proofHeader]: requestProof(secret, transcript),
  };
  const reply = await post(session, { ':path': askRoute, ...common, ...proof }, request);
  if (secret !== undefined && !hasProof(reply.headers, replyProof(secret, transcript, reply))) {
    throw notAuthenticated(
      `the node at ${endpoint} did not prove that it has the shared secret: give all nodes the same one`,
    );
  }
  if (reply.status !== 200) return decodeFailure(reply.body);
  return { nodeId: transcript.server.nodeId, bytes: reply.body };
}

async function introduce(
  { node, session, endpoint, secret }: Conversation,
  common: OutgoingHttpHeaders,
): Promise<Omit<RequestTranscript, 'digest'>> {
  const client = { nodeId: node.context.identity.nodeId, nonce: secret && drawProofNonce() };
  const channelBinding = channelBindingOf(session);
  const headers = { ':path': introduceRoute, ...common, ...introductionHeaders(client) };
  const reply = await post(session, headers);
  const who = `the node at ${endpoint}`;
  if (reply.headers[nodeIdHeader] === undefined)
    throw isTakenForClientCall(reply)
      ? earlierVersionError(
          who,
          '. Or a proxy reaches it with HTTP/1.1: let the proxy pass TCP or HTTP/2 (HAProxy: `proto h2`)',
        )
      : malformed(`a server that is not a node answered with status ${reply.status}`);
  if (reply.status !== 200)
    throw notAuthenticated(`${who} refused: ${decodeFailure(reply.body).message}`);
  const server = readIntroduction(reply.headers);
  const socket = tlsSocketOf(session.socket);
  const problem = socket && node.security.tls?.peerProblem(socket, server.nodeId);
  if (problem !== undefined) throw problem;
  if (secret !== undefined && server.nonce === undefined)
    throw notAuthenticated(`${who} has no shared secret: give all nodes the same security`);
  return { client, server, channelBinding };
}

/**
 * Behind a proxy that speaks HTTP/1.1, a node treats the request as a client's call, and answers
 * that the path is unknown or the signature is missing. So does one without direct requests.
 */
function isTakenForClientCall({ body }: Reply): boolean {
  try {
    const { code } = decodeFailure(body);
    return code === 'ROUTE_NOT_FOUND' || code === 'NOT_AUTHENTICATED';
  } catch (error) {
    if (!isKommanderError(error, 'MALFORMED_MESSAGE')) throw error;
    return false;
  }
}

function post(
  session: ClientHttp2Session,
  sent: OutgoingHttpHeaders,
  content: Uint8Array = new Uint8Array(),
): Promise<Reply & { readonly headers: IncomingHttpHeaders }> {
  return new Promise((resolve, reject) => {
    const stream = session.request({
      ':method': 'POST',
      'content-length': content.byteLength,
      ...sent,
    });
    const closed = (): void => reject(new Error('the connection was closed'));
    const mayHold = bodySizeLimit(directRequestBytesMax, 'an answer', reject);
    stream.on('error', reject).on('close', closed);
    stream.on('response', (headers) =>
      readWholeBody(stream, mayHold, (body) => {
        // A truncated stream also emits `end`, so check the length.
        if (body.byteLength < Number(headers['content-length'])) closed();
        else resolve({ status: Number(headers[':status']), headers, body });
      }),
    );
    stream.end(content);
  });
}

/** Converts a network or TLS failure to the error that `Transport.ask` throws. */
function toTransportError(endpoint: Endpoint, error: Error): KommanderError {
  const code = 'code' in error ? String(error.code) : '';
  // The whole message of OpenSSL includes file names and lines of its source.
  const reason = ('reason' in error ? String(error.reason) : error.message) || code;
  if (certificateCodes.test(code)) {
    return notAuthenticated(
      `TLS with ${endpoint} failed: ${reason}; check the certificates, CAs and pins of both nodes`,
    );
  }
  if (isKommanderError(error) && code !== 'MALFORMED_MESSAGE') return error;
  const plain = noAnswerError(endpoint, reason);
  if (connectFailureCodes.test(code)) return plain;
  return withNotes(noAnswerError(endpoint, `${reason}; ${portAdvice}`), {
    ofWrongPort: plain.message,
  });
}
