// Whether a peer is heard.

import type { NodeId } from '../../ports/transport.ts';
import type { Peers } from './context.ts';
import { peerLacks } from './features.ts';

/** Any frame counts: a slow node sends its pulses late. */
export function noteHeard(peers: Peers, peer: NodeId): void {
  const known = peers.contacts.get(peer);
  if (known !== undefined) known.heardAtTick = peers.node.tickCount;
}

/** Whether the peer is connected and heard. A connection outlives a cut network by seconds. */
export function hasContact(peers: Peers, peer: NodeId): boolean {
  if (!peers.reachable.has(peer) || peers.cluster.genesis.unknownDirectories.has(peer))
    return false;
  // A release without pulses may have nothing to say for any time.
  if (peerLacks(peers, peer, 'sleep')) return true;
  const { heardAtTick = peers.node.tickCount } = peers.contacts.get(peer) ?? {};
  return peers.node.tickCount - heardAtTick < peers.settings.electionTicks;
}
