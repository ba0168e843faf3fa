// Measures the stalls of this node's disk and event loop. Nodes often stall together, for example
// in one slow command, so its own stalls tell a node how long to wait for others (`timeouts.ts`).

import type { Replicas } from '../state/context.ts';
import type { Delay } from '../state/elections.ts';

export const timeoutLimits = {
  /** The largest multiple of the configured timeout. */
  scaleMax: 32,
  /**
   * A stall is remembered for so many of the timeouts that it asks for. That spans several slow
   * writes, whose times vary widely.
   */
  memoryTimeouts: 4,
} as const;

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
 * Notes that something has just taken `ticks`. Among delays that follow each other closely, a short
 * one only halves the scale.
 */
export function noteDelay(replicas: Replicas, delay: Delay, ticks: number): void {
  const { settings, node } = replicas;
  if (2 * ticks <= settings.electionTicks) return;
  const doublings = Math.ceil(Math.log2((2 * ticks) / settings.electionTicks));
  const scaleMin = scaleAt(replicas, delay, node.tickCount) / 2;
  delay.scale = Math.max(scaleMin, Math.min(2 ** doublings, timeoutLimits.scaleMax));
  delay.endTick = node.tickCount;
}

/** The scale of a delay that ended at most one election timeout before `tick`; otherwise 1. */
export function scaleAt({ settings }: Replicas, delay: Delay, tick: number): number {
  return tick - delay.endTick <= settings.electionTicks ? delay.scale : 1;
}

/** The scale of a delay for as long as it is likely to recur; otherwise 1. */
export function rememberedScale({ settings, node }: Replicas, { scale, endTick }: Delay): number {
  const memoryTicks = timeoutLimits.memoryTimeouts * scale * settings.electionTicks;
  return node.tickCount - endTick <= memoryTicks ? scale : 1;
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
