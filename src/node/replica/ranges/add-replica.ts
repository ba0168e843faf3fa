// Adds the replica of a partition while the node runs.

import type { FirstReplicas } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { ownReplicaId } from '../../peers/index.ts';
import { gapsOf, storedIndex } from '../../shared/index.ts';
import { restoreBase } from '../snapshots/restoring.ts';
import { openSavedState, tellsSavedIndex } from '../snapshots/saved-index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { newStoredPartition } from '../state/partition.ts';
import { enqueueBase } from '../storage/queue.ts';
import { pauseApplying } from '../units/stages.ts';

/** Opens a partition that this node has not had before. */
export function addPartition(
  replicas: Replicas,
  partitionId: PartitionId,
  members: FirstReplicas = noFirstReplicas,
): Partition {
  const isFirstReplica = [...members.voters, ...members.learners].includes(
    ownReplicaId(replicas.peers),
  );
  const index = isFirstReplica
    ? storedIndex(gapsOf(replicas.cluster.genesis.gaps, partitionId), 0)
    : 0;
  const stored = newStoredPartition(partitionId, members, index);
  const partition = replicas.loop.openPartition(stored);
  enqueueBase(replicas, partition, { hardState: stored.hardState, base: stored.base });
  openMachineStore(replicas, partition);
  return partition;
}

/** Opens the state machine's own durable store, if it has one (and so has `appliedIndex`). */
export function openMachineStore(replicas: Replicas, partition: Partition): void {
  // The machine's own store may have outlived an earlier data directory, so nothing is applied
  // before the index of that store is known.
  if (partition.machine?.appliedIndex !== undefined)
    void pauseApplying(replicas, partition, 'openingStore', () =>
      restoreBase(replicas, partition, undefined),
    );
  else if (tellsSavedIndex(replicas, partition))
    void pauseApplying(replicas, partition, 'openingStore', () =>
      openSavedState(replicas, partition),
    );
}

export const noFirstReplicas: FirstReplicas = { voters: [], learners: [] };
