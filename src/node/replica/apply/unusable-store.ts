// What a replica does with its entries while the store of its state machine is unusable
// (`machine-store/store-troubles.ts`). It skips those that need the store, but continues through
// its log. So it still applies membership changes, and can install a copy of a later state.

import type { LogIndex } from '../../../raft/types.ts';
import { systemTypes } from '../../shared/index.ts';
import { settleSkipped } from '../proposals/proposals.ts';
import { skipStep } from '../ranges/skipped-steps.ts';
import { noteCheckpoint } from '../snapshots/checkpoints.ts';
import { type ApplyUnit, lastEntryOf } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

const typesOfStore: readonly string[] = [
  systemTypes.service,
  systemTypes.checkpoint,
  systemTypes.range,
];

/**
 * Whether this unit of the applier's work needs what the machine's store holds. Taking a snapshot
 * does. Restoring one does not, because it replaces the store's content.
 */
export function usesStore(unit: ApplyUnit): boolean {
  if (unit.kind === 'system') return typesOfStore.includes(unit.type);
  return unit.kind === 'entries' || unit.kind === 'snapshot';
}

/**
 * Skips a unit, even one that was begun. The log is not compacted past the unit, so its
 * entries stay in the log, and a restart applies them.
 * @returns the index of its last entry, if it has one
 */
export function skipUnit(
  replicas: Replicas,
  partition: Partition,
  unit: ApplyUnit,
): LogIndex | undefined {
  const entry = lastEntryOf(unit);
  if (entry === undefined) return undefined;
  if (unit.kind === 'system' && unit.type === systemTypes.range) skipStep(partition, entry);
  // A checkpoint that was begun will not finish, and must no longer count as under way.
  if (partition.checkpoints.isTaking) noteCheckpoint(replicas, partition, entry.index);
  settleSkipped(partition, entry.index);
  return entry.index;
}
