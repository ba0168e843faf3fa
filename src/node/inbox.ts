// Dispatches what arrives from peers. A frame is one peer's batch of items: Raft messages for any
// partition, RPCs (`call`) and their responses, node-to-node heartbeats (`pulse`), and gossip about
// the cluster (`genesis`). An invalid item does not affect the others in its frame. Before the
// cluster is formed, and from peers with an unknown data directory or an unknown or too old
// release, only gossip is accepted.

import { MalformedBytesError } from '../base/bytes.ts';
import { KommanderError } from '../base/errors.ts';
import { isClusterRecovered } from '../base/recovered.ts';
import type { Caller } from '../ports/directories.ts';
import type { Frame, FrameItem, GenesisItem, NodeId } from '../ports/transport.ts';
import {
  followMap,
  handleGenesis,
  isTwinAt,
  lookUp,
  noteFrameTime,
  sendGossip,
  speaksForMember,
} from './control/index.ts';
import type { Layers } from './layers.ts';
import {
  handleCall,
  handleCallResponse,
  isConnected,
  isGossipOnly,
  noteHeard,
  tryNoteConnected,
} from './peers/index.ts';
import { handlePulse, losePeer, receiveForPartition } from './replica/index.ts';

export function receiveFrame(layers: Layers, from: NodeId, frame: Frame, caller?: Caller): void {
  if (layers.node.state === 'closed' || layers.node.state === 'failed') return;
  const { control } = layers;
  let isMember = speaksForMember(control, from, caller);
  if (isMember || !layers.cluster.genesis.isComplete) noteFrame(layers, from, frame);
  for (const item of frame.items) {
    try {
      if (item.kind === 'genesis') {
        handleGenesis(control, from, item, caller);
        const wasMember = isMember;
        isMember = speaksForMember(control, from, caller);
        if (isMember && !wasMember) noteFrame(layers, from, frame);
        followMap(control);
      } else if (isMember) receiveItem(layers, from, item);
    } catch (error) {
      handleItemError(layers, from, item, error);
    }
  }
  if (!layers.replicas.turns.isScheduled) layers.peers.outbox.flush();
}

function noteFrame(layers: Layers, from: NodeId, frame: Frame): void {
  noteFrameTime(layers.control, from, frame);
  noteHeard(layers.peers, from);
}

/**
 * Handles an error caused by an item. Malformed bytes are the peer's fault and are only logged;
 * every other error is a bug of this node and stops the replica.
 */
function handleItemError(layers: Layers, from: NodeId, item: FrameItem, error: unknown): void {
  const partition =
    'partitionId' in item ? layers.replicas.partitions.get(item.partitionId) : undefined;
  if (!(error instanceof MalformedBytesError) && partition !== undefined) {
    layers.replicas.loop.stopPartition(partition, error);
    return;
  }
  const { kind } = item;
  layers.observe({ level: 'warn', name: 'item-refused', fields: { from, kind, error } });
}

function receiveItem(layers: Layers, from: NodeId, item: Exclude<FrameItem, GenesisItem>): void {
  // An earlier item of the frame may have removed the peer, or shown that it has lost its log.
  const peer = layers.peers.table.get(from);
  if (peer === undefined || peer.unknownDirectory !== undefined) return;
  if (isGossipOnly(layers.peers, from)) return;
  if (item.kind === 'call') void handleCall(layers.peers, from, item);
  else if (item.kind === 'callResponse') handleCallResponse(layers.peers, from, item);
  else if (item.kind === 'pulse') handlePulse(layers.replicas, from, item);
  else receiveForPartition(layers.replicas, from, item);
}

/**
 * Handles the refusal of a connection by a peer. Two processes with the same identity could vote
 * twice, so the process that learns of the other one stops.
 */
export function noteRefused(layers: Layers, peer: NodeId, error: KommanderError): void {
  if (layers.node.state === 'closing') return;
  const endpoint = layers.peers.table.get(peer)?.endpoint;
  // The peer says that this node's cluster was replaced by a recovery from a lost quorum, in which
  // case this node must stop. But a refusal names only the cluster id, which another cluster may
  // share. So `lookUp` fetches the peer's bootstrap record, which tells which cluster was
  // recovered, and stops the node if it is this one.
  if (isClusterRecovered(error) && endpoint !== undefined) lookUp(layers.control, endpoint);
  if (error.code === 'NODE_COPIED') void stopAsCopy(layers, peer, error);
}

/**
 * A stray node of another cluster with the same id must not stop this one. It takes this node for a
 * copy if its release is too old to compare directories.
 */
async function stopAsCopy(layers: Layers, peer: NodeId, error: KommanderError): Promise<void> {
  const endpoint = layers.peers.table.get(peer)?.endpoint;
  if (endpoint !== undefined && (await isTwinAt(layers.control, endpoint))) return;
  if (layers.node.state === 'closing' || layers.node.state === 'closed') return;
  const { nodeId } = layers.settings;
  const message = `another process with the identity of "${nodeId}" is connected to "${peer}". The data directory was copied, or the node was started twice. This process stops; remove the copy`;
  layers.failNode(
    new KommanderError(message, { code: 'NODE_COPIED', details: { nodeId, peer }, cause: error }),
  );
}

/** Handles a new or a lost connection. */
export function noteReachable(layers: Layers, peer: NodeId, isReachable: boolean): void {
  if (layers.node.state === 'closed' || layers.node.state === 'failed') return;
  if (isReachable) {
    if (!tryNoteConnected(layers.peers, peer)) return;
    layers.observe({ level: 'info', name: 'peer-connected', fields: { peer } });
    sendGossip(layers.control, peer);
    return;
  }
  if (!isConnected(layers.peers, peer)) return;
  const isGraceful = layers.peers.table.get(peer)?.expectedAbsence === 'stop';
  // Nodes that close together may miss each other's announcements.
  const level = isGraceful || layers.node.state === 'closing' ? 'info' : 'warn';
  const fields = { peer, ...(isGraceful && { isGraceful }) };
  layers.observe({ level, name: 'peer-disconnected', fields });
  losePeer(layers.replicas, peer);
}
