// Stores the copy of another replica's state, for a rebuild (`apply/state-replacement.ts`).

import type { LogIndex, Term } from '../../../raft/types.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import { rebuiltName, takeRequestId } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { awaitRemoval, holdSnapshot } from './stored.ts';

/** A snapshot of another replica. */
export interface CopiedState extends SnapshotDescriptor {
  readonly index: LogIndex;
  readonly term: Term;
}

/**
 * Writes a copy to the store, and pins it for the caller (`holdSnapshot`).
 * @returns `copy` with its name in the store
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
    await awaitRemoval(replicas, writer.discard());
    throw error;
  }
}
