// The marks of a named log: positions at which it knows the size and the age of all earlier
// entries. The log is cut only at a mark, so it keeps its limits without reading an entry. Marks
// are thinned as the log grows, such that the gap between two of them stays small beside their
// distance from the end. So a few hundred serve a log of any size, and any limit that it may be
// given later. Pure.

import { assert } from '../../../base/assert.ts';
import { countBefore } from '../../../base/binary-search.ts';
import type { RetentionLimits } from '../../../cluster/named-logs.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { timestampsPerMs, timestampWallMs } from '../../../time/timestamp.ts';
import { type LogMark, logMarksMax } from '../../shared/index.ts';
import type { LogMarks } from '../state/named-logs.ts';

/** The largest gap, as a share of its distance from the end: what a log may keep beyond a limit. */
export const gapShareMax: number = 1 / 8;
/** New marks are at most so far apart, unless one entry is larger. */
const stepBytesMax = 65_536;
const stepMsMax = 1_000;
/** The marks that are added between two thinnings. */
const unthinnedCountMax = 64;

/** After how many bytes, or what difference of timestamps, a new mark is due. */
export interface MarkSteps {
  readonly bytes: number;
  readonly timestamps: number;
}

export function markStepsOf({ bytes = Infinity, ms = Infinity }: RetentionLimits): MarkSteps {
  return {
    bytes: Math.min(stepBytesMax, gapShareMax * bytes),
    timestamps: Math.min(stepMsMax, gapShareMax * ms) * timestampsPerMs,
  };
}

/** Adds an entry of the application, which has `bytes` of data. */
export function addEntry(
  marks: LogMarks,
  steps: MarkSteps,
  index: LogIndex,
  bytes: number,
  timestamp: Timestamp,
): void {
  const last = marks.list[marks.list.length - 1] as LogMark;
  const isFar =
    marks.bytes + bytes - last.bytes > steps.bytes || timestamp - last.timestamp > steps.timestamps;
  if (isFar) markEnd(marks);
  marks.index = index;
  marks.bytes += bytes;
  if (timestamp > marks.timestamp) marks.timestamp = timestamp;
}

/** Gives the last entry a mark, unless it has one. */
function markEnd(marks: LogMarks): void {
  const { list, index, bytes, timestamp } = marks;
  if (index === (list[list.length - 1] as LogMark).index) return;
  if (list.push({ index, bytes, timestamp }) > marks.thinnedAtCount) thin(marks);
}

/** The marks with that of the last entry, as a base stores them. */
export function closedMarks(marks: LogMarks): readonly LogMark[] {
  markEnd(marks);
  return [...marks.list];
}

function thin(marks: LogMarks): void {
  const { list } = marks;
  const kept = [list[0] as LogMark];
  for (let at = 1; at < list.length; at++) {
    const [before, after] = [kept.at(-1) as LogMark, list[at + 1]];
    const isNeedless =
      after !== undefined &&
      after.bytes - before.bytes <= gapShareMax * (marks.bytes - after.bytes) &&
      after.timestamp - before.timestamp <= gapShareMax * (marks.timestamp - after.timestamp);
    if (!isNeedless) kept.push(list[at] as LogMark);
  }
  marks.list = kept;
  marks.thinnedAtCount = kept.length + unthinnedCountMax;
  // With every second mark, a distance grows by an eighth, which 2^53 allows 312 times for each.
  assert(marks.thinnedAtCount < logMarksMax, 'thinning bounds the marks');
}

/**
 * The last position up to which every entry has passed a limit; the start of the log if there is
 * none. An entry has passed `bytes` when the entries after it have that size.
 *
 * @param timeMs undefined if the time is not to be trusted
 */
export function passedIndex(
  marks: LogMarks,
  { bytes = Infinity, ms = Infinity }: RetentionLimits,
  timeMs: number | undefined,
): LogIndex {
  const hasPassed = (mark: LogMark): boolean =>
    marks.bytes - mark.bytes >= bytes ||
    (timeMs !== undefined && timeMs - timestampWallMs(mark.timestamp) > ms);
  if (hasPassed(marks)) markEnd(marks);
  return markBefore(marks, hasPassed).index;
}

/** The last mark at or below `index`, or else the first. */
export function markAt(marks: LogMarks, index: LogIndex): LogMark {
  return markBefore(marks, (mark) => mark.index <= index);
}

function markBefore({ list }: LogMarks, isEarly: (mark: LogMark) => boolean): LogMark {
  return list[Math.max(0, countBefore(list, isEarly) - 1)] as LogMark;
}

/** Forgets the marks before a log that now begins after `index`. */
export function cutMarks(marks: LogMarks, index: LogIndex): void {
  marks.list.splice(0, marks.list.indexOf(markAt(marks, index)));
}
