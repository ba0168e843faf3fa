// Decides from the latency of one write how many entries may wait in a partition's log: its window,
// as in TCP Vegas. These functions are pure; `window.ts` takes the measurements.
// docs/internals/admission-control.md explains the rule.
//
// A latency has two parts. The queue of this partition's own entries causes one, and a smaller
// window shortens it. The rest is the base: a distant quorum, a slow sync, or the work of others.
// A smaller window only costs throughput there, so the target latency grows with the base. Where
// the base is not recognized, the floor (`floor.ts`) limits the harm.

import type { Measurement, Window } from '../state/window.ts';

/** The time for which entries may wait behind others. */
export const queueDelayMs = 250;
/** A round of this length is short enough to try a part of a burst before the rest follows. */
export const quickMs = 20;
/** The window is decreased at this multiple of the target latency. */
export const toleranceFactor = 1.5;
/** Nodes and windows try for this multiple of what they have used. */
export const growthFactor = 1.25;
/** A node always gets this part of the window, so that other nodes cannot starve its callers. */
export const shareMin: number = 1 / 4;

/** The part of a burst that is tried first. */
const trialCount = 2_048;
/** The target latency has this many bases, so that the disks and links of a pipeline stay busy. */
const pipelineDepth = 3;
/** What is left of a window or base that is decreased, and of a latency that has clearly fallen. */
const decreaseFactor = 0.75;
/** A latency that grows this many times faster than the load has another cause. */
const jumpFactor = 8;

/** The latency that a full window may have, if its entries may wait for `delayMs`. */
export function targetMsFor(baseMs: number, delayMs: number): number {
  return delayMs + pipelineDepth * baseMs;
}

/** How many entries may wait. Without a known limit, a burst is tried in part if that is quick. */
export function countMaxOf({ limit, baseMs, last }: Window): number {
  if (limit < Infinity || last === undefined || baseMs >= quickMs) return limit;
  return Math.max(trialCount, fittingCountOf(last, targetMsFor(baseMs, last.delayMs)));
}

/** The window after a measurement. */
export function nextWindow(window: Window, measured: Measurement): Window {
  const { latencyMs, count, ownCount, delayMs, isHolding } = measured;
  const { limit, lowestMs } = window;
  const baseMs = nextBaseMs(window, measured);
  const next = {
    baseMs,
    lowestMs: Math.min(latencyMs, isHolding ? lowestMs : growthFactor * lowestMs + 1),
    share: (window.share + ownCount / count) / 2,
    last: measured,
  };
  const targetMs = targetMsFor(baseMs, delayMs);
  const fittingCount = fittingCountOf(measured, targetMs);
  if (latencyMs > toleranceFactor * targetMs)
    return { ...next, limit: Math.max(1, decreaseFactor * fittingCount) };
  const isUnused = latencyMs < targetMs / 2 && count < limit / 2 && !isHolding;
  if (isUnused) return { ...next, limit: Infinity };
  // The window grows even at the target, or a latency that happens to equal it would freeze it.
  const grownCount = growthFactor * Math.min(count, limit);
  return { ...next, limit: Math.max(limit, fittingCount, grownCount) };
}

/** How many entries are completed in `targetMs`, at the measured throughput (Little's law). */
function fittingCountOf({ count, latencyMs }: Measurement, targetMs: number): number {
  return latencyMs > 0 ? (count * targetMs) / latencyMs : Infinity;
}

function nextBaseMs(window: Window, measured: Measurement): number {
  const { baseMs, lowestMs, last } = window;
  const { latencyMs, count, applyMs, fixedMs, isHolding } = measured;
  let estimateMs = last === undefined ? queueDelayMs : baseMs;
  if (hasOtherCause(last, measured)) estimateMs = latencyMs - applyMs;
  // A window of one entry cannot be decreased, but the queue may be that of other partitions.
  else if (count === 1) estimateMs = Math.max(estimateMs, latencyMs / pipelineDepth);
  // The base may have been measured in a stall, or behind the writes of others.
  else if (isHolding && latencyMs > decreaseFactor * targetMsFor(baseMs, queueDelayMs))
    estimateMs = Math.max(decreaseFactor * estimateMs, Math.min(estimateMs, lowestMs));
  return Math.min(latencyMs, Math.max(estimateMs, fixedMs));
}

/** Whether the load of this partition cannot explain the latency. */
function hasOtherCause(last: Measurement | undefined, measured: Measurement): boolean {
  const { latencyMs, count, ownCount, ownBytes, isHolding } = measured;
  if (count === 1 && !isHolding) return true;
  if (last === undefined || latencyMs < queueDelayMs) return false;
  const growth = Math.max(1, ownCount / last.ownCount, ownBytes / last.ownBytes);
  return latencyMs > jumpFactor * growth * last.latencyMs;
}
