// The members of the cluster and their replica ids.

import { must } from '../../base/assert.ts';
import { isFormerReplicaIdOf, isJoining, isRemoved, memberNamed } from '../../cluster/roster.ts';
import type { NodeId } from '../../ports/transport.ts';
import { isQuorum, type VoterSets } from '../../raft/quorum.ts';
import type { ReplicaId } from '../../raft/types.ts';
import type { Peers } from './context.ts';

/** This node's current replica id. */
export function ownReplicaId(peers: Peers): ReplicaId {
  return must(peers.replicaIds.get(peers.settings.nodeId), 'a node is a member of its own cluster');
}

/**
 * The nodes that have these replica ids, sorted. Ids from before a readmission belong to the same
 * node.
 */
export function nodesOf(peers: Peers, replicas: readonly ReplicaId[]): NodeId[] {
  const isOf = (present: ReplicaId, replica: ReplicaId): boolean =>
    replica === present ||
    (isFormerReplicaIdOf(present, replica) && !isRemoved(peers.cluster.roster, replica));
  return [...peers.replicaIds]
    .filter(([, present]) => replicas.some((replica) => isOf(present, replica)))
    .map(([nodeId]) => nodeId)
    .sort();
}

/** Whether this node has joined the cluster and does not have all its replicas yet. */
export function isGettingReplicas({ settings, cluster: { roster } }: Peers): boolean {
  return isJoining(memberNamed(roster, settings.nodeId));
}

/**
 * Whether the nodes that count are a majority of the voters; in a joint configuration, of both
 * sets. False for a replica that does not know its voters yet.
 */
export function isQuorumOfNodes(
  peers: Peers,
  sets: VoterSets,
  counts: (nodeId: NodeId) => boolean,
): boolean {
  return sets.voters.length > 0 && isQuorum(sets, (id) => nodesOf(peers, [id]).some(counts));
}
