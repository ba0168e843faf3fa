// Opens the HTTP/2 session of a connection: over TCP, or over TLS if the certificate belongs to the
// peer. All addresses of a host name are tried (peer-addresses.ts).

import { type ClientHttp2Session, connect as connectHttp2, constants } from 'node:http2';
import { connect as connectTcp, isIP, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { parseEndpoint } from '../../base/endpoint.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { tlsSocketOf } from '../security/security.ts';
import {
  bodyBytesMax,
  firstHttp2Settings,
  type NetworkNode,
  sessionMemory,
  widen,
} from '../shared/network-node.ts';
import type { LaneTarget } from './peer-lane.ts';

/** Callbacks of a session. Its end can be reported several times. */
export interface SessionEvents {
  /** The connection is established, and the peer's certificate is right if there is one. */
  connected(): void;
  /** The certificate does not belong to the peer. */
  refused(error: KommanderError): void;
  /** The session takes no new streams, and closes when the present ones have ended. */
  retiring(): void;
  lost(reason: string, cause?: Error): void;
}

/** Where a session goes. */
export interface SessionTarget extends Pick<LaneTarget, 'endpoint' | 'addresses'> {
  /**
   * Undefined if the peer is not known yet. The caller then checks the owner of the certificate
   * later.
   */
  readonly peer: NodeId | undefined;
}

/**
 * The part of `connectTimeoutMs` after which the next address is tried. So one attempt reaches four
 * addresses, and the next one begins with another.
 */
const silentPart = 1 / 4;

/** Opens a session; no callback is called before this has returned. */
export function openPeerSession(
  node: Pick<NetworkNode, 'settings' | 'security' | 'sessions'>,
  { peer, endpoint, addresses }: SessionTarget,
  events: SessionEvents,
): ClientHttp2Session {
  const { tls, secrets } = node.security;
  const { host, port } = parseEndpoint(endpoint, { option: 'endpoint' });
  const where = {
    ...{ host, port, lookup: addresses.lookup, autoSelectFamily: true },
    autoSelectFamilyAttemptTimeout: Math.ceil(node.settings.connectTimeoutMs * silentPart),
  };
  const connect = (): Socket => {
    if (tls === undefined) return connectTcp({ ...where, noDelay: true });
    // For proxies that choose the node by the name in the TLS handshake.
    const name = isIP(host) === 0 ? { servername: host } : {};
    const options = { ...tls.clientOptions(peer), ...name, ALPNProtocols: ['h2'] };
    return connectTls({ ...options, ...where }).setNoDelay(true);
  };
  const { outboxBytesMax, frameBytesMax } = node.settings;
  const connection = connect();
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
    const socket = tlsSocketOf(session.socket);
    const problem = socket && tls?.peerProblem(socket, peer);
    if (problem !== undefined) return events.refused(problem);
    widen(session, node.settings);
    events.connected();
  });
  session.on('error', (error: Error) => {
    if (isKommanderError(error)) events.refused(error);
    else events.lost(reasonOf(error), error);
  });
  session.on('goaway', (code) => {
    if (code === constants.NGHTTP2_NO_ERROR) events.retiring();
    else events.lost('the peer is going away');
  });
  // A removed secret may have been stolen, and this peer may be the thief.
  const [secret] = secrets?.current() ?? [];
  const unfollow = secrets?.onChange(() => {
    if (secret !== undefined && !secrets.current().includes(secret))
      session.destroy(new Error('the secret that it was authenticated with was removed'));
  });
  session.on('close', () => {
    unfollow?.();
    events.lost('the connection was closed');
  });
  return session;
}

/** The error for several addresses has no message of its own. */
function reasonOf(error: Error): string {
  const errors = error instanceof AggregateError ? (error.errors as Error[]) : [error];
  return errors.map(({ message }) => message).join(', ');
}
