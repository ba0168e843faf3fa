// The transitions between the stages of a partition's applier, which gives committed entries to the
// state machine. `ApplierStage` describes each stage. The applier is `ready`, or waits for exactly
// one thing:
//
// - `applying`: an asynchronous unit of work from its queue.
// - `paused`: work that had to run at a certain log index (`../pauses.ts`).
// - A hold (`HoldReason`): a wait that begins at once, at whichever index the replica stands.

import { assert } from '../../../base/assert.ts';
import { stopPartition } from '../failure.ts';
import type { ApplierStage, ApplyState, HoldReason } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { markDirty } from '../turns.ts';

const nextStages: Readonly<Record<ApplierStage, readonly ApplierStage[]>> = {
  ready: ['applying', 'paused', 'openingStore', 'awaitingSplit', 'awaitingListeners'],
  applying: ['ready', 'restoring', 'dividing'],
  dividing: ['applying'],
  paused: ['ready', 'restoring'],
  openingStore: ['ready'],
  awaitingSplit: ['ready'],
  awaitingListeners: ['ready'],
  restoring: ['applying', 'paused', 'halfRestored'],
  halfRestored: [],
};

/**
 * Applies nothing until `work` has ended, and then continues. The applier must be `ready`.
 *
 * @returns never rejects: a rejection of `work` stops the replica
 */
export function pauseApplying(
  replicas: Replicas,
  partition: Partition,
  reason: HoldReason,
  work: () => Promise<unknown>,
): Promise<void> {
  enterStage(partition.applyState, reason);
  return resumeAfter(replicas, partition, work());
}

export function enterStage(applying: ApplyState, stage: ApplierStage): void {
  assert(nextStages[applying.stage].includes(stage), 'the applier waits for one thing at a time');
  applying.stage = stage;
}

/** Ends the present stage when `work` has ended. A rejection stops the replica. */
export function resumeAfter(
  replicas: Replicas,
  partition: Partition,
  work: Promise<unknown>,
): Promise<void> {
  const { applyState } = partition;
  // Only a failure leaves the applier in `restoring`.
  const leaveStage = (): void =>
    enterStage(applyState, applyState.stage === 'restoring' ? 'halfRestored' : 'ready');
  return work.then(
    () => {
      leaveStage();
      replicas.turns.toApply.add(partition);
      markDirty(replicas, partition);
    },
    (error: unknown) => {
      leaveStage();
      stopPartition(replicas, partition, error);
    },
  );
}
