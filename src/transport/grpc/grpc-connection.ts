// The calling side of gRPC: an HTTP/2 session with one stream. Its request carries our frames
// (batches of messages), and its response the peer's answers to the handshake
// (stream/stream-sender.ts).

import type { IncomingHttpHeaders } from 'node:http2';
import { ConnectionFault, foreignAnswer, withFaultCode } from '../../base/connection-faults.ts';
import type { Connection, ConnectionEvents, LaneTarget } from '../outbound/peer-lane.ts';
import { openPeerSession, sessionReasonOf } from '../outbound/peer-session.ts';
import { malformed } from '../protocol/errors.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { unsentSignalsMax } from '../socket/socket-link.ts';
import {
  grpcContentType,
  handshakeHeaders,
  offerHeader,
  pingHeader,
  pingMessage,
  streamPath,
} from '../stream/grpc-framing.ts';
import { StreamSender } from '../stream/stream-sender.ts';

export interface GrpcEvents extends ConnectionEvents {
  /**
   * The peer advertises that it also accepts plain sockets (socket/socket-or-grpc.ts). Called
   * before any other answer of the peer is read.
   */
  onSocketOffer?(offer: string): void;
  /** A response of gRPC has begun. */
  onAnswered?(): void;
}

/** Connects to a peer over gRPC. */
export function connectGrpc(node: NetworkNode, target: LaneTarget, events: GrpcEvents): Connection {
  const sender = new StreamSender(node, target, events);
  let isOver = false;
  // A destroyed session can still report an error, when another connection has taken its place.
  const onLost = (reason: string): void => {
    if (!isOver) events.onLost(reason);
  };
  const session = openPeerSession(node, target, { ...events, onLost, onConnected: call });

  return {
    finish() {
      isOver = true;
      if (!sender.tryFinish()) session.destroy();
    },
    close() {
      isOver = true;
      sender.stop();
      session.destroy();
    },
  };

  function call(): void {
    const stream = session.request(
      {
        ':method': 'POST',
        ':path': streamPath,
        ':authority': target.endpoint,
        'content-type': grpcContentType,
        te: 'trailers',
        'user-agent': 'kommander',
        'grpc-accept-encoding': 'identity',
        [pingHeader]: '1',
        ...handshakeHeaders(sender.client),
      },
      { endStream: false },
    );
    let unsentCount = 0;
    const onPing = (): void => {
      if (++unsentCount > unsentSignalsMax) throw malformed('the answers to PINGs are not read');
      if (stream.writable) stream.write(pingMessage, () => unsentCount--);
    };
    const take = sender.begin({ link: session, stream, onPing });
    stream.on('response', (headers) => {
      checkResponse(headers);
      const pingMs = Number(headers[pingHeader]);
      if (pingMs > 0) stream.on('data', () => node.sessions.noteHeard(session, pingMs));
      stream.on('data', take);
    });
    stream.on('error', (error: Error) => onLost(sessionReasonOf(error, stream.rstCode)));
    stream.on('end', () =>
      onLost(withFaultCode('the peer ended the stream', ConnectionFault.closed)),
    );
    stream.on('close', () => {
      onLost(withFaultCode('the stream was closed', ConnectionFault.closed));
      session.close();
    });
  }

  function checkResponse(headers: IncomingHttpHeaders): void {
    if (isOver) return;
    const status = Number(headers[':status']);
    const contentType = String(headers['content-type'] ?? 'no content type').slice(0, 64);
    if (status !== 200 || !contentType.startsWith('application/grpc'))
      return onLost(foreignAnswer(status, contentType));
    events.onAnswered?.();
    const offer = headers[offerHeader];
    if (typeof offer === 'string') events.onSocketOffer?.(offer);
  }
}
