// The server side of gRPC between nodes: an HTTP/2 stream carries a peer's frames (batches of
// messages; see stream/stream-receiver.ts), and ends with a status in its trailers.

import {
  constants as http2Constants,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import { must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { answerAndClose } from '../inbound/answer-and-close.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { unsentSignalsMax } from '../socket/socket-link.ts';
import {
  grpcContentType,
  grpcMessage,
  grpcStatus,
  offerHeader,
  pingHeader,
  pingMessage,
} from '../stream/grpc-framing.ts';
import { receiveStream, type StreamPings } from '../stream/stream-receiver.ts';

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
  const session = must(stream.session, 'a stream that is open has its session');
  let trailers: OutgoingHttpHeaders = { 'grpc-status': String(grpcStatus.ok) };
  const pings = pingHeader in headers ? pingsInside(stream) : undefined;
  answer(gate, stream, { hasPings: pings !== undefined, trailers: () => trailers });
  receiveStream(gate, headers, {
    link: session,
    stream,
    pings,
    begin(take) {
      stream.on('data', take);
      stream.on('end', () => stream.end());
      stream.resume();
      gate.keepStream(session, stream);
      if (pings !== undefined) gate.node.sessions.addSocket(pings, stream);
    },
    refuse(event, error, isHandshake) {
      trailers = trailersOf(error, isHandshake);
      gate.closeAfter(stream);
      stream.end(event);
    },
    cancel: () => stream.close(http2Constants.NGHTTP2_CANCEL),
  });
}

/** Begins the response. The trailers follow the last event, even if the peer is still sending. */
function answer(
  { node, socketOffer }: PeerGate,
  stream: ServerHttp2Stream,
  { hasPings, trailers }: { hasPings: boolean; trailers: () => OutgoingHttpHeaders },
): void {
  stream.respond(
    {
      ':status': 200,
      'content-type': grpcContentType,
      'grpc-accept-encoding': 'identity',
      ...(hasPings && { [pingHeader]: node.settings.keepAliveMs }),
      ...(socketOffer !== undefined && { [offerHeader]: socketOffer }),
    },
    { waitForTrailers: true },
  );
  stream.on('wantTrailers', () => {
    if (stream.destroyed || stream.closed) return;
    stream.sendTrailers(trailers());
    // Resetting the stream now could overtake the trailers.
    node.context.clock.defer(() => stream.close(http2Constants.NGHTTP2_NO_ERROR));
  });
}

/** A proxy answers the PINGs of HTTP/2 itself, so only these show that the caller lives. */
function pingsInside(stream: ServerHttp2Stream): StreamPings {
  const unanswered: ((error: null) => void)[] = [];
  let hasReceived = false;
  return {
    // An answer cannot overtake a frame, so the bytes of frames count too.
    begin: () => stream.on('data', () => (hasReceived = true)),
    checkAlive() {
      const isAlive = hasReceived && unanswered.length < unsentSignalsMax;
      hasReceived = false;
      return isAlive;
    },
    ping(answered = () => {}) {
      unanswered.push(answered);
      if (stream.writable) stream.write(pingMessage);
    },
    unanswered,
  };
}

function trailersOf({ code, message }: KommanderError, isHandshake: boolean): OutgoingHttpHeaders {
  return {
    'grpc-status': String(statusOfRefusal[code] ?? grpcStatus.failedPrecondition),
    ...(isHandshake && { 'grpc-message': grpcMessage(`${code}: ${message}`) }),
  };
}

const statusOfRefusal: Readonly<Partial<Record<string, number>>> = {
  MALFORMED_MESSAGE: grpcStatus.invalidArgument,
  NOT_AUTHENTICATED: grpcStatus.unauthenticated,
  WRONG_CERTIFICATE: grpcStatus.unauthenticated,
};
