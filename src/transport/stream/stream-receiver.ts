// The server side of a stream of frames (batches of messages), over gRPC or a plain socket: takes a
// handshake, asks for a proof if there is a shared secret, then takes frames. A caller that is
// refused or sends malformed data is told why, and disconnected.

import type { IncomingHttpHeaders } from 'node:http';
import type { Duplex } from 'node:stream';
import { must } from '../../base/assert.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { InboundLane } from '../inbound/inbound-lanes.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { setDeadline } from '../protocol/deadline.ts';
import { commonVersion, type Handshake } from '../protocol/handshake.ts';
import { Challenge, type ProvenHandshake } from '../security/challenge.ts';
import { frameKey } from '../security/secret-proof.ts';
import type { Link } from '../shared/link.ts';
import type { WatchedSocket } from '../shared/session-monitor.ts';
import { FrameChecker, signatureFieldBytes } from './frame-signature.ts';
import {
  acceptedEvent,
  challengedEvent,
  MessageSplitter,
  readHandshake,
  readNonce,
  readProof,
  refusedEvent,
} from './grpc-framing.ts';
import { ReadBuffer } from './read-buffer.ts';

/** Bytes of a frame with a proof and nothing else. */
const proofMessageBytesMax = 64;

/** The PINGs inside a gRPC stream, and who waits for each. Answers come in order. */
export type StreamPings = WatchedSocket & { readonly unanswered: ((error: null) => void)[] };

/** The underlying connection: a gRPC stream or a plain socket. */
export interface ReceivingCarrier {
  readonly link: Link;
  readonly stream: Duplex;
  /** See `SplitterOptions`. Not called before the handshake is accepted. */
  readonly takeSignal?: (flags: number) => void;
  readonly pings?: StreamPings | undefined;
  /** The handshake is accepted: gives everything that arrives from now on to `take`. */
  begin(take: (chunk: Uint8Array) => void): void;
  /**
   * Sends `event` as the last one, and closes the connection within a timeout.
   *
   * @param isHandshake true if the handshake is refused, false if a message is
   */
  refuse(event: Uint8Array, error: KommanderError, isHandshake: boolean): void;
  /** Closes the stream at once. */
  cancel(): void;
}

/** One stream, from its handshake to its end. */
interface PeerStream {
  readonly gate: PeerGate;
  readonly carrier: ReceivingCarrier;
  /** Set when the caller has proved that it has a secret: then our answers carry proofs too. */
  provenHandshake: ProvenHandshake | undefined;
}

/** Handles a stream whose request has `headers`, and whose response has begun. */
export function receiveStream(
  gate: PeerGate,
  headers: IncomingHttpHeaders,
  carrier: ReceivingCarrier,
): void {
  const call: PeerStream = { gate, carrier, provenHandshake: undefined };
  try {
    const handshake = readHandshake(headers);
    if (gate.node.security.secrets === undefined) judge(call, handshake);
    else requestProof(call, new Challenge(carrier.link, handshake, readNonce(headers)));
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    refuse(call, undefined, error);
  }
}

/** Asks the caller to prove that it has a secret. Until then its handshake is not checked. */
function requestProof(call: PeerStream, challenge: Challenge): void {
  const { gate } = call;
  const { link, stream } = call.carrier;
  const { context, settings, security } = gate.node;
  const secrets = must(security.secrets, 'callers are asked for a secret that is shared');
  const { handshake } = challenge;
  const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () =>
    gate.drop(link, stream),
  );
  stream.on('close', () => deadline.cancel());
  const splitter = new MessageSplitter(proofMessageBytesMax, (message) => {
    splitter.stop();
    stream.off('data', take);
    // Frames come only after the handshake was accepted; until then nothing is read.
    stream.pause();
    deadline.cancel();
    try {
      call.provenHandshake = challenge.check(secrets, readProof(message));
    } catch (error) {
      if (!isKommanderError(error, 'NOT_AUTHENTICATED')) throw error;
      return refuse(call, handshake.nodeId, error);
    }
    judge(call, handshake);
  });
  const take = chunkTaker(call, splitter, undefined);
  stream.on('data', take);
  stream.write(challengedEvent(challenge.nonce));
}

function judge(call: PeerStream, handshake: Handshake): void {
  const { gate, provenHandshake } = call;
  const { link, stream } = call.carrier;
  gate.checkHandshake(link, { handshake, secret: provenHandshake?.secret }, (error) => {
    if (gate.isClosed || !stream.writable || stream.closed) return;
    if (error === undefined) accept(call, handshake);
    else refuse(call, handshake.nodeId, error);
  });
}

function accept(call: PeerStream, handshake: Handshake): void {
  const { gate, carrier, provenHandshake } = call;
  const { link, stream, takeSignal, pings } = carrier;
  const { context, settings } = gate.node;
  const checker =
    provenHandshake &&
    new FrameChecker(frameKey(provenHandshake.secret, provenHandshake.transcript));
  const messageBytesMax =
    settings.frameBytesMax + (checker === undefined ? 0 : signatureFieldBytes);
  const deliver = (message: Uint8Array): void => {
    if (message.byteLength === 0 && pings?.unanswered.length) {
      // After a GOAWAY, Node.js sends no more PINGs of HTTP/2, so these must keep the session.
      gate.node.sessions.noteReceiving(link);
      return pings.unanswered.shift()?.(null);
    }
    const frame = checker === undefined ? message : checker.check(message);
    gate.deliver(handshake, gate.decoder.decode(frame), message.byteLength);
  };
  const read = new ReadBuffer();
  const splitter = new MessageSplitter(messageBytesMax, deliver, { read, takeSignal });
  const lane: InboundLane = {
    handshake,
    link,
    pings,
    secret: provenHandshake?.secret,
    end() {
      splitter.stop();
      carrier.cancel();
      gate.lanes.remove(lane);
    },
  };
  stream.on('close', () => {
    splitter.stop();
    gate.lanes.remove(lane);
  });
  const protocolVersion = commonVersion(handshake, settings.protocolVersionMax);
  stream.write(acceptedEvent(context.identity, protocolVersion, provenHandshake));
  carrier.begin(chunkTaker(call, splitter, handshake));
  gate.addLane(lane);
}

/**
 * Passes chunks to the splitter. A caller that sends malformed data is disconnected.
 * @param accepted undefined while the caller has yet to prove itself
 */
function chunkTaker(
  call: PeerStream,
  splitter: MessageSplitter,
  accepted: Handshake | undefined,
): (chunk: Uint8Array) => void {
  return (chunk) => {
    try {
      splitter.push(chunk);
      if (splitter.isWithinMessage && accepted !== undefined)
        call.gate.noteReceiving(call.carrier.link, accepted);
    } catch (error) {
      const isExpected =
        isKommanderError(error, 'MALFORMED_MESSAGE') ||
        isKommanderError(error, 'NOT_AUTHENTICATED');
      if (!isExpected) throw error;
      splitter.stop();
      call.gate.countMalformed(accepted?.nodeId, error.message);
      call.carrier.refuse(refusedEvent(error, call.provenHandshake), error, false);
    }
  };
}

function refuse(call: PeerStream, peer: NodeId | undefined, error: KommanderError): void {
  const { gate, carrier, provenHandshake } = call;
  gate.countRefused(carrier.link, peer, error);
  carrier.refuse(refusedEvent(error, provenHandshake), error, true);
}
