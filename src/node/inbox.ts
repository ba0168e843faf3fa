// Dispatches what arrives from peers to the partitions. An invalid item does not affect the others in its frame.
// Before the cluster is formed, and from peers with an unknown data directory, only gossip is accepted.

import { MalformedBytesError } from '../base/bytes.ts';
import { KommanderError } from '../base/errors.ts';
import { isClusterRecovered } from '../base/recovered.ts';
import type { Frame, FrameItem, NodeId } from '../ports/transport.ts';
import type { PeerMessage } from '../raft/types.ts';
import { lookUp } from './control/gossip/lookups.ts';
import { handleGenesis, rejectForgetful } from './control/gossip/receiving.ts';
import { isUnheard, sendGossip } from './control/gossip/sending.ts';
import { followMap } from './control/map/committing.ts';
import { noteFrameTime } from './control/time/frames.ts';
import type { Host } from './host.ts';
import { handleCall } from './peers/answering.ts';
import { handleCallResponse } from './peers/calls.ts';
import { noteHeard, tryNoteConnected } from './peers/contact.ts';
import { isConnected } from './peers/table.ts';
import { noteLeaderPosition } from './replica/lag/lagging.ts';
import { losePeer } from './replica/loop/lost-peers.ts';
import { showsLostLog } from './replica/membership/denials.ts';
import {
  handlePropose,
  handleProposeResponse,
  refuseStray,
} from './replica/proposals/forwarded.ts';
import { screenAppend } from './replica/ranges/screening.ts';
import { breaksPromise } from './replica/reads/promises.ts';
import {
  beginSnapshotReceive,
  endSnapshotReceive,
  handleSnapshotPiece,
} from './replica/snapshots/receiving.ts';
import { handleSnapshotProgress } from './replica/snapshots/sending.ts';
import { handleSnapshotPieceRequest } from './replica/snapshots/serving.ts';
import type { Partition } from './replica/state/partition.ts';
import { isDiskFull, isQueueFull } from './replica/storage/queue.ts';
import { tryOutbid } from './replica/ticks/campaigns.ts';
import { handlePulse } from './replica/ticks/pulses.ts';
import { noteCandidate } from './replica/ticks/sleeping.ts';
import { markIfWorking, stepPartition } from './replica/turns.ts';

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
 * Handles an error caused by an item. Malformed bytes are the peer's fault and are only logged; every other error is
 * a bug of this node and stops the replica.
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
  else receiveForPartition(host, from, item);
}

function receiveForPartition(
  host: Host,
  from: NodeId,
  item: Extract<FrameItem, { partitionId: number }>,
): void {
  const partition = host.replicas.partitions.get(item.partitionId);
  if (partition === undefined) {
    if (item.kind === 'propose') refuseStray(host.replicas, from, item);
    return;
  }
  // A stopped replica ignores its messages, but callers still get their responses.
  const isForReplica = item.kind !== 'propose' && item.kind !== 'proposeResponse';
  if (isForReplica && partition.stopped !== undefined) {
    endSnapshotReceive(partition);
    return;
  }
  switch (item.kind) {
    case 'raft':
      receiveMessage(host, partition, from, item);
      break;
    case 'propose':
      handlePropose(host.replicas, partition, from, item);
      break;
    case 'proposeResponse':
      handleProposeResponse(host.replicas, partition, item);
      break;
    case 'snapshotPiece':
      handleSnapshotPiece(host.replicas, partition, item);
      break;
    case 'snapshotPieceRequest':
      handleSnapshotPieceRequest(host.replicas, partition, from, item);
      break;
    case 'snapshotProgress':
      handleSnapshotProgress(host.replicas, partition, from, item);
      break;
  }
}

function receiveMessage(
  host: Host,
  partition: Partition,
  from: NodeId,
  item: Extract<FrameItem, { kind: 'raft' }>,
): void {
  const { message } = item;
  const isAddressed =
    message.to === partition.raft.id && message.from === host.peers.replicaIds.get(from);
  // A peer may send messages only for its own replica.
  if (!isAddressed) return;
  noteLeaderPosition(host.replicas, partition, message);
  if (!canTake(host, partition, message)) return;
  const isVote = message.type === 'requestVote' || message.type === 'requestVoteResponse';
  if (isVote && isUnheard(host.control, from)) return;
  if (isVote && breaksPromise(host.replicas, partition, message)) return;
  // The core answers the announcement of a deposed leader; the current leader's transfer continues.
  if (message.type === 'installSnapshot' && message.term >= partition.raft.currentTerm) {
    beginSnapshotReceive(host.replicas, partition, from, message);
    return;
  }
  if (message.type === 'requestVote') {
    noteCandidate(host.replicas, partition, message.from);
    if (tryOutbid(host.replicas, partition, message)) return;
  }
  if (showsLostLog(host.replicas, partition, from, message)) rejectForgetful(host.control, from);
  const taken =
    message.type === 'appendEntries'
      ? screenAppend(host.replicas, partition, from, message)
      : message;
  if (taken !== undefined) stepPartition(host.replicas, partition, taken);
  markIfWorking(host.replicas, partition);
}

/** Whether the store has room for what the message would write. Raft repeats dropped messages. */
function canTake(host: Host, partition: Partition, message: PeerMessage): boolean {
  if (isQueueFull(host.replicas, partition)) return false;
  return !isDiskFull(host.replicas) || !needsStorage(message);
}

/** Entries, snapshots and votes must become durable. Heartbeats and reads pass on a full disk. */
function needsStorage({ type }: PeerMessage): boolean {
  switch (type) {
    case 'appendEntries':
    case 'installSnapshot':
    case 'requestVote':
    case 'timeoutNow':
      return true;
    default:
      return false;
  }
}

/**
 * Handles the refusal of a connection by a peer. Two processes with the same identity could vote twice, so the
 * process that learns of the other one stops.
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
