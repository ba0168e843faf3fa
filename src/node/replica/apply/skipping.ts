// What a replica does with its entries while its store is unusable (`store-troubles.ts`). It goes
// on through its log, for the changes of members, and so that a copy of a later state can be
// installed.

import type { LogIndex } from '../../../raft/types.ts';
import { systemTypes } from '../../shared/index.ts';
import { settleSkipped } from '../proposals/proposals.ts';
import { skipStep } from '../ranges/skipped-steps.ts';
import { noteCheckpoint } from '../snapshots/checkpoints.ts';
import type { ApplyUnit } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

const typesOfStore: readonly string[] = [
  systemTypes.service,
  systemTypes.checkpoint,
  systemTypes.range,
];

/** Whether the unit needs the store, and does not replace it. */
export function usesStore(unit: ApplyUnit): boolean {
  if (unit.kind === 'system') return typesOfStore.includes(unit.type);
  return unit.kind === 'entries' || unit.kind === 'snapshot';
}

/**
 * Passes over a unit, even one that was begun. The log's base stays, so a restart applies the unit.
 * @returns the index of its last entry, if it has one
 */
export function skipUnit(
  replicas: Replicas,
  partition: Partition,
  unit: ApplyUnit,
): LogIndex | undefined {
  const last = unit.kind === 'entries' ? unit.entries.at(-1) : undefined;
  const entry = unit.kind === 'system' ? unit.entry : last;
  if (entry === undefined) return undefined;
  if (unit.kind === 'system' && unit.type === systemTypes.range) skipStep(partition, entry);
  if (partition.checkpoints.isTaking) noteCheckpoint(replicas, partition, entry.index);
  settleSkipped(partition, entry.index);
  return entry.index;
}
