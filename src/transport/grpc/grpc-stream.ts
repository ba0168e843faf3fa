// The called side of a stream of frames over gRPC: takes a handshake, asks for a proof if there is
// a shared secret, then takes frames. A caller that is refused or sends malformed data is told why,
// and disconnected.

import {
  constants as http2Constants,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import { must } from '../../base/assert.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { answerAndClose } from '../inbound/answer-and-close.ts';
import type { InboundLane } from '../inbound/inbound-lanes.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { setDeadline } from '../protocol/deadline.ts';
import { malformed } from '../protocol/errors.ts';
import { commonVersion, type Handshake } from '../protocol/handshake.ts';
import { Challenge, type ProvenHandshake } from '../security/challenge.ts';
import { frameKey } from '../security/secret-proof.ts';
import { FrameChecker, signatureFieldBytes } from './frame-signature.ts';
import {
  acceptedEvent,
  challengedEvent,
  grpcContentType,
  grpcMessage,
  grpcStatus,
  MessageSplitter,
  readHandshake,
  readNonce,
  readProof,
  refusedEvent,
} from './grpc-framing.ts';
import { ReadBuffer } from './read-buffer.ts';

/** Bytes of a frame with a proof and nothing else. */
const proofMessageBytesMax = 64;

/**
 * Streams of frames on one connection, with or without a handshake. Nodes use one stream. Other
 * programs may use one connection for all lanes, and open new streams before the old ones have
 * ended.
 */
const sessionStreamsMax = 4;

/** One stream, from its handshake to its end. */
interface PeerStream {
  readonly gate: PeerGate;
  readonly stream: ServerHttp2Stream;
  /** For the trailers. */
  status: number;
  message: string | undefined;
  /** Set when the caller has proved that it has a secret: then our answers carry proofs too. */
  proven: ProvenHandshake | undefined;
}

/** Handles a stream that was opened at `streamPath`. */
export function takeGrpcStream(
  gate: PeerGate,
  stream: ServerHttp2Stream,
  headers: IncomingHttpHeaders,
): void {
  if (gate.isClosed) return stream.close(http2Constants.NGHTTP2_REFUSED_STREAM);
  const contentType = headers['content-type'] ?? '';
  if (headers[':method'] !== 'POST' || !/^application\/grpc(\+proto|;|$)/.test(contentType)) {
    const headers = { ':status': 415, 'accept-post': 'application/grpc' };
    return answerAndClose(stream, headers, 'POST a stream of application/grpc');
  }
  const call: PeerStream = {
    gate,
    stream,
    status: grpcStatus.ok,
    message: undefined,
    proven: undefined,
  };
  answer(call);
  const { secrets } = gate.node.security;
  try {
    countStream(gate, stream);
    const handshake = readHandshake(headers);
    if (secrets === undefined) judge(call, handshake);
    else ask(call, new Challenge(sessionOf(stream), handshake, readNonce(headers)));
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    refuse(call, undefined, error);
  }
}

/** @throws MALFORMED_MESSAGE the connection has too many streams */
function countStream({ streamCounts }: PeerGate, stream: ServerHttp2Stream): void {
  const session = sessionOf(stream);
  const change = (by: number): number => {
    const count = (streamCounts.get(session) ?? 0) + by;
    streamCounts.set(session, count);
    return count;
  };
  // A peer's connection is never closed for being idle or to make room, so it must not stay open
  // without frames.
  stream.on('close', () => {
    if (change(-1) === 0) session.close();
  });
  if (change(1) > sessionStreamsMax)
    throw malformed(`the connection has more than ${sessionStreamsMax} streams of frames`);
}

/** Begins the response. The trailers follow the last event, even if the peer is still sending. */
function answer(call: PeerStream): void {
  const { gate, stream } = call;
  stream.respond(
    { ':status': 200, 'content-type': grpcContentType, 'grpc-accept-encoding': 'identity' },
    { waitForTrailers: true },
  );
  stream.on('wantTrailers', () => {
    if (stream.destroyed || stream.closed) return;
    const { status, message } = call;
    stream.sendTrailers({
      'grpc-status': String(status),
      ...(message !== undefined && { 'grpc-message': grpcMessage(message) }),
    });
    // Resetting the stream now could overtake the trailers.
    gate.node.context.clock.defer(() => stream.close(http2Constants.NGHTTP2_NO_ERROR));
  });
}

/** Asks the caller to prove that it has a secret. Until then its handshake is not checked. */
function ask(call: PeerStream, challenge: Challenge): void {
  const { gate, stream } = call;
  const { context, settings, security } = gate.node;
  const secrets = must(security.secrets, 'callers are asked for a secret that is shared');
  const { handshake } = challenge;
  const session = sessionOf(stream);
  const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () => gate.drop(session));
  stream.on('close', () => deadline.cancel());
  const splitter = new MessageSplitter(proofMessageBytesMax, (message) => {
    splitter.stop();
    stream.off('data', take);
    // Frames come only after the handshake was accepted; until then nothing is read.
    stream.pause();
    deadline.cancel();
    try {
      call.proven = challenge.check(secrets, readProof(message));
    } catch (error) {
      if (!isKommanderError(error, 'NOT_AUTHENTICATED')) throw error;
      return refuse(call, handshake.nodeId, error);
    }
    judge(call, handshake);
  });
  const take = (chunk: Uint8Array): void => takeBytes(call, splitter, { chunk, peer: undefined });
  stream.on('data', take);
  stream.write(challengedEvent(challenge.nonce));
}

