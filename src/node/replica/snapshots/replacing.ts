// Replaces the state of a replica by a copy from another replica, for a rebuild. The log, the term
// and the vote stay.

import type { LogIndex, Term } from '../../../raft/types.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import { encodeDescriptor, rebuiltName, takeRequestId } from '../../shared/index.ts';
import { restoreApplied } from '../apply/applier.ts';
import { stopPartition } from '../failure.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { enqueueCommit } from '../storage/queue.ts';
import { useSnapshot } from './snapshots.ts';
import { discarded, holdSnapshot } from './stored.ts';

/** A snapshot of another replica. */
export interface CopiedState extends SnapshotDescriptor {
  readonly index: LogIndex;
  readonly term: Term;
}

/**
 * Writes a copy to the store, and holds it for the caller.
 * @returns `copy` with the place where it is stored
 */
export async function storeCopy(
  replicas: Replicas,
  partition: Partition,
  copy: CopiedState,
  pieces: AsyncIterable<{ readonly bytes: Uint8Array }>,
): Promise<CopiedState> {
  const name = rebuiltName(partition.id, copy, takeRequestId(replicas.node));
  const writer = await replicas.wal.snapshots.create(name);
  try {
    for await (const { bytes } of pieces) await writer.append(bytes);
    const stored = { name, ...(await writer.finish()) };
    partition.snapshots.names.add(name);
    holdSnapshot(partition, name);
    return { ...copy, stored };
  } catch (error) {
    await discarded(replicas, writer.discard());
    throw error;
  }
}

/**
 * Restores a stored copy, while the applier pauses at its index. The base is durable before the old
 * state is dropped, so a crash leaves one of the two states whole.
 */
export async function replaceState(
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
