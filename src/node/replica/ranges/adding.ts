// Adds the replica of a partition while the node runs.

import type { FirstReplicas } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { ownReplicaId } from '../../peers/members.ts';
import { gapsOf, storedIndex } from '../../shared/formats/gaps.ts';
import { restoreBase } from '../snapshots/restoring.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { newStoredPartition } from '../state/partition.ts';
import { enqueueBase } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';

/** Opens a partition that this node has not had before. */
export function addPartition(
  replicas: Replicas,
  partitionId: PartitionId,
  members: FirstReplicas = nobody,
): Partition {
  const isFirst = [...members.voters, ...members.learners].includes(ownReplicaId(replicas.peers));
  const index = isFirst ? storedIndex(gapsOf(replicas.cluster.genesis.gaps, partitionId), 0) : 0;
  const stored = newStoredPartition(partitionId, members, index);
  const partition = replicas.owner.openPartition(stored);
  enqueueBase(replicas, partition, { hardState: stored.hardState, base: stored.base });
  if (partition.machine?.appliedIndex !== undefined) void openOwnStore(replicas, partition);
  return partition;
}

export const nobody: FirstReplicas = { voters: [], learners: [] };

/** The machine's store may have outlived an earlier data directory. Nothing is applied before its index is known. Never rejects. */
async function openOwnStore(replicas: Replicas, partition: Partition): Promise<void> {
  partition.applying.isBusy = true;
  await restoreBase(replicas, partition, undefined).catch((error: unknown) =>
    replicas.loop.stopPartition(partition, error),
  );
  partition.applying.isBusy = false;
  replicas.toApply.add(partition);
  scheduleTurn(replicas);
}
