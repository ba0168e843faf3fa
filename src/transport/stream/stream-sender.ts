// The client side of a stream of frames (batches of messages), over gRPC or a plain socket: reads
// the peer's answers to the handshake, proves the shared secret, and hands the lane
// (outbound/peer-lane.ts) a queue for its frames.

import type { Writable } from 'node:stream';
import { isKommanderError } from '../../base/errors.ts';
import { HandshakeClient } from '../outbound/handshake-client.ts';
import type { ConnectionEvents, LaneTarget } from '../outbound/peer-lane.ts';
import { malformed } from '../protocol/errors.ts';
import type { Link } from '../shared/link.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { MessageSplitter, proofMessage, readEvent } from './grpc-framing.ts';
import { SendQueue } from './send-queue.ts';

/** Bytes of one event of the response. */
const eventBytesMax = 65_536;

/** The underlying connection: a gRPC stream or a plain socket. */
export interface SendingCarrier {
  readonly link: Link;
  readonly stream: Writable;
  /** See `SplitterOptions`. */
  readonly takeSignal?: (flags: number) => void;
  /** Called when the peer has accepted the handshake, before the lane hears of it. */
  onAccepted?(): void;
  /** Takes a `pingMessage`. @throws MALFORMED_MESSAGE */
  onPing?(): void;
}

/** One outbound stream, from its handshake to its end. */
export class StreamSender {
  /** This side of the handshake, from which the request's headers are made. */
  readonly client: HandshakeClient;
  readonly #node: NetworkNode;
  readonly #target: LaneTarget;
  readonly #events: ConnectionEvents;
  #queue: SendQueue | undefined;
  /** Events of the peer no longer matter. */
  #isFinished = false;

  constructor(node: NetworkNode, target: LaneTarget, events: ConnectionEvents) {
    this.client = new HandshakeClient(node, target);
    this.#node = node;
    this.#target = target;
    this.#events = events;
  }

  /** Call it when the request is sent. @returns the function that takes the response's bytes */
  begin(carrier: SendingCarrier): (chunk: Uint8Array) => void {
    const events = this.#events;
    const splitter = new MessageSplitter(eventBytesMax, (bytes) => this.#handle(carrier, bytes), {
      takeSignal: carrier.takeSignal,
    });
    return (chunk) => {
      try {
        splitter.push(chunk);
      } catch (error) {
        splitter.stop();
        if (isKommanderError(error, 'NOT_AUTHENTICATED')) events.onRefused(error);
        else if (isKommanderError(error, 'MALFORMED_MESSAGE')) events.onLost(error.message);
        else throw error;
      }
    };
  }

  /**
   * Ends the stream after the frames that are queued.
   *
   * @returns false if the handshake was not accepted, so that there is nothing to wait for
   */
  tryFinish(): boolean {
    this.#isFinished = true;
    this.#queue?.end();
    return this.#queue !== undefined;
  }

  /** Ignores whatever the peer still says. */
  stop(): void {
    this.#isFinished = true;
  }

  #handle(carrier: SendingCarrier, bytes: Uint8Array): void {
    if (this.#isFinished) return;
    if (bytes.byteLength === 0) return carrier.onPing?.();
    const { client } = this;
    const { link, stream } = carrier;
    const event = readEvent(bytes);
    if (event.case === 'challenged') {
      stream.write(proofMessage(client.answerChallenge(link, event.value.nonce)));
    } else if (event.case === 'accepted') {
      if (this.#queue !== undefined) throw malformed('a handshake was accepted twice');
      client.checkAccepted(event, event.value.proof);
      const { incarnation } = event.value;
      const [target, key] = [this.#target, client.frameKey()];
      this.#queue = new SendQueue(this.#node, { target, stream, key });
      carrier.onAccepted?.();
      this.#events.onAccepted({ ...event.value, incarnation: Number(incarnation) }, this.#queue);
    } else if (event.case === 'refused')
      this.#events.onRefused(client.errorOf(event, event.value.proof));
    // Unknown events come from newer versions, and can be ignored.
  }
}
