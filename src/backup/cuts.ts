// Takes the recovery points of a continuous backup, and queues them until they are written. A
// recovery point is called a cut: a committed index for each partition. The shipper (the node that
// writes the backup) makes an attempt to take one at every interval. If nothing was committed since
// the last cut, the attempt adds no cut, and only notes that the last one is still current.
//
// Cuts are taken even while the backup store is down. `origin` is the cluster, and
// `origin.localState` is what its nodes keep about the backup on their own disks. It has a copy of
// the queued cuts, each identified by a `stamp`. So the time of an outage can be restored
// afterwards, even if another shipper takes over.

import { assert } from '../base/assert.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import type { Cut, KeptCut, Stamp } from './memory.ts';
import type { Origin } from './origin.ts';

/** A cut in the queue of a shipper. */
export interface TakenCut extends KeptCut {
  /**
   * The number (`attemptCount`) of the last attempt that took this cut or found it still current; 0
   * if another shipper took the cut.
   */
  seenNumber: number;
  /** When that attempt began, on the monotonic clock. */
  seenMs: number | undefined;
  /**
   * The wall-clock time at which the previous cut was last found current, if known. The writes that
   * this cut adds were committed after that time.
   */
  sinceMs: number | undefined;
}

/** The queue of one shipper, and its attempts to add to it. */
export interface Cuts {
  /**
   * Oldest first. Invariant: all are in `origin.localState`, except perhaps the first, which is
   * being written.
   */
  unwritten: TakenCut[];
  attemptCount: number;
  /** The newest cut taken. No other is taken until something is committed, or this is cleared. */
  newestCut: TakenCut | undefined;
  /** When the last successful attempt began, as a wall-clock time. */
  lastAttemptMs: number | undefined;
}

/** An empty queue. */
export function newCuts(): Cuts {
  return { unwritten: [], attemptCount: 0, newestCut: undefined, lastAttemptMs: undefined };
}

/** @returns the new cut; undefined if nothing has changed */
export async function takeNextCut(
  origin: Origin,
  cuts: Cuts,
  signal: AbortSignal,
): Promise<TakenCut | undefined> {
  const { newestCut, lastAttemptMs: sinceMs } = cuts;
  const attempt = { seenNumber: ++cuts.attemptCount, seenMs: origin.clock.monotonicMs() };
  const attemptWallMs = timestampWallMs(origin.systemPosition().timestamp);
  const cut = await origin.takeCut(newestCut, signal);
  signal.throwIfAborted();
  cuts.lastAttemptMs = attemptWallMs;
  if (newestCut !== undefined && cut === newestCut) {
    Object.assign(newestCut, attempt);
    return undefined;
  }
  const { length: formerCutCount } = origin.localState.cuts();
  cuts.newestCut = { ...origin.localState.addCut(cut), ...attempt, sinceMs };
  cuts.unwritten.push(cuts.newestCut);
  // If the list in `origin.localState` has not grown with this cut, it has evicted others.
  if (origin.localState.cuts().length <= formerCutCount) dropForgotten(origin, cuts);
  return cuts.newestCut;
}

/**
 * Drops the queued cuts that `origin.localState` has evicted to stay within its size limit. The
 * first cut (being written) and the last one always stay.
 */
function dropForgotten({ localState }: Origin, cuts: Cuts): void {
  const retainedStamps = new Set<Stamp>(localState.cuts().map(({ stamp }) => stamp));
  cuts.unwritten = cuts.unwritten.filter((cut, at, all) => {
    const next = all[at + 1];
    if (at === 0 || next === undefined || retainedStamps.has(cut.stamp)) return true;
    next.sinceMs = cut.sinceMs;
    return false;
  });
}

/** Fills the queue with all cuts that the cluster remembers, whichever shipper took them. */
export function recallCuts({ localState }: Origin, cuts: Cuts): void {
  const queuedByStamp = new Map(cuts.unwritten.map((cut) => [cut.stamp, cut]));
  const inherited = { seenNumber: 0, seenMs: undefined, sinceMs: undefined };
  cuts.unwritten = localState
    .cuts()
    .map((cut) => queuedByStamp.get(cut.stamp) ?? { ...cut, ...inherited });
  if (cuts.newestCut !== cuts.unwritten.at(-1)) forceNextCut(cuts);
}

/** Takes the first cut out of the queue. */
export function dequeue(cuts: Cuts, cut: Cut): void {
  const first = cuts.unwritten.shift();
  assert(first === cut, 'only the writer takes the first cut');
}

/** Makes the next attempt give a new cut, even if nothing was committed since the last cut. */
export function forceNextCut(cuts: Cuts): void {
  cuts.newestCut = undefined;
}
