// Tracks which times a continuous backup can restore. A span is an unbroken series of restorable
// cuts (recovery points); between two spans lies a gap that cannot be restored. Pure functions.

import { assert, must } from '../base/assert.ts';
import { gapMsMin, type Span, spansMax } from './format.ts';

/** Where a cut is in the backup: the number of its record, and its time. */
export interface CutPosition {
  readonly sequence: number;
  readonly timeMs: number;
}

/** If the clock goes back by less than this, cut times keep rising, slightly ahead of the clock. */
const backMsMax = 60_000;

/** The time to give a cut taken at `wallMs`. It is after `lastMs`, unless the clock leapt back. */
export function nextCutTimeMs(lastMs: number, wallMs: number): number {
  return wallMs < lastMs - backMsMax ? wallMs : Math.max(wallMs, lastMs + 1);
}

/** How a cut follows the one before. */
interface Joining {
  /** The time of the first write that the previous cut lacks, if there is one. */
  readonly changedMs: number | undefined;
  /** Whether the last span ends with the previous cut. */
  readonly isJoined: boolean;
  /** The configured time between two recovery points: the option `backup.interval`. */
  readonly intervalMs: number;
}

/**
 * Adds a cut to the last span, or begins a span if a write has waited too long for the cut. A
 * span's last cut has the time `throughMs`. That cut also restores the idle time after it, so a
 * span that ends is extended (`untilMs`) up to the first write that it lacks.
 */
export function spansWithCut(
  spans: readonly Span[],
  { sequence, timeMs }: CutPosition,
  { changedMs = timeMs, isJoined, intervalMs }: Joining,
): readonly Span[] {
  const end = { throughSequence: sequence, throughMs: timeMs, untilMs: timeMs };
  const next = { fromSequence: sequence, fromMs: timeMs, ...end };
  const last = spans.at(-1);
  if (last === undefined || !isJoined || timeMs < last.throughMs)
    return withinBounds([...spans, next]);
  const untilMs = Math.max(last.throughMs, changedMs);
  // With the default interval of one second, a write may wait `gapMsMin` for its cut. A longer
  // interval adds its excess to that.
  const waitMsMax = gapMsMin + intervalMs - 1_000;
  if (timeMs - untilMs <= waitMsMax) return spans.with(-1, { ...last, ...end });
  return withinBounds([...spans.with(-1, { ...last, untilMs }), next]);
}

/**
 * Every record repeats all spans, so it lists only this many of the gaps in which cuts were merely
 * far apart, as the thinned cuts of a long outage are.
 */
export const listedGapsMax = 256;

/**
 * Closes the shortest gaps if there are too many. Dropping the oldest spans instead would let
 * retention delete their objects. A time in a closed gap is restored from the cut before the gap.
 */
function withinBounds(allSpans: readonly Span[]): readonly Span[] {
  let spans = allSpans;
  const gaps = gapsOf(spans);
  // A record between two spans may have cuts whose bases were never uploaded, so such a gap is
  // closed only if the format leaves no choice.
  const harmlessGaps = gaps.filter(({ hasRecords }) => !hasRecords);
  const closedGaps = harmlessGaps.slice(listedGapsMax);
  if (closedGaps.length === 0 && spans.length > spansMax) {
    const shortestGap = harmlessGaps.at(-1) ?? gaps.at(-1);
    // The clock was set back before every span. The first one stays, so no object is deleted.
    if (shortestGap === undefined) return spans.toSpliced(1, 1);
    closedGaps.push(shortestGap);
  }
  for (const { at } of closedGaps.sort((a, b) => b.at - a.at)) {
    const { fromSequence, fromMs } = must(spans[at], 'a span precedes a gap');
    const next = must(spans[at + 1], 'a span follows a gap');
    spans = spans.toSpliced(at, 2, { ...next, fromSequence, fromMs });
  }
  assert(spans.length <= spansMax, 'every release can read the spans');
  return spans;
}

/** The time between the span at a position and the next. */
interface SpanGap {
  readonly at: number;
  readonly lengthMs: number;
  readonly hasRecords: boolean;
}

/** The longest first. Where the clock was set back, there is no gap that could be closed. */
function gapsOf(spans: readonly Span[]): SpanGap[] {
  const gaps = spans.flatMap(({ untilMs, throughSequence }, at) => {
    const next = spans[at + 1];
    if (next === undefined || next.fromMs <= untilMs) return [];
    const hasRecords = next.fromSequence > throughSequence + 1;
    return { at, lengthMs: next.fromMs - untilMs, hasRecords };
  });
  return gaps.sort((a, b) => b.lengthMs - a.lengthMs);
}

/** The spans without the cuts before `floor`. */
export function spansFromCut(spans: readonly Span[], floor: CutPosition): readonly Span[] {
  return spans
    .filter(({ throughSequence }) => throughSequence >= floor.sequence)
    .map((span) =>
      span.fromSequence < floor.sequence
        ? { ...span, fromSequence: floor.sequence, fromMs: floor.timeMs }
        : span,
    );
}

/**
 * The span that can restore a time; undefined within a gap, and before the first span. If the clock
 * was set back, a time may have occurred twice, and the later span counts.
 */
export function spanAt(spans: readonly Span[], timeMs: number): Span | undefined {
  const last = spans.at(-1);
  const begun = spans.filter(({ fromMs }) => fromMs <= timeMs);
  return (
    begun.findLast(({ untilMs }) => timeMs <= untilMs + gapMsMin) ??
    begun.find((span) => span === last)
  );
}

/** Milliseconds since 1970, both inclusive. */
export interface Period {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** Joins spans that are only a short time apart. A restore in between uses the earlier span. */
export function periodsOf(spans: readonly Period[]): Period[] {
  const periods: Period[] = [];
  for (const { fromMs, untilMs } of spans) {
    const last = periods.at(-1);
    const isNear = last && fromMs >= last.untilMs && fromMs - last.untilMs <= gapMsMin;
    if (isNear) periods[periods.length - 1] = { fromMs: last.fromMs, untilMs };
    else periods.push({ fromMs, untilMs });
  }
  return periods;
}
