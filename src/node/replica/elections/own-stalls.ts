// Measures the stalls of this node's disk and event loop. Nodes often stall together, for example
// in one slow command, so its own stalls tell a node how long to wait for others (`timeouts.ts`).

import type { Replicas } from '../state/context.ts';
import { noteDelay, rememberedScale, scaleAt } from './delays.ts';

/**
 * Called at every tick. A write is measured in ticks, so that a pause of the process does not count
 * as a slow disk.
 * @param latenessMs by which the timer has missed this tick
 */
export function measureStalls(replicas: Replicas, latenessMs: number): void {
  const { ownStalls: stalls, settings, node } = replicas;
  const { busySinceMs, syncCount } = replicas.writer;
  stalls.isTickLate = latenessMs >= settings.tickMs;
  noteDelay(replicas, stalls.last, latenessMs / settings.tickMs);
  if (busySinceMs !== stalls.writeSinceMs) {
    noteDelay(replicas, stalls.last, stalls.writeTicks);
    noteDelay(replicas, stalls.disk, stalls.writeTicks);
    stalls.writeSinceMs = busySinceMs;
    stalls.writeTicks = 0;
  }
  if (busySinceMs !== undefined) stalls.writeTicks += 1;
  const awaitsDisk = busySinceMs !== undefined && latenessMs < settings.tickMs / 4;
  stalls.diskShare += (Number(awaitsDisk) - stalls.diskShare) / 8;
  // A sync has ended, and was quick unless it has just been noted.
  if (syncCount !== stalls.syncCount)
    stalls.disk.scale = scaleAt(replicas, stalls.disk, node.tickCount);
  stalls.syncCount = syncCount;
}

/**
 * How long to wait for this node as it is now: the election timeout, or more if the node has just
 * stalled, its last syncs were slow, or its running write is.
 */
export function ownTimeoutMs(replicas: Replicas): number {
  const { ownStalls, settings, node } = replicas;
  const scale = Math.max(
    scaleAt(replicas, ownStalls.last, node.tickCount),
    rememberedScale(replicas, ownStalls.disk),
  );
  return Math.max(scale * settings.electionMs, 2 * ownStalls.writeTicks * settings.tickMs);
}
