// During a split or merge, the target partition may copy the moved key range from the memory of the
// source's replica on the same node, and serve it before storing a snapshot of it. Until then, the
// base of a split's target (the state at which its log begins) is called borrowed: a restart
// rebuilds that state by replaying the source's log
// (docs/internals/splits-and-merges.md#in-memory).

import type { RangeState } from '../../shared/index.ts';
import { isBorrowed } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/**
 * Whether these replicas can hand a key range over in memory. A state machine with its own durable
 * store (one that has `appliedIndex`) cannot, because a restart does not rebuild that store from a
 * log.
 */
export function canCopyInMemory(...partitions: readonly (Partition | undefined)[]): boolean {
  return partitions.every(
    (each) => each?.machine?.copyRange !== undefined && each.machine.appliedIndex === undefined,
  );
}

/**
 * Stops the source of each split whose target has stopped with a borrowed base. Such a target never
 * stores its state, so its source could neither compact its log nor catch up by a snapshot.
 */
export function stopStrandedSources(replicas: Replicas): void {
  for (const [{ id, stopError }, source] of replicas.ranges.splitSources) {
    if (stopError !== undefined && source.stopError === undefined && replicas.partitions.has(id))
      stopPartition(replicas, source, stopError);
  }
}

/**
 * The range state of a merge's source after its seal (the entry that freezes the source for the
 * merge). Undefined unless a restart would recover that final state, from a snapshot or by
 * replaying the log up to the seal.
 */
export function durableSealedRange(replicas: Replicas, source: Partition): RangeState | undefined {
  const { durableBase } = source.storage;
  if (durableBase?.range?.sealedFor !== undefined) return durableBase.range;
  // The range state as of the last applied entry, which may not be in a snapshot yet.
  const { applied } = source.keyRange;
  // To repeat the merge, a restart replays the source's log early, outside the usual order of
  // partitions. That is impossible if the source's own state depends on a third partition's log.
  if (applied.sealedFor === undefined || isBorrowed(durableBase)) return undefined;
  return canCopyInMemory(source, replicas.partitions.get(applied.sealedFor)) ? applied : undefined;
}
