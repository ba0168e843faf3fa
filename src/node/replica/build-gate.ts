// A build is the bundled code of a service, and the partition map gives each build a version
// number. A leader sends a peer no entry and no snapshot of such a service until that peer has
// stored all build numbers that the leader knows. So a node's stored map always names the build for
// every version on its disk. To Raft, the withheld messages look like lost ones.

import { historyOf } from '../../cluster/builds.ts';
import { spaceOf } from '../../cluster/partition-map.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';

/** Whether the member has reported that it has stored all build numbers that this node knows. */
export function hasNumbers({ cluster, peers, serviceSteps }: Replicas, nodeId: NodeId): boolean {
  const { replicaId, count = 0 } = serviceSteps.storedNumbers.get(nodeId) ?? {};
  const neededCount = cluster.map.builds?.numberedCount ?? 0;
  // A member that has lost its disk has another replica id.
  return neededCount === 0 || (count >= neededCount && replicaId === peers.replicaIds.get(nodeId));
}

export function passesBuildGate(replicas: Replicas, { id }: Partition, peer: NodeId): boolean {
  if (id === 0 || hasNumbers(replicas, peer)) return true;
  const { map } = replicas.cluster;
  const space = spaceOf(map, id);
  return space !== undefined && historyOf(map.builds, space) === undefined;
}
