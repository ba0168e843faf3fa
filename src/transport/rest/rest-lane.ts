// Receives the REST requests of one peer on one connection (a lane), and delivers their items
// (messages) in order. HTTP/2 does not keep requests in order, so they are numbered. A peer that
// skips a number, exceeds a limit or signs wrongly is disconnected.

import {
  type Http2Session,
  constants as http2Constants,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { errorBody } from '../../base/http-errors.ts';
import type { InboundLane } from '../inbound/inbound-lanes.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { malformed, notAuthenticated } from '../protocol/errors.ts';
import type { Handshake } from '../protocol/handshake.ts';
import type { ProvenHandshake } from '../security/challenge.ts';
import { frameKey, isSameProof } from '../security/secret-proof.ts';
import type { Secret } from '../security/secret-ring.ts';
import { bodyBytesMax } from '../shared/network-node.ts';
import { batchRoute, decodeBatch, decodeItems } from './frame-json.ts';
import {
  bytesUnderWayMax,
  type ItemRequest,
  requestSignature,
  requestsUnderWayMax,
} from './requests.ts';
import { answerJson, readWholeBody } from './streams.ts';

/** A request that was received completely. */
interface ReceivedRequest {
  readonly stream: ServerHttp2Stream;
  readonly request: ItemRequest;
  readonly signature: string;
}

/** An inbound lane over REST. */
export class RestLane implements InboundLane {
  readonly handshake: Handshake;
  readonly link: Http2Session;
  readonly secret: Secret | undefined;
  readonly #gate: PeerGate;
  readonly #key: Uint8Array | undefined;
  /** Reorder buffer: complete requests that wait for their predecessors, by sequence number. */
  readonly #reorderBuffer: Map<number, ReceivedRequest> = new Map();
  #nextSequence = 0;
  /** The size of the bodies that are not delivered yet. */
  #heldBytes = 0;
  /** Nothing is delivered any more. */
  #isStopped = false;

  constructor(
    gate: PeerGate,
    options: {
      readonly handshake: Handshake;
      readonly session: Http2Session;
      readonly provenHandshake: ProvenHandshake | undefined;
    },
  ) {
    const { handshake, session, provenHandshake } = options;
    this.#gate = gate;
    this.handshake = handshake;
    this.link = session;
    this.secret = provenHandshake?.secret;
    this.#key = provenHandshake && frameKey(provenHandshake.secret, provenHandshake.transcript);
    session.on('close', () => this.end());
  }

  end(): void {
    this.#isStopped = true;
    this.#reorderBuffer.clear();
    this.#gate.disconnect(this.link);
    this.#gate.lanes.remove(this);
  }

  /** Receives a request; its items are delivered in order. */
  handle(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    if (this.#isStopped) return stream.close(http2Constants.NGHTTP2_REFUSED_STREAM);
    const sequence = sequenceOf(headers);
    const isInWindow =
      sequence >= this.#nextSequence && sequence < this.#nextSequence + requestsUnderWayMax;
    if (!isInWindow || this.#reorderBuffer.has(sequence))
      return this.#fail(stream, malformed('kommander-sequence is missing, or not the next number'));
    const bytesMax = bodyBytesMax(this.#gate.node.settings.frameBytesMax);
    const mayHold = (chunkBytes: number, bytes: number): boolean => {
      if (this.#isStopped) return false;
      this.#heldBytes += chunkBytes;
      // From the second chunk on, report progress, so that a slow body counts as a sign of life.
      if (bytes > chunkBytes) this.#gate.noteReceiving(this.link, this.handshake);
      if (bytes <= bytesMax && this.#heldBytes <= bytesMax + bytesUnderWayMax) return true;
      this.#fail(stream, malformed('the unanswered requests exceed their size limit'));
      return false;
    };
    const onBody = (body: Uint8Array): void => {
      const request = { sequence, route: String(headers[':path']), body };
      const signature = String(headers['kommander-signature'] ?? '');
      this.#reorderBuffer.set(sequence, { stream, request, signature });
      this.#deliverDue();
    };
    readWholeBody(stream, mayHold, onBody);
  }

  #deliverDue(): void {
    for (;;) {
      const due = this.#reorderBuffer.get(this.#nextSequence);
      if (due === undefined || this.#isStopped) return;
      this.#reorderBuffer.delete(this.#nextSequence);
      this.#nextSequence += 1;
      this.#heldBytes -= due.request.body.byteLength;
      this.#deliver(due);
    }
  }

  #deliver({ stream, request, signature }: ReceivedRequest): void {
    const { route, body } = request;
    try {
      if (this.#key !== undefined) checkSignature(this.#key, request, signature);
      const frames = route === batchRoute ? decodeBatch(body) : [decodeItems(route, body)];
      for (const [at, { timestamp, items, ...skipped }] of frames.entries()) {
        if (this.#isStopped) return;
        const byteLength = at === 0 ? body.length : 0;
        this.#gate.deliver(this.handshake, { frame: { timestamp, items }, ...skipped }, byteLength);
      }
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      return this.#fail(stream, error);
    }
    if (stream.destroyed || stream.closed) return;
    stream.respond({ ':status': 204 }, { endStream: true });
  }

  #fail(stream: ServerHttp2Stream, error: KommanderError): void {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#reorderBuffer.clear();
    this.#gate.countMalformed(this.handshake.nodeId, error.message);
    const status = error.code === 'NOT_AUTHENTICATED' ? 401 : 400;
    this.#gate.closeAfter(stream);
    answerJson(stream, status, errorBody(error).trimEnd());
  }
}

function sequenceOf(headers: IncomingHttpHeaders): number {
  const text = headers['kommander-sequence'];
  return typeof text === 'string' && /^\d{1,15}$/.test(text) ? Number(text) : -1;
}

/** @throws NOT_AUTHENTICATED */
function checkSignature(key: Uint8Array, request: ItemRequest, signature: string): void {
  const expected = Buffer.from(requestSignature(key, request));
  if (isSameProof(expected, Buffer.from(signature))) return;
  throw notAuthenticated('a request is not signed with the key of its connection');
}
