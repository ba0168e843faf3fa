// The deterministic clock of a replicated state with timers. It follows the timestamps of the log
// entries, but never goes back. If a wall clock was far ahead and is then corrected, the timestamps
// jump back, and waiting for them to catch up would stop all timers. So the time then continues
// from where it was, at 15/16 of the speed of the timestamps, until they catch up.

/** The part of a replicated state that tells its time. */
export interface LogTime {
  /** The latest time of any entry, in milliseconds since 1970. */
  timeMs: number;
  /**
   * Normally 0. After timestamps have jumped back, the offset in
   * `time = timestamp × slowRate + leadMs`.
   */
  leadMs: number;
}

/** The time stands still while the timestamps are behind it by up to this much. */
export const standstillMsMax = 60_000;
const slowRate = 15 / 16;

/** Moves the time for an entry with the timestamp `stampMs`. Logs are replayed by this rule. */
export function advanceTime(time: LogTime, stampMs: number): number {
  const slowMs = Math.floor(stampMs * slowRate);
  const lowestMs = time.timeMs - standstillMsMax;
  if (stampMs >= lowestMs) time.leadMs = 0;
  else if (slowMs + time.leadMs < lowestMs) time.leadMs = time.timeMs - slowMs;
  time.timeMs = Math.max(time.timeMs, stampMs, slowMs + time.leadMs);
  return time.timeMs;
}

/** The timestamp of the first entry whose time may be `timeMs`; 0 if any entry will do. */
export function stampMsFor(time: LogTime, timeMs: number): number {
  if (timeMs <= time.timeMs) return 0;
  return Math.min(timeMs, Math.ceil((timeMs - time.leadMs) / slowRate));
}

/** A timestamp below this value counts as a jump back, that is, as the correction of a clock. */
export function correctedBeforeMs({ timeMs, leadMs }: LogTime): number {
  const lowestMs = timeMs - standstillMsMax;
  return Math.min(lowestMs, Math.ceil((lowestMs - leadMs) / slowRate));
}

/** The time of a state that is merged from two. */
export function mergedTime(one: LogTime, other: LogTime): LogTime {
  return { timeMs: Math.max(one.timeMs, other.timeMs), leadMs: Math.max(one.leadMs, other.leadMs) };
}

/**
 * How far a merge with `other` moves `time` ahead, or a little more. It is 0 unless a clock that
 * was wrong has given `other` a lead.
 */
export function mergeJumpMs(time: LogTime, other: LogTime): number {
  if (other.leadMs <= time.leadMs) return 0;
  const stampMs = Math.max(lastStampMs(time), lastStampMs(other));
  return advanceTime(mergedTime(time, other), stampMs) - advanceTime({ ...time }, stampMs);
}

/** The timestamp of the last entry, or an earlier one. */
export function lastStampMs({ timeMs, leadMs }: LogTime): number {
  return Math.min(timeMs, Math.floor((timeMs - leadMs) / slowRate));
}
