// Briefly stops appending to the logs that this node leads, so that a backup finds a consistent cut
// across all partitions (docs/internals/backups.md#cuts). The pause makes a cut more likely; a cut
// is correct without it.

import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { markDirty } from '../turns.ts';

/** Appends nothing for `pauseMs`, at most half an election timeout. No pause is ever prolonged. */
export function pauseAppending(replicas: Replicas, pauseMs: number): void {
  const { clock, electionMs } = replicas.settings;
  replicas.appendPause.timer ??= clock.setTimer(Math.min(pauseMs, electionMs / 2), () =>
    resumeAppending(replicas),
  );
}

export function resumeAppending(replicas: Replicas): void {
  const { appendPause } = replicas;
  appendPause.timer?.cancel();
  appendPause.timer = undefined;
  for (const partition of appendPause.waitingPartitions) markDirty(replicas, partition);
  appendPause.waitingPartitions.clear();
}

/** Whether the partition's proposals must wait. If so, the main loop visits it after the pause. */
export function awaitsPause({ appendPause }: Replicas, partition: Partition): boolean {
  if (appendPause.timer === undefined) return false;
  appendPause.waitingPartitions.add(partition);
  return true;
}
