// Opens the HTTP/2 session of a connection to another node, on a socket of peer-socket.ts.

import { type ClientHttp2Session, connect as connectHttp2, constants } from 'node:http2';
import { ConnectionFault, withFaultCode } from '../../base/connection-faults.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { connectionReasonOf } from '../../base/thrown.ts';
import {
  bodyBytesMax,
  firstHttp2Settings,
  type NetworkNode,
  sessionMemory,
  widenFlowControl,
} from '../shared/network-node.ts';
import {
  type CallingNode,
  certificateProblem,
  destroyWhenSecretRemoved,
  openPeerSocket,
  type SocketTarget,
} from './peer-socket.ts';

/** Callbacks of a session. Its end can be reported several times. */
export interface SessionEvents {
  /** The connection is established, and the peer's certificate is right if there is one. */
  onConnected(): void;
  /** The certificate does not belong to the peer. */
  onRefused(error: KommanderError): void;
  /** The session takes no new streams, and closes when the present ones have ended. */
  onGoAway(): void;
  onLost(reason: string, cause?: Error): void;
}

/** Opens a session; no callback is called before this has returned. */
export function openPeerSession(
  node: CallingNode & Pick<NetworkNode, 'sessions'>,
  target: SocketTarget,
  events: SessionEvents,
): ClientHttp2Session {
  const { tls } = node.security;
  const { outboxBytesMax, frameBytesMax } = node.settings;
  const connection = openPeerSocket(node, target, 'h2');
  const session = connectHttp2(tls === undefined ? 'http://kommander' : 'https://kommander', {
    createConnection: () => connection,
    settings: firstHttp2Settings,
    ...sessionMemory(outboxBytesMax + bodyBytesMax(frameBytesMax)),
    maxReservedRemoteStreams: 0,
  });
  node.sessions.add(session, connection);
  session.on('connect', () => {
    // The peer may have closed the connection in the same packet.
    if (session.destroyed || session.closed) return;
    const problem = certificateProblem(node, session.socket, target.peer);
    if (problem !== undefined) return events.onRefused(problem);
    widenFlowControl(session, node.settings);
    events.onConnected();
  });
  session.on('error', (error: Error) => {
    if (isKommanderError(error)) events.onRefused(error);
    else events.onLost(sessionReasonOf(error), error);
  });
  session.on('goaway', (code) => {
    if (code === constants.NGHTTP2_NO_ERROR) events.onGoAway();
    else events.onLost('the peer is going away');
  });
  destroyWhenSecretRemoved(node, session);
  session.on('close', () =>
    events.onLost(withFaultCode('the connection was closed', ConnectionFault.closed)),
  );
  return session;
}

/** NGHTTP2_ERR_PROTO, of which Node.js says no more than "Protocol error". */
const protocolErrno = -505;

/** Why a session has failed. Its streams get the same error, and may get it first. */
export function sessionReasonOf(error: NodeJS.ErrnoException, resetCode?: number): string {
  if (error.code === 'ERR_HTTP2_STREAM_ERROR' && resetCode === constants.NGHTTP2_INTERNAL_ERROR)
    return `${error.message}; a proxy may limit the body (nginx needs \`client_max_body_size 0\`)`;
  if (error.code !== 'ERR_HTTP2_ERROR' || error.errno !== protocolErrno)
    return connectionReasonOf(error);
  return withFaultCode(
    "the answer is not HTTP/2, as from a proxy of HTTP/1.1 or a node's HTTP API",
    ConnectionFault.notANode,
  );
}
