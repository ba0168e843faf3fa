// A replica may take a range from the memory of another replica, and serve the range before it has
// stored that state. Until then its base is borrowed: a restart makes the state again from the log
// of the source (docs/internals/splits-and-merges.md#in-memory).

import type { RangeState } from '../../shared/index.ts';
import { isBorrowed } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/**
 * Whether these replicas can hand a range over in memory. A machine with its own store cannot,
 * because a restart does not make that store again from a log.
 */
export function canCopy(...partitions: readonly (Partition | undefined)[]): boolean {
  return partitions.every(
    (each) => each?.machine?.copyRange !== undefined && each.machine.appliedIndex === undefined,
  );
}

/**
 * Stops the sources of stopped targets. Such a target never stores its state, so its source could
 * neither compact its log nor catch up by a snapshot.
 */
export function stopStrandedSources(replicas: Replicas): void {
  for (const [{ id, stopped }, source] of replicas.ranges.splitSources) {
    if (stopped !== undefined && source.stopped === undefined && replicas.partitions.has(id))
      stopPartition(replicas, source, stopped);
  }
}

/**
 * The final state of a merge's source, if a restart would find it: as a snapshot, or by applying
 * the log up to the seal.
 */
export function durableSeal(replicas: Replicas, source: Partition): RangeState | undefined {
  const { durableBase } = source.storage;
  if (durableBase?.range?.sealedFor !== undefined) return durableBase.range;
  const { applied } = source.ranging;
  // A restart applies the source's log ahead of its turn, which is impossible if the source itself
  // depends on a third log.
  if (applied.sealedFor === undefined || isBorrowed(durableBase)) return undefined;
  return canCopy(source, replicas.partitions.get(applied.sealedFor)) ? applied : undefined;
}