function judge(call: PeerStream, handshake: Handshake): void {
  const { gate, stream, proven } = call;
  gate.judge(sessionOf(stream), { handshake, secret: proven?.secret }, (error) => {
    if (gate.isClosed || stream.destroyed || stream.closed) return;
    if (error === undefined) accept(call, handshake);
    else refuse(call, handshake.nodeId, error);
  });
}

function accept(call: PeerStream, handshake: Handshake): void {
  const { gate, stream, proven } = call;
  const { context, settings } = gate.node;
  const checker = proven && new FrameChecker(frameKey(proven.secret, proven.transcript));
  const messageBytesMax =
    settings.frameBytesMax + (checker === undefined ? 0 : signatureFieldBytes);
  const deliver = (message: Uint8Array): void => {
    const frame = checker === undefined ? message : checker.check(message);
    gate.deliver(handshake, gate.decoder.decode(frame), message.byteLength);
  };
  const splitter = new MessageSplitter(messageBytesMax, deliver, new ReadBuffer());
  const lane: InboundLane = {
    handshake,
    session: sessionOf(stream),
    secret: proven?.secret,
    end() {
      splitter.stop();
      stream.close(http2Constants.NGHTTP2_CANCEL);
      gate.lanes.remove(lane);
    },
  };
  stream.on('close', () => {
    splitter.stop();
    gate.lanes.remove(lane);
  });
  const protocolVersion = commonVersion(handshake, settings.protocolVersionMax);
  stream.write(acceptedEvent(context.identity, protocolVersion, proven));
  stream.on('data', (chunk: Uint8Array) =>
    takeBytes(call, splitter, { chunk, peer: handshake.nodeId }),
  );
  stream.on('end', () => stream.end());
  stream.resume();
  gate.addLane(lane);
}

/** Passes a chunk to the splitter. A caller that sends malformed data is disconnected. */
function takeBytes(
  call: PeerStream,
  splitter: MessageSplitter,
  { chunk, peer }: { readonly chunk: Uint8Array; readonly peer: NodeId | undefined },
): void {
  try {
    splitter.push(chunk);
  } catch (error) {
    const isExpected =
      isKommanderError(error, 'MALFORMED_MESSAGE') || isKommanderError(error, 'NOT_AUTHENTICATED');
    if (!isExpected) throw error;
    splitter.stop();
    call.status =
      error.code === 'NOT_AUTHENTICATED' ? grpcStatus.unauthenticated : grpcStatus.invalidArgument;
    call.gate.countMalformed(peer, error.message);
    endWithEvent(call, error);
  }
}

function refuse(call: PeerStream, peer: NodeId | undefined, error: KommanderError): void {
  call.gate.countRefused(call.stream.session, peer, error);
  call.status = statusOfRefusal[error.code] ?? grpcStatus.failedPrecondition;
  call.message = `${error.code}: ${error.message}`;
  endWithEvent(call, error);
}

const statusOfRefusal: Readonly<Partial<Record<string, number>>> = {
  MALFORMED_MESSAGE: grpcStatus.invalidArgument,
  NOT_AUTHENTICATED: grpcStatus.unauthenticated,
  WRONG_CERTIFICATE: grpcStatus.unauthenticated,
};

/**
 * Sends the reason, and closes the stream and then the session: a refused caller has no further use
 * for it.
 */
function endWithEvent({ gate, stream, proven }: PeerStream, error: KommanderError): void {
  gate.closeAfter(stream);
  stream.end(refusedEvent(error, proven));
}

function sessionOf(stream: ServerHttp2Stream): NonNullable<ServerHttp2Stream['session']> {
  return must(stream.session, 'a stream that is open has its session');
}
