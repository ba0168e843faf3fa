// Decides when a partition begins to shed load. A burst may use all of its callers' time. Only when
// that has proved to be too little does the partition hold few writes and refuse the rest at once,
// so that no backlog is left when the load falls.

import type { Admission, HeldWrite, Trend } from '../state/proposals.ts';

/** An overload is over after this time without a refusal. */
export const calmMs = 2_000;
/** Writes keep coming, or being answered, if the last one is no longer ago than this. */
export const pauseMs = 500;
/** One caller who cancels many writes is no sign of overload. */
const desertedTicksMax = 3;
/** Writes whose arrivals differ by this share of their timeout are compared for a trend. */
const trendShare = 1 / 32;
/** A forecast needs a wait that has risen so often, and a throughput of this share of a timeout. */
const forecast = { riseCountMin: 2, timeoutShareMin: 1 / 3 } as const;
/** Timeouts within this factor count as equal, and so do a forecast and a timeout. */
const timeoutTolerance = 1.2;

/**
 * Called at every tick while writes are held and answered. Begins to shed if the callers whose turn
 * is next keep leaving (a signal tells no deadline), or if new writes cannot have their turn in
 * time. Their costs are unknown, so that forecast counts only while later writes keep waiting
 * longer than earlier ones, as in CoDel. Behind a burst they wait less and less.
 */
export function shedIfHopeless(admission: Admission, now: number): void {
  const { held, heldCount, answeredCount, busySinceMs, window } = admission;
  const [oldest, newest] = [held[0], held.at(-1)] as [HeldWrite, HeldWrite];
  const timeoutMs = timeoutMsOf(newest);
  if (oldest.wait.isSettled) admission.desertedTicks += 1;
  else if (!oldest.wait.hasSignal) admission.desertedTicks = 0;
  admission.trend = nextTrend(admission.trend, oldest, timeoutMs, now);
  const busyMs = now - busySinceMs;
  const waitMs = (window.last?.latencyMs ?? 0) + (heldCount * busyMs) / answeredCount;
  const isTooSlow =
    admission.trend.riseCount >= forecast.riseCountMin &&
    busyMs > forecast.timeoutShareMin * timeoutMs &&
    waitMs > timeoutTolerance * timeoutMs;
  const isDeserted = admission.desertedTicks > desertedTicksMax;
  if ((isTooSlow || isDeserted) && now - newest.sinceMs <= pauseMs)
    shedLike(admission, newest, now);
}

function nextTrend(
  trend: Trend | undefined,
  { sinceMs }: HeldWrite,
  timeoutMs: number,
  now: number,
): Trend {
  if (trend !== undefined && sinceMs - trend.sinceMs <= trendShare * timeoutMs) return trend;
  const waitedMs = now - sinceMs;
  const hasRisen = trend !== undefined && waitedMs > trend.waitedMs;
  return { sinceMs, waitedMs, riseCount: hasRisen ? trend.riseCount + 1 : 0 };
}

/** Called when a write finds the queue full. Sheds if that is more than the end of one burst. */
export function shedIfStillFull(admission: Admission, now: number): void {
  const newest = admission.held.at(-1);
  if (newest !== undefined && now - admission.busySinceMs > calmMs)
    shedLike(admission, newest, now);
}

/** Sheds the writes with a timeout like this one's. Callers with more patience may still wait. */
export function shedLike(admission: Admission, held: HeldWrite, now: number): void {
  if (isShed(admission, held)) return;
  admission.shedTimeoutMs = timeoutTolerance * timeoutMsOf(held);
  admission.refusedAtMs = now;
}

export function isShed({ shedTimeoutMs }: Admission, held: HeldWrite): boolean {
  return timeoutMsOf(held) <= shedTimeoutMs;
}

/** The time that the write had when it was held. */
export function timeoutMsOf({ wait, sinceMs }: HeldWrite): number {
  return dueMsOf(wait) - sinceMs;
}

/** By when its caller needs an answer. */
export function dueMsOf({ deadlineMs, answerByMs = Infinity }: HeldWrite['wait']): number {
  return Math.min(deadlineMs, answerByMs);
}
