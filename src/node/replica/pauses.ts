// Lets other parts work on a replica's state at one exact index: the applier pauses there until the
// work is done.

import type { Entry, LogIndex } from '../../raft/types.ts';
import type { ApplyState, Pause } from './state/apply.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';
import { scheduleTurn } from './turns.ts';

/** The caller bounds the number of its pauses, and cancels one that it no longer waits for. */
export function addPause(replicas: Replicas, partition: Partition, pause: Pause): void {
  const { applyState } = partition;
  applyState.pauses = [...(applyState.pauses ?? []), pause].sort((a, b) => a.index - b.index);
  replicas.turns.toApply.add(partition);
  scheduleTurn(replicas);
}

/** Does nothing once the work has begun. */
export function cancelPause(applying: ApplyState, pause: Pause): void {
  const rest = applying.pauses?.filter((each) => each !== pause) ?? [];
  applying.pauses = rest.length === 0 ? undefined : rest;
}

/** Begins the work that is due at the applied index, if there is any. */
export function runDuePause({ applyState, keyRange }: Partition): Promise<void> | undefined {
  for (;;) {
    const pause = applyState.pauses?.[0];
    if (pause === undefined || pause.index > applyState.lastApplied) return undefined;
    cancelPause(applyState, pause);
    // After a restart, a machine with its own store may be ahead of the log.
    const isPast = pause.index < Math.max(applyState.lastApplied, applyState.machineIndex);
    if (!isPast && !keyRange.applied.isEmptied) return pause.run();
    pause.onMissed();
  }
}

/** How many of these entries may be applied before the next pause. */
export function countBeforePause({ pauses }: ApplyState, entries: readonly Entry[]): number {
  const index: LogIndex | undefined = pauses?.[0]?.index;
  const count = index === undefined ? 0 : entries.findIndex((entry) => entry.index > index);
  return count > 0 ? count : entries.length;
}
