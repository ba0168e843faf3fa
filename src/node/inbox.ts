// Dispatches what arrives from peers to the partitions. An invalid item does not affect the others
// in its frame. Before the cluster is formed, and from peers with an unknown data directory, only
// gossip is accepted.

import { MalformedBytesError } from '../base/bytes.ts';
import { KommanderError } from '../base/errors.ts';
import { isClusterRecovered } from '../base/recovered.ts';
import type { Frame, FrameItem, NodeId } from '../ports/transport.ts';
import { followMap, handleGenesis, lookUp, noteFrameTime, sendGossip } from './control/index.ts';
import type { Host } from './host.ts';
import {
  handleCall,
  handleCallResponse,
  isConnected,
  noteHeard,
  tryNoteConnected,
} from './peers/index.ts';
import { handlePulse, losePeer, receiveForPartition } from './replica/index.ts';

export function receiveFrame(host: Host, from: NodeId, frame: Frame): void {
  if (host.node.state === 'closed' || host.node.state === 'failed') return;
  noteFrameTime(host.control, from, frame);
  noteHeard(host.peers, from);
  for (const item of frame.items) {
    try {
      receiveItem(host, from, item);
    } catch (error) {
      handleItemError(host, from, item, error);
    }
  }
}

/**
 * Handles an error caused by an item. Malformed bytes are the peer's fault and are only logged;
 * every other error is a bug of this node and stops the replica.
 */
function handleItemError(host: Host, from: NodeId, item: FrameItem, error: unknown): void {
  const partition =
    'partitionId' in item ? host.replicas.partitions.get(item.partitionId) : undefined;
  if (!(error instanceof MalformedBytesError) && partition !== undefined) {
    host.replicas.loop.stopPartition(partition, error);
    return;
  }
  const { kind } = item;
  host.observe({ level: 'warn', name: 'item-refused', fields: { from, kind, error } });
}

function receiveItem(host: Host, from: NodeId, item: FrameItem): void {
  if (item.kind === 'genesis') {
    handleGenesis(host.control, from, item);
    followMap(host.control);
    return;
  }
  // Knowing the cluster id is not enough: only members are accepted.
  const peer = host.peers.table.get(from);
  if (peer === undefined || peer.unknownDirectory !== undefined) return;
  if (!host.cluster.genesis.isComplete) return;
  if (item.kind === 'call') void handleCall(host.peers, from, item);
  else if (item.kind === 'callResponse') handleCallResponse(host.peers, from, item);
  else if (item.kind === 'pulse') handlePulse(host.replicas, from, item);
  else receiveForPartition(host.replicas, from, item);
}

/**
 * Handles the refusal of a connection by a peer. Two processes with the same identity could vote
 * twice, so the process that learns of the other one stops.
 */
export function noteRefused(host: Host, peer: NodeId, error: KommanderError): void {
  if (host.node.state === 'closing') return;
  const endpoint = host.peers.table.get(peer)?.endpoint;
  // A refusal names only the cluster id, which another cluster may share. The peer's genesis record
  // tells which cluster was recovered.
  if (isClusterRecovered(error) && endpoint !== undefined) lookUp(host.control, endpoint);
  if (error.code !== 'NODE_COPIED') return;
  const { nodeId } = host.settings;
  const message = `another process with the identity of "${nodeId}" is connected to "${peer}": the data directory was copied, or the node was started twice. This process stops; remove the copy`;
  host.failNode(
    new KommanderError(message, { code: 'NODE_COPIED', details: { nodeId, peer }, cause: error }),
  );
}

/** Handles a new or a lost connection. */
export function noteReachable(host: Host, peer: NodeId, isReachable: boolean): void {
  if (host.node.state === 'closed' || host.node.state === 'failed') return;
  if (isReachable) {
    if (!tryNoteConnected(host.peers, peer)) return;
    host.observe({ level: 'info', name: 'peer-connected', fields: { peer } });
    sendGossip(host.control, peer);
    return;
  }
  if (!isConnected(host.peers, peer)) return;
  host.observe({ level: 'warn', name: 'peer-disconnected', fields: { peer } });
  losePeer(host.replicas, peer);
}
