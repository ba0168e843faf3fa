// Applies the log entries (steps) by which a source partition gives a key range to a target:
//
// - `split`, in the source's log: creates the target on this node from the range (`seedTarget`),
//   and then deletes the range from the source (`replaceRange`).
// - `seal`, in the source's log: freezes the source for a merge.
// - `merge`, in the target's log: adds the sealed source's state to the target (`takeSource`).
//
// Each step also raises the version of the partition's range. A restart applies these entries
// again, so each is idempotent.

import { must } from '../../../base/assert.ts';
import { nextTurn } from '../../../base/sleep.ts';
import { isReopening, type RangeStep } from '../../../cluster/map-format.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Entry } from '../../../raft/types.ts';
import { decodePayload, isNodeStopped, originalEntry } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { moveOf } from '../feed/moves.ts';
import { machineFailed } from '../machine-failed.ts';
import { settleApplied } from '../proposals/proposals.ts';
import { rangeStepIn } from '../range-versions.ts';
import { splitSessionTable } from '../sessions/replica.ts';
import { runStepTracingFailure } from '../skips/failing-entry.ts';
import { missingMethods, replaceRange } from '../snapshots/range-machine.ts';
import type { Replicas } from '../state/context.ts';
import { isUnusable, type Partition } from '../state/partition.ts';
import { noteRange } from '../state/ranges.ts';
import { enqueueCommit } from '../storage/queue.ts';
import { markDirty } from '../turns.ts';
import { enqueueNext, noteMachineAt } from '../units/queue.ts';
import { sealedFor, sealedSource } from './fence.ts';
import { canCopyInMemory } from './in-memory.ts';
import { takeSource } from './merge.ts';
import { noteRangeStored } from './message-filter.ts';
import { scheduleRangeSnapshots } from './pending-snapshots.ts';
import { seedTarget } from './split.ts';

/**
 * @returns false if the node has stopped meanwhile
 * @throws APPLY_FAILED, WAL_CORRUPT, WAL_FAILED
 */
export async function tryApplyStep(
  replicas: Replicas,
  partition: Partition,
  stored: Entry,
): Promise<boolean> {
  const entry = originalEntry(partition.gaps, stored);
  const { keyRange, applyState, machine } = partition;
  const step = must(rangeStepIn(entry), 'the entry is a step');
  const { timestamp } = decodePayload(entry);
  const missingMethodNames = missingMethods(machine);
  if (missingMethodNames !== '')
    throw machineFailed(partition, `lacks ${missingMethodNames} for a split or merge`);
  keyRange.isChanging = true;
  // The step is committed, so answer its proposer now: the next phase may begin while the replicas
  // apply it. `fence.ts` blocks writes until they have.
  settleApplied(replicas, partition, [stored], undefined);
  // Readers that were just answered, and a snapshot that still reads the state, must finish first.
  await nextTurn(replicas.settings.clock);
  await partition.snapshots.pendingSnapshot;
  // Listeners hear of the move before the new owner serves the keys.
  if (step.kind !== 'merge' && !isReopening(step))
    replicas.events.emit('keysMoved', moveOf(step, entry.index));
  // A state machine with its own durable store (one that has `appliedIndex`) may have this step
  // already.
  if (step.kind !== 'seal' && applyState.machineIndex < entry.index) {
    // The machine's own store may make the step durable without advancing its `appliedIndex`, so
    // after a crash that index would not show the step. So the commit index is stored first, and a
    // restart applies the step again before anybody reads the state.
    if (machine?.appliedIndex !== undefined) await enqueueCommit(replicas, partition);
    const isStopped = (): boolean => isNodeStopped(replicas) || partition.stopError !== undefined;
    const run = async (): Promise<boolean> => {
      if (step.kind === 'split') await seedTarget(replicas, partition, { entry, step });
      if (isStopped()) return false;
      if (step.kind === 'split')
        await replaceRange(replicas, partition, { ...step, index: entry.index });
      else await takeSource(replicas, partition, { step, index: entry.index, timestamp });
      return true;
    };
    const running = runStepTracingFailure(replicas, partition, { entry, step, run });
    const sides = { source: partition, targetId: step.targetId };
    if (
      !(await (step.kind === 'split' ? stoppingTargetOnFailure(replicas, sides, running) : running))
    )
      return false;
    noteMachineAt(partition, entry.index);
  } else if (step.kind === 'merge') {
    // The machine's own store has the merge, but the session table is not in that store.
    await takeSource(replicas, partition, { step, index: entry.index, timestamp });
  } else if (step.kind === 'seal' && canCopyInMemory(partition) && applyState.isRestored) {
    // With the commit index stored, the log stands in for a snapshot of the final state.
    await enqueueCommit(replicas, partition);
  }
  if (step.kind === 'split') splitSessionTable(replicas, partition, partition, { entry, step });
  noteRange(
    keyRange,
    { version: step.version, sealedFor: sealedFor(step), isEmptied: false },
    stored.index,
  );
  keyRange.isChanging = false;
  if (step.kind === 'merge') replicas.events.emit('keysMoved', moveOf(step, entry.index));
  // Take no snapshot during the replay at a start: a machine with its own store may already lack
  // the keys of a later split. `takeDueRangeSnapshots` takes the snapshot later.
  if (applyState.isRestored) storeStep(replicas, partition, step);
  return !isNodeStopped(replicas);
}

/**
 * The target of a split takes no write while its source changes (`awaitsSource`), so it is stopped
 * if the source on this node fails.
 */
async function stoppingTargetOnFailure<Result>(
  replicas: Replicas,
  { source, targetId }: { readonly source: Partition; readonly targetId: PartitionId },
  splitting: Promise<Result>,
): Promise<Result> {
  try {
    return await splitting;
  } catch (error) {
    const target = replicas.partitions.get(targetId);
    if (target?.raft.log.lastIndex && !isUnusable(source)) stopPartition(replicas, target, error);
    throw error;
  } finally {
    const target = replicas.partitions.get(targetId);
    if (target !== undefined && target.proposals.queue.length > 0) markDirty(replicas, target);
  }
}

/**
 * Arranges for the state after the step to become durable, because others wait for that: a merge
 * needs the stored state of its source, and a source is kept until its target has stored its own
 * state. If a seal is durable already, the appends that waited for it are resumed. After a copy in
 * memory, snapshots are taken a little later. Otherwise a seal or merge is followed by a snapshot
 * at once; a split has already stored one for its target.
 */
function storeStep(replicas: Replicas, partition: Partition, step: RangeStep): void {
  if (step.kind === 'seal' && sealedSource(replicas, step) !== undefined)
    noteRangeStored(replicas, partition);
  else if (step.kind !== 'seal' && canCopyInMemory(partition)) scheduleRangeSnapshots(replicas);
  else if (step.kind !== 'split')
    enqueueNext(partition, { kind: 'snapshot', reason: 'checkpoint' });
}
