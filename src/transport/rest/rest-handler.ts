// The called side of the REST transport: after the handshake a connection carries one lane (traffic
// class) of a peer, and every request brings items (messages). rest-lane.ts puts them in order.

import type { Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import { must } from '../../base/assert.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { answerAndClose } from '../inbound/answer-and-close.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { setDeadline } from '../protocol/deadline.ts';
import { malformed } from '../protocol/errors.ts';
import { commonVersion, type Handshake } from '../protocol/handshake.ts';
import { Challenge, missingNonceError, type ProvenHandshake } from '../security/challenge.ts';
import {
  acceptedAnswer,
  hexOf,
  refusedAnswer,
  type ServerAnswer,
  serverProof,
} from '../security/secret-proof.ts';
import { batchRoute, itemRoutes } from './frame-json.ts';
import { decodeHandshake, decodeProof, encodeAnswer, handshakeRoute } from './handshake-json.ts';
import { RestLane } from './rest-lane.ts';
import { answerJson, bodySizeLimit, readWholeBody } from './streams.ts';

/** Bytes of a handshake or a proof. */
const handshakeBytesMax = 4_096;

const proxyAdvice =
  'an HTTP proxy such as nginx or Traefik mixes the connections of REST, so use gRPC or a TCP proxy';

const peerRoutes: ReadonlySet<string> = new Set([
  handshakeRoute,
  batchRoute,
  ...Object.values(itemRoutes),
]);

/** Whether a path is for peers only. */
export function isPeerRoute(path: string): boolean {
  return peerRoutes.has(path);
}

/** One request of a handshake. */
interface HandshakeRequest {
  readonly session: Http2Session;
  readonly stream: ServerHttp2Stream;
  /** Set when the caller has proved that it has the secret: then our answers carry proofs too. */
  readonly provenHandshake: ProvenHandshake | undefined;
}

/** Handles the requests of peers that use REST. */
export class RestHandler {
  readonly #gate: PeerGate;
  /** Callers that have not proved yet that they have the secret. */
  readonly #challenges: WeakMap<Http2Session, Challenge> = new WeakMap();
  readonly #lanes: WeakMap<Http2Session, RestLane> = new WeakMap();
  /**
   * Requests of a handshake that are being received: one per connection, since the callers are not
   * authenticated.
   */
  readonly #pendingHandshakes: WeakMap<Http2Session, ServerHttp2Stream> = new WeakMap();

  constructor(gate: PeerGate) {
    this.#gate = gate;
  }

  /** Handles a request to a path for peers. */
  handle(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    const session = must(stream.session, 'a stream that is open has its session');
    const exchange: HandshakeRequest = { session, stream, provenHandshake: undefined };
    const lane = this.#lanes.get(session);
    if (headers[':method'] !== 'POST' || this.#gate.isClosed) {
      answerAndClose(stream, { ':status': 405, allow: 'POST' }, 'only POST is taken here');
    } else if (headers[':path'] === handshakeRoute) this.#read(exchange);
    else if (lane === undefined)
      this.#refuse(
        exchange,
        malformed(`send the first request to ${handshakeRoute}; ${proxyAdvice}`),
      );
    else lane.handle(stream, headers);
  }

  /**
   * Receives a handshake or a proof: one at a time, with a timeout for receiving it and for
   * delivering the answer.
   */
  #read(exchange: HandshakeRequest): void {
    const { session, stream } = exchange;
    const { context, settings } = this.#gate.node;
    if (this.#pendingHandshakes.has(session))
      return this.#refuse(exchange, malformed(`another handshake is under way; ${proxyAdvice}`));
    this.#pendingHandshakes.set(session, stream);
    const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () =>
      this.#gate.drop(session, stream),
    );
    const arrived = (): void => {
      if (this.#pendingHandshakes.get(session) === stream) this.#pendingHandshakes.delete(session);
    };
    stream.on('close', () => {
      deadline.cancel();
      arrived();
    });
    const mayHold = bodySizeLimit(handshakeBytesMax, 'a handshake', (error) =>
      this.#refuse(exchange, error),
    );
    readWholeBody(stream, mayHold, (body) => {
      arrived();
      this.#handleHandshake(exchange, body);
    });
  }

  #handleHandshake(exchange: HandshakeRequest, body: Uint8Array): void {
    const { session, stream } = exchange;
    const { secrets } = this.#gate.node.security;
    const challenge = this.#challenges.get(session);
    try {
      if (secrets !== undefined && challenge !== undefined) {
        this.#challenges.delete(session);
        const proof = Buffer.from(decodeProof(body), 'hex');
        const provenHandshake = challenge.check(secrets, proof);
        this.#checkHandshake({ ...exchange, provenHandshake }, challenge.handshake);
        return;
      }
      const { nonce, ...handshake } = decodeHandshake(body);
      if (secrets === undefined) return this.#checkHandshake(exchange, handshake);
      if (nonce === undefined) throw missingNonceError();
      const newChallenge = new Challenge(session, handshake, Buffer.from(nonce, 'hex'));
      this.#challenges.set(session, newChallenge);
      answerJson(stream, 200, encodeAnswer({ challenged: { nonce: hexOf(newChallenge.nonce) } }));
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      this.#refuse(exchange, error, challenge?.handshake);
    }
  }

  #checkHandshake(exchange: HandshakeRequest, handshake: Handshake): void {
    const { session, stream, provenHandshake } = exchange;
    const gate = this.#gate;
    gate.checkHandshake(session, { handshake, secret: provenHandshake?.secret }, (error) => {
      if (gate.isClosed || stream.destroyed || stream.closed) return;
      if (error !== undefined) return this.#refuse(exchange, error, handshake);
      if (!this.#lanes.has(session)) return this.#accept(exchange, handshake);
      this.#refuse(exchange, malformed(`this is a second handshake; ${proxyAdvice}`), handshake);
    });
  }

  #accept({ session, stream, provenHandshake }: HandshakeRequest, handshake: Handshake): void {
    const { context, settings } = this.#gate.node;
    const protocolVersion = commonVersion(handshake, settings.protocolVersionMax);
    const accepted = { ...context.identity, protocolVersion };
    const proof = proofText(provenHandshake, acceptedAnswer(accepted));
    answerJson(stream, 200, encodeAnswer({ accepted, proof, takesBatches: true }));
    const lane = new RestLane(this.#gate, { handshake, session, provenHandshake });
    this.#lanes.set(session, lane);
    this.#gate.keepSession(session);
    this.#gate.addLane(lane);
  }

  /** Sends the reason, and closes the session. */
  #refuse(
    { session, stream, provenHandshake }: HandshakeRequest,
    error: KommanderError,
    caller?: Handshake,
  ): void {
    this.#gate.countRefused(session, caller?.nodeId, error);
    const proof = proofText(provenHandshake, refusedAnswer(error));
    this.#gate.closeAfter(stream);
    answerJson(stream, 403, encodeAnswer({ refused: error, proof }));
  }
}

function proofText(proven: ProvenHandshake | undefined, answer: ServerAnswer): string | undefined {
  return proven && hexOf(serverProof(proven.secret, proven.transcript, answer));
}
