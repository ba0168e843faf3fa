// Applies the entries by which a partition takes part in a split or merge. A restart applies them again, so each of them
// can be repeated.

import { must } from '../../../base/assert.ts';
import type { RangeStep } from '../../../cluster/map-format.ts';
import type { Entry } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import { originalEntry } from '../../shared/formats/gaps.ts';
import { ledgerAfterSplit } from '../ledger/replica.ts';
import { settleApplied } from '../proposals/proposals.ts';
import { isHostStopped } from '../snapshots/snapshots.ts';
import type { Partition } from '../state/partition.ts';
import { enqueueCommit } from '../storage/queue.ts';
import { nextTurn } from '../turns.ts';
import { sealedSource, stepIn } from './fence.ts';
import { canCopy } from './loans.ts';
import { takeSource } from './merging.ts';
import { moveOf } from './moves.ts';
import { machineFailed, missingMethods, replaceRange } from './range-machine.ts';
import { noteRangeStored } from './screening.ts';
import { seedTarget } from './splitting.ts';
import { storeSoon } from './storing.ts';

/**
 * @returns false if the node has stopped meanwhile
 * @throws APPLY_FAILED, WAL_CORRUPT, WAL_FAILED
 */
export async function tryApplyStep(
  host: Host,
  partition: Partition,
  stored: Entry,
): Promise<boolean> {
  const entry = originalEntry(partition.gaps, stored);
  const { ranging, applying, machine } = partition;
  const step = must(stepIn(entry), 'the entry is a step');
  const missing = missingMethods(machine);
  if (missing !== '') throw machineFailed(partition, `lacks ${missing} for a split or merge`);
  ranging.isChanging = true;
  // The step is committed, so its driver may continue while the replicas apply it. The fence holds writes until they have.
  settleApplied(partition, [stored], undefined);
  // Readers that were just answered go first, and so does a snapshot that still reads the state.
  await nextTurn(host);
  await partition.snapshots.taking;
  // Listeners hear of it before the new owner serves the keys.
  if (step.kind !== 'merge') host.events.emit('keysMoved', moveOf(step, entry.index));
  // A machine with its own store may have this step already.
  if (step.kind !== 'seal' && applying.machineIndex < entry.index) {
    // Its index does not show the step, so a restart must get here again before anybody sees its state.
    if (machine?.appliedIndex !== undefined) await enqueueCommit(host, partition);
    if (step.kind === 'split') await seedTarget(host, partition, { entry, step });
    if (isHostStopped(host) || partition.stopped !== undefined) return false;
    if (step.kind === 'split') await replaceRange(host, partition, step);
    else await takeSource(host, partition, { step, index: entry.index });
    applying.machineIndex = entry.index;
  } else if (step.kind === 'merge') {
    // The ledger is not in that store.
    await takeSource(host, partition, { step, index: entry.index });
  } else if (step.kind === 'seal' && canCopy(partition) && applying.isRestored) {
    // From then on, the log stands in for a snapshot of the final state.
    await enqueueCommit(host, partition);
  }
  if (step.kind === 'split')
    partition.ledger = ledgerAfterSplit(partition, 'source', { entry, step });
  const sealedFor = step.kind === 'seal' ? step.targetId : undefined;
  ranging.applied = { version: step.version, sealedFor, isReleased: false };
  ranging.sinceIndex = stored.index;
  ranging.isChanging = false;
  if (step.kind === 'merge') host.events.emit('keysMoved', moveOf(step, entry.index));
  // During a restart, a machine with its own store may already lack the keys of a later split: `storeRanges` does it then.
  if (applying.isRestored) storeStep(host, partition, step);
  return !isHostStopped(host);
}

/** A merge waits for the stored state of its source, and a source is kept until its target has stored its own. */
function storeStep(host: Host, partition: Partition, step: RangeStep): void {
  if (step.kind === 'seal' && sealedSource(host, step) !== undefined)
    noteRangeStored(host, partition);
  else if (step.kind !== 'seal' && canCopy(partition)) storeSoon(host);
  else if (step.kind !== 'split')
    partition.applying.units.unshift({ kind: 'snapshot', why: 'checkpoint' });
}
