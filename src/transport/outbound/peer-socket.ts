// Opens the socket of a connection to another node: TCP, or TLS if this node is set up for it. With
// TLS, the certificate must belong to the peer. All addresses of a host name are tried
// (peer-addresses.ts).

import type { EventEmitter } from 'node:events';
import { connect as connectTcp, isIP, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { parseEndpoint } from '../../base/endpoint.ts';
import type { KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { tlsSocketOf } from '../security/security.ts';
import type { Link } from '../shared/link.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import type { LaneTarget } from './peer-lane.ts';

/** What a node needs to open a socket. */
export interface CallingNode extends Pick<NetworkNode, 'settings' | 'security'> {
  readonly context: Pick<NetworkNode['context'], 'clock'>;
}

/** Where a connection goes. */
export interface SocketTarget extends Pick<LaneTarget, 'endpoint' | 'addresses'> {
  /**
   * Undefined if the peer is not known yet. The caller then checks the owner of the certificate
   * later.
   */
  readonly peer: NodeId | undefined;
}

/**
 * The part of `connectTimeoutMs` after which the next address is tried. So one attempt reaches four
 * addresses, and the next attempt begins with another address. A lookup gets as long.
 */
const addressTimeoutFraction = 1 / 4;

/**
 * Begins to connect. Check `certificateProblem` before anything is sent.
 *
 * @param protocol the ALPN protocol of the TLS handshake
 */
export function openPeerSocket(
  { settings, security: { tls }, context: { clock } }: CallingNode,
  { peer, endpoint, addresses }: SocketTarget,
  protocol: 'h2' | 'http/1.1',
): Socket {
  const { host, port } = parseEndpoint(endpoint, { option: 'endpoint' });
  const waitMs = Math.ceil(settings.connectTimeoutMs * addressTimeoutFraction);
  const where = {
    host,
    port,
    lookup: addresses.lookupWith({ clock, waitMs }),
    autoSelectFamily: true,
    autoSelectFamilyAttemptTimeout: waitMs,
  };
  if (tls === undefined) return connectTcp({ ...where, noDelay: true });
  // For proxies that choose the node by the name in the TLS handshake.
  const name = isIP(host) === 0 ? { servername: host } : {};
  const options = { ...tls.clientOptions(peer), ...name, ALPNProtocols: [protocol] };
  return connectTls({ ...options, ...where }).setNoDelay(true);
}

/** Why the other end of an established connection is not `peer`; undefined if it may be. */
export function certificateProblem(
  { security }: Pick<NetworkNode, 'security'>,
  socket: Socket,
  peer: NodeId | undefined,
): KommanderError | undefined {
  const encrypted = tlsSocketOf(socket);
  return encrypted && security.tls?.peerProblem(encrypted, peer);
}

/**
 * Destroys a new connection when the secret that it authenticates with is removed. That secret may
 * have been stolen, and this peer may be the thief.
 */
export function destroyWhenSecretRemoved(
  { security: { secrets } }: Pick<NetworkNode, 'security'>,
  connection: Pick<Link, 'destroy'> & EventEmitter,
): void {
  const [secret] = secrets?.current() ?? [];
  if (secrets === undefined || secret === undefined) return;
  const unsubscribe = secrets.onChange(() => {
    if (!secrets.current().includes(secret))
      connection.destroy(new Error('the secret that it was authenticated with was removed'));
  });
  connection.on('close', unsubscribe);
}
