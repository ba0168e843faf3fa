// A leader sends a peer no entry and no snapshot of a service with builds until that peer has
// stored all numbers that the leader knows. So whatever a node has on its disk, its stored map says
// which build each version there is. To Raft, this is a loss of messages.

import { historyOf } from '../../cluster/builds.ts';
import { spaceOf } from '../../cluster/partition-map.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';

/** Whether the member has said that it has stored this node's numbers. */
export function hasNumbers({ cluster, peers, serviceSteps }: Replicas, nodeId: NodeId): boolean {
  const { replicaId, count = 0 } = serviceSteps.storedNumbers.get(nodeId) ?? {};
  const wanted = cluster.map.builds?.numberedCount ?? 0;
  // A member that has lost its disk has another replica id.
  return wanted === 0 || (count >= wanted && replicaId === peers.replicaIds.get(nodeId));
}

export function passesBuildGate(replicas: Replicas, { id }: Partition, peer: NodeId): boolean {
  if (id === 0 || hasNumbers(replicas, peer)) return true;
  const { map } = replicas.cluster;
  const space = spaceOf(map, id);
  return space !== undefined && historyOf(map.builds, space) === undefined;
}
