// Replaces the state of a replica by a copy from another replica, for a rebuild. The log, the term
// and the vote stay.

import { encodeDescriptor } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import type { CopiedState } from '../snapshots/copies.ts';
import { useSnapshot } from '../snapshots/snapshots.ts';
import { holdSnapshot } from '../snapshots/stored.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { enqueueCommit } from '../storage/queue.ts';
import { restoreApplied } from './applier.ts';

/**
 * Restores a stored copy, while the applier pauses at its index. The copy becomes the durable base
 * of the log before the old state is dropped, so a crash leaves one of the two states intact.
 */
export async function replaceByCopy(
  replicas: Replicas,
  partition: Partition,
  copy: CopiedState,
): Promise<void> {
  const { index, term } = copy;
  const { confState } = partition.raft;
  const snapshot = { index, term, confState, data: encodeDescriptor(copy) };
  useSnapshot(replicas, partition, snapshot);
  await enqueueCommit(replicas, partition);
  holdSnapshot(partition, copy.stored?.name);
  await restoreApplied(replicas, partition, snapshot).catch((error: unknown) => {
    stopPartition(replicas, partition, error);
    throw error;
  });
}
