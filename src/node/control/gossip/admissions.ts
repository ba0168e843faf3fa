// Tracks with which data directory each member takes part, this node included. Raft is unsafe if a
// node forgets its votes and log, as after the loss of its disk. So every new directory draws a
// random nonce, and a member's "admission" is that nonce together with its replica id. A member
// that shows another nonce is not trusted until an administrator readmits it, which gives it a
// higher replica id. Of two admissions, the one with the higher id is the newer.
//
// `genesis` holds the admissions and the bootstrap record (the initial members and partition map).
// It `isComplete` once this node may take part in the cluster. `roster` is the membership.

import { assert } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { GenesisAcceptance, NodeId } from '../../../ports/transport.ts';
import { isConnected, noteReadmitted, ownReplicaId } from '../../peers/index.ts';
import {
  endTransfers,
  markDirty,
  replaceReplicaId,
  scheduleTurn,
  storeMeta,
} from '../../replica/index.ts';
import { clusterIdOf, enterState, membersMetadata } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';
import { broadcastNews, sendGossip } from './sending.ts';

/**
 * Records that a member was admitted with a directory and a replica id, by the genesis, by a
 * readmission applied here, or according to a peer. An admission that is older than the known one
 * is ignored.
 */
export function noteAdmission(control: Control, acceptance: GenesisAcceptance): void {
  const { genesis } = control.cluster;
  const { nodeId, nonce, replicaId } = acceptance;
  const knownReplicaId = control.peers.replicaIds.get(nodeId);
  if (knownReplicaId === undefined || replicaId < knownReplicaId) return;
  const isSelf = nodeId === control.settings.nodeId;
  if (replicaId === knownReplicaId) {
    // While this node still waits for the cluster to form, it trusts a peer that already has every
    // member's acceptance. This node's own nonce is checked in `receiving.ts`.
    if (!genesis.isComplete && !isSelf) genesis.admissions.set(nodeId, { nonce, replicaId });
    return;
  }
  // From here on, this is a readmission. One of this node is valid only if it names this directory,
  // and the directory has not yet taken part as another replica.
  if (isSelf && (genesis.isComplete || nonce !== genesis.admissions.get(nodeId)?.nonce)) {
    rejectDirectory(control, undefined);
    return;
  }
  genesis.admissions.set(nodeId, { nonce, replicaId });
  noteReadmitted(control.peers, acceptance);
  // Transfers to and from the former replica are obsolete.
  endTransfers(control.replicas, nodeId);
  storeMembers(control);
  control.observe({ level: 'info', name: 'member-readmitted', fields: { nodeId, replicaId } });
  // The readmitted node answers no calls before it has had the whole gossip.
  if (isConnected(control.peers, nodeId)) sendGossip(control, nodeId);
  broadcastNews(control, { readmissions: [acceptance] });
}

/**
 * Whether a member has another directory than that of its last admission. What such a member says
 * about others does not count: a sole initial member that is started on an empty disk forms a
 * cluster with the same id and another history.
 */
export function isOtherDirectory(
  { cluster: { genesis } }: Control,
  { nodeId, nonce, replicaId }: GenesisAcceptance,
): boolean {
  const known = genesis.admissions.get(nodeId);
  if (!genesis.isComplete || known === undefined) return false;
  return known.nonce !== nonce && known.replicaId >= replicaId;
}

/** Stores the admissions and the roster with the next write. */
export function storeMembers(control: Control): void {
  // A node that does not take part yet may still be restarted with another bootstrap record. A
  // roster that it has heard from this cluster would not belong to that record, so it is not
  // stored.
  if (!control.cluster.genesis.isComplete && control.cluster.roster.version > 0) return;
  for (const [key, value] of membersMetadata(control.cluster))
    storeMeta(control.replicas, key, value);
  scheduleTurn(control.replicas);
}

/**
 * Starts this node's Raft groups, once all initial members have accepted the bootstrap record or
 * this node was readmitted.
 */
export function startParticipating(control: Control): void {
  assert(!control.cluster.genesis.isComplete, 'a directory begins to take part only once');
  control.cluster.genesis.isComplete = true;
  control.cluster.genesis.listedBy?.clear();
  const clusterId = clusterIdOf(control.cluster.genesis);
  const replicaId = ownReplicaId(control.peers);
  control.observe({ level: 'info', name: 'cluster-formed', fields: { clusterId, replicaId } });
  // The members are written in the same batch as the replica's first Raft state, or earlier.
  storeMembers(control);
  // The last acceptance may arrive while the node closes.
  if (control.node.state !== 'closing') enterState(control.node, 'running');
  for (const partition of control.replicas.partitions.values()) {
    if (partition.raft.id !== replicaId) replaceReplicaId(partition, replicaId);
  }
  for (const partition of control.replicas.partitions.values())
    markDirty(control.replicas, partition);
}

/**
 * The cluster knows this node by another directory. With an empty directory, the node waits for its
 * readmission; otherwise it fails.
 */
export function rejectDirectory(control: Control, peer: NodeId | undefined): void {
  const { nodeId } = control.settings;
  if (control.cluster.genesis.isComplete) control.failNode(nodeReplacedError(nodeId, peer));
  else control.refuseNode(nodeWipedError(nodeId, peer));
}

/** What an administrator runs to readmit a node. */
export function readmitCommand(nodeId: NodeId): string {
  return `kommander members readmit ${nodeId}`;
}

export function nodeWipedError(nodeId: NodeId, peer: NodeId | undefined): KommanderError {
  return new KommanderError(
    `the data directory of "${nodeId}" is empty, but the cluster knows this node with another directory. The node waits: if its volume is not mounted, mount it and restart the node. If the data is gone, run \`${readmitCommand(nodeId)}\` at another node to admit it as a new replica`,
    { code: 'NODE_WIPED', details: peer === undefined ? { nodeId } : { nodeId, peer } },
  );
}

function nodeReplacedError(nodeId: NodeId, peer: NodeId | undefined): KommanderError {
  return new KommanderError(
    `the cluster knows "${nodeId}" with another data directory; use that directory, or empty this one, start the node with the option join (--join) and run \`${readmitCommand(nodeId)}\``,
    { code: 'NODE_REPLACED', details: peer === undefined ? { nodeId } : { nodeId, peer } },
  );
}
