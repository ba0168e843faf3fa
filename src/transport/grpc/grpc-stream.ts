// The server side of gRPC between nodes: an HTTP/2 stream carries a peer's frames (batches of
// messages; see stream/stream-receiver.ts), and ends with a status in its trailers.

import {
  type Http2Session,
  constants as http2Constants,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import { must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { answerAndClose } from '../inbound/answer-and-close.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { malformed } from '../protocol/errors.ts';
import { grpcContentType, grpcMessage, grpcStatus, offerHeader } from '../stream/grpc-framing.ts';
import { receiveStream } from '../stream/stream-receiver.ts';

/**
 * Streams of frames on one connection, with or without a handshake. Nodes use one stream. Other
 * programs may use one connection for all lanes (traffic classes), and open new streams before the
 * old ones have ended.
 */
const sessionStreamsMax = 4;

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
  answer(gate, stream, () => trailers);
  receiveStream(gate, headers, {
    link: session,
    stream,
    check: () => countStream(gate, session, stream),
    begin(take) {
      stream.on('data', take);
      stream.on('end', () => stream.end());
      stream.resume();
      gate.keepSession(session);
    },
    refuse(event, error, isHandshake) {
      trailers = trailersOf(error, isHandshake);
      // A refused caller has no further use for the session.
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
  trailers: () => OutgoingHttpHeaders,
): void {
  stream.respond(
    {
      ':status': 200,
      'content-type': grpcContentType,
      'grpc-accept-encoding': 'identity',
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

/** @throws MALFORMED_MESSAGE the connection has too many streams */
function countStream(
  { streamCounts }: PeerGate,
  session: Http2Session,
  stream: ServerHttp2Stream,
): void {
  const change = (by: number): number => {
    const count = (streamCounts.get(session) ?? 0) + by;
    streamCounts.set(session, count);
    return count;
  };
  // A peer's connection is exempt from the idle timeout and from eviction, so close it when its
  // last stream ends.
  stream.on('close', () => {
    if (change(-1) === 0) session.close();
  });
  if (change(1) > sessionStreamsMax)
    throw malformed(`the connection has more than ${sessionStreamsMax} streams of frames`);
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
