// Tracks the endpoints at which peers are reached. Every node announces its endpoint with the time
// of its start, and passes on the announcements of the others; the newest announcement counts.
// Announcements also come from the roster (the committed membership). Their age decides, and not
// their source, because any fixed order of the sources would sometimes prefer an outdated address.

import { isKommanderError } from '../../base/errors.ts';
import type { Endpoint, MemberAddress, NodeId, Transport } from '../../ports/transport.ts';
import type { Peers } from './context.ts';

interface Addressing extends Pick<Peers, 'table' | 'observe'> {
  readonly transport: Pick<Transport, 'setPeer'>;
}

/**
 * Calls a peer at this endpoint from now on.
 *
 * @param address the peer's announcement in the roster, which counts unless another one was heard
 * @throws INVALID_OPTION the endpoint is malformed
 */
export function connectPeer(
  { table, transport }: Addressing,
  nodeId: NodeId,
  endpoint: Endpoint,
  address?: MemberAddress,
): void {
  const peer = table.get(nodeId);
  if (peer === undefined) return;
  transport.setPeer(nodeId, endpoint);
  peer.endpoint = endpoint;
  peer.address ??= address;
}

/**
 * Records an endpoint that another node or the discovery has named. A malformed one is logged,
 * since no caller could correct it.
 */
export function noteEndpoint(peers: Addressing, peer: NodeId, endpoint: Endpoint): void {
  if (peers.table.get(peer)?.endpoint === endpoint) return;
  try {
    connectPeer(peers, peer, endpoint);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    peers.observe({ level: 'warn', name: 'endpoint-refused', fields: { peer, error } });
  }
}

/**
 * Records an announcement, first-hand or passed on. A move that a peer announces itself is accepted
 * whatever its timestamp, because a readmitted node's clock may be behind the time that it
 * announced before it lost its directory.
 *
 * @param from the sender; undefined for an announcement in the roster
 * @returns whether a member has moved, which other peers may not know yet
 */
export function noteAddress(peers: Addressing, address: MemberAddress, from?: NodeId): boolean {
  const { nodeId, endpoint } = address;
  const peer = peers.table.get(nodeId);
  if (peer === undefined) return false;
  const knownAddress = peer.address;
  const isOwnMove =
    nodeId === from && knownAddress !== undefined && endpoint !== knownAddress.endpoint;
  const startedAt = Math.max(address.startedAt, isOwnMove ? knownAddress.startedAt + 1 : 0);
  if (startedAt <= (knownAddress?.startedAt ?? 0)) return false;
  peer.address = { nodeId, endpoint, startedAt };
  const hasMoved = peer.endpoint !== endpoint;
  noteEndpoint(peers, nodeId, endpoint);
  return hasMoved;
}

/** The transport has begun to listen. */
export function noteBound(peers: Peers, endpoint: Endpoint): void {
  peers.boundEndpoint = endpoint;
}
