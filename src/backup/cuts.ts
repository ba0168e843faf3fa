// Takes a cut every second, whatever the store does, and keeps the cuts until they are written. So
// the time of an outage of the store can be restored afterwards.

import { timestampWallMs } from '../time/timestamp.ts';
import type { Cut, Origin } from './origin.ts';

export const cutIntervalMs = 1_000;
/** Limits of the waiting cuts, and of their indexes. Beyond them, every second cut is dropped. */
export const waitingLimits = { cutsMax: 3_600, indexesMax: 1_000_000 } as const;

export interface TakenCut extends Cut {
  /** The attempt that took it, and the last one that found the cluster there. */
  readonly takenNumber: number;
  seenNumber: number;
  /** When the cluster was last seen at the cut before this one; undefined for the first. */
  sinceMs: number | undefined;
  /** When the cluster was last seen at this cut, on the monotonic clock. */
  seenMs: number;
}

export interface Cuts {
  /** Oldest first. */
  waiting: TakenCut[];
  attemptCount: number;
  /** The last cut. While the cluster stays there, no other is taken. */
  known: TakenCut | undefined;
  /** When the last attempt has succeeded, as a time of day. */
  lookedMs: number | undefined;
}

export function newCuts(): Cuts {
  return { waiting: [], attemptCount: 0, known: undefined, lookedMs: undefined };
}

/** @returns the new cut; undefined if nothing has changed */
export async function takeNext(
  origin: Origin,
  cuts: Cuts,
  signal: AbortSignal,
): Promise<TakenCut | undefined> {
  const { known, lookedMs: sinceMs } = cuts;
  const number = ++cuts.attemptCount;
  const seenMs = origin.clock.monotonicMs();
  const beforeMs = timestampWallMs(origin.system().timestamp);
  const cut = await origin.takeCut(known, signal);
  cuts.lookedMs = beforeMs;
  if (known !== undefined && cut === known) {
    Object.assign(known, { seenMs, seenNumber: number });
    return undefined;
  }
  cuts.known = { ...cut, takenNumber: number, seenNumber: number, sinceMs, seenMs };
  cuts.waiting.push(cuts.known);
  const { length } = cuts.waiting;
  if (length > waitingLimits.cutsMax || length * cut.indexes.size > waitingLimits.indexesMax)
    cuts.waiting = thinned(cuts.waiting);
  return cuts.known;
}

/** Keeps the first cut, which is being written, and the last. */
function thinned(waiting: readonly TakenCut[]): TakenCut[] {
  return waiting.filter((cut, at) => {
    const next = waiting[at + 1];
    if (at % 2 === 0 || next === undefined) return true;
    next.sinceMs = cut.sinceMs;
    return false;
  });
}

/** Makes the next attempt give a cut, because the last one may never be written. */
export function forgetKnown(cuts: Cuts): void {
  cuts.known = undefined;
}
