// The server side of a direct request, which comes from a node that need not be a peer, for example
// to join (request-wire.ts). The caller is authenticated from its headers, before the request is
// read: a caller that fails the authentication takes neither memory nor a request slot from other
// nodes, and gets no proof to test guesses on.

import type { EventEmitter } from 'node:events';
import type { Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import { must } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { directRequestBytesMax } from '../../ports/transport.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { setDeadline } from '../protocol/deadline.ts';
import { malformed, notAuthenticated } from '../protocol/errors.ts';
import { bodySizeLimit, readWholeBody } from '../rest/streams.ts';
import { drawProofNonce, missingNonceError, secretNotProvenError } from '../security/challenge.ts';
import type { Secret } from '../security/secret-ring.ts';
import { channelBindingOf, tlsSocketOf } from '../security/security.ts';
import { unaskedPeerError } from '../security/unasked-port.ts';
import { isProxied, widenFlowControl } from '../shared/network-node.ts';
import { answerOf } from './pending-requests.ts';
import {
  digestHeader,
  digestOf,
  encodeFailure,
  hasProof,
  introduceRoute,
  introductionHeaders,
  nodeIdHeader,
  proofHeader,
  type RequestTranscript,
  readIntroduction,
  replyProof,
  requestIdHeader,
  requestProof,
  requestTimeoutMs,
} from './request-wire.ts';

/** Requests that one node receives or answers at a time. */
export const answeringMax = 64;

/** One HTTP request. */
interface DirectRequestContext {
  readonly session: Http2Session;
  readonly stream: ServerHttp2Stream;
  readonly headers: IncomingHttpHeaders;
  /** Set once the caller is authenticated. */
  readonly transcript?: RequestTranscript;
  /** The secret that the caller proved to have. */
  readonly secret?: Secret | undefined;
}

/** What an introduction has established, for one request until `endMs`. */
type Introduced = Omit<RequestTranscript, 'digest'> & { readonly endMs: number };

/** Handles the requests of nodes that ask. */
export class DirectHandler {
  readonly #gate: PeerGate;
  /** By connection; undefined once it is used, or kept in `#proxied`. */
  readonly #introductions: WeakMap<Http2Session, Introduced | undefined> = new WeakMap();
  /** By `requestIdOf`, oldest first. At most `inboundSessionsMax`. */
  readonly #proxied: Map<string, Introduced> = new Map();
  #answeringCount = 0;

  constructor(gate: PeerGate) {
    this.#gate = gate;
  }

  /** Handles a request to `introduceRoute` or `askRoute`. */
  handle(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    const session = must(stream.session, 'a stream that is open has its session');
    const exchange: DirectRequestContext = { session, stream, headers };
    try {
      if (headers[':method'] !== 'POST') throw malformed('only POST is taken here');
      if (headers[':path'] === introduceRoute) this.#introduce(exchange);
      else this.#receive(this.#authenticated(exchange));
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      this.#refuse(exchange, error);
    }
  }

  #introduce({ session, stream, headers }: DirectRequestContext): void {
    const { context, security, settings } = this.#gate.node;
    const closed = unaskedPeerError(this.#gate.node);
    if (closed !== undefined) throw closed;
    const [id, nowMs] = [requestIdOf(session, headers), context.clock.monotonicMs()];
    if (this.#pending(session, id) !== undefined) throw malformed('a request has one introduction');
    const client = readIntroduction(headers);
    const socket = tlsSocketOf(session.socket);
    const problem = socket && security.tls?.peerProblem(socket, client.nodeId);
    if (problem !== undefined) throw notAuthenticated(problem.message);
    if (security.secrets !== undefined && client.nonce === undefined) throw missingNonceError();
    const server = { nodeId: context.identity.nodeId, nonce: security.secrets && drawProofNonce() };
    const endMs = nowMs + requestTimeoutMs(settings);
    const introduced = { client, server, channelBinding: channelBindingOf(session), endMs };
    if (!this.#introductions.has(session))
      this.#dropUnlessClosed(session, { session, stream, headers });
    this.#introductions.set(session, id ? this.#introductions.get(session) : introduced);
    if (id) this.#proxied.set(id, introduced);
    const [oldest = ''] = this.#proxied.keys();
    if (this.#proxied.size > settings.inboundSessionsMax) this.#proxied.delete(oldest);
    stream.respond({ ':status': 200, ...introductionHeaders(server) }, { endStream: true });
  }

  #pending(session: Http2Session, id: string | undefined): Introduced | undefined {
    const found = id ? this.#proxied.get(id) : this.#introductions.get(session);
    // A node's own connection ends by a deadline, which allows for stalls of this process.
    const isLate = found && found.endMs <= this.#gate.node.context.clock.monotonicMs();
    return isLate && isProxied(session) ? undefined : found;
  }

  #dropUnlessClosed(closing: EventEmitter, { session, stream }: DirectRequestContext): void {
    const { context, settings } = this.#gate.node;
    const drop = (): void => this.#gate.drop(session, stream);
    const deadline = setDeadline(context.clock, requestTimeoutMs(settings), drop);
    closing.once('close', () => deadline.cancel());
  }

  #authenticated(exchange: DirectRequestContext): Required<DirectRequestContext> {
    const { session, headers } = exchange;
    const id = requestIdOf(session, headers);
    const introduced = this.#pending(session, id);
    if (introduced === undefined)
      throw malformed(
        `a request to ${introduceRoute} must come first on the same connection; a proxy such as nginx with grpc_pass separates the two, so join at the node's own address or through a TCP proxy`,
      );
    if (id) this.#proxied.delete(id);
    else this.#introductions.set(session, undefined);
    const transcript = { ...introduced, digest: String(headers[digestHeader]) };
    const secrets = this.#gate.node.security.secrets?.current();
    const secret = secrets?.find((each) => hasProof(headers, requestProof(each, transcript)));
    if (secrets !== undefined && secret === undefined)
      throw secretNotProvenError(transcript.client.nodeId);
    return { ...exchange, transcript, secret };
  }

  #receive(exchange: Required<DirectRequestContext>): void {
    const { session, stream } = exchange;
    const { context, settings } = this.#gate.node;
    if (this.#answeringCount >= answeringMax) {
      const message = `node ${context.identity.nodeId} is answering ${answeringMax} other requests: ask again`;
      return this.#reply(exchange, new KommanderError(message, { code: 'TRANSPORT_FAILED' }));
    }
    this.#answeringCount += 1;
    this.#dropUnlessClosed(stream, exchange);
    let answering = Promise.resolve();
    // The node keeps working after the caller disconnects, so free the slot only when that work is
    // done.
    stream.once('close', () => {
      void answering.then(() => {
        this.#answeringCount -= 1;
      });
    });
    widenFlowControl(session, settings);
    const mayHold = bodySizeLimit(directRequestBytesMax, 'a request', (error) =>
      this.#refuse(exchange, error),
    );
    readWholeBody(stream, mayHold, (request) => {
      if (!this.#gate.isClosed && !stream.closed) answering = this.#answer(exchange, request);
    });
  }

  async #answer(exchange: Required<DirectRequestContext>, request: Uint8Array): Promise<void> {
    const { secret, transcript } = exchange;
    const { nodeId } = transcript.client;
    if (this.#gate.isRemoved(secret)) return this.#refuse(exchange, secretNotProvenError(nodeId));
    if (secret !== undefined && digestOf(request) !== transcript.digest)
      return this.#refuse(exchange, notAuthenticated('the request was changed on the way'));
    this.#reply(exchange, await answerOf(this.#gate.node.context, nodeId, request));
  }

  #refuse(exchange: DirectRequestContext, error: KommanderError): void {
    this.#gate.countRefused(exchange.session, exchange.transcript?.client.nodeId, error);
    this.#reply(exchange, error);
  }

  #reply(
    { stream, secret, transcript }: DirectRequestContext,
    outcome: Uint8Array | KommanderError,
  ): void {
    if (stream.destroyed || stream.closed) return;
    const reply = isKommanderError(outcome)
      ? { status: 403, type: 'application/json', body: encodeFailure(outcome) }
      : { status: 200, type: 'application/octet-stream', body: outcome };
    this.#gate.closeAfter(stream);
    stream.respond({
      ':status': reply.status,
      'content-type': reply.type,
      'content-length': reply.body.byteLength,
      [nodeIdHeader]: this.#gate.node.context.identity.nodeId,
      ...(secret && transcript && { [proofHeader]: replyProof(secret, transcript, reply) }),
    });
    // The response to HEAD has no body, and Node.js ends the stream itself.
    if (!stream.writableEnded) stream.end(reply.body);
  }
}

/** With TLS, the certificate and the proofs hold for one connection, so no id may replace it. */
function requestIdOf(session: Http2Session, headers: IncomingHttpHeaders): string | undefined {
  const id = String(headers[requestIdHeader]);
  return !session.encrypted && isProxied(session) && /^[0-9a-f]{32}$/.test(id) ? id : undefined;
}
