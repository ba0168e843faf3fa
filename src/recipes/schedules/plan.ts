// Decides the next step of a caller (a process that has registered a schedule's task), from the due
// times of a cron expression, and the policies for missed, overlapping and interrupted runs. It
// reads no clock, and takes the time from the log. A step is the write that advances the schedule:
// every due time up to its `throughMs` is begun or skipped, and it begins a run only if it has
// `dueMs`.
//
// `croner` parses the expressions, because it knows time zones and has no dependencies.

import { Cron } from 'croner';
import { KommanderError } from '../library.ts';
import { runsMax, type ScheduleView, type Step } from '../schedule-state.ts';

export interface SchedulePolicy {
  /**
   * What happens when due times could not begin within `missedAfterMs`: only the `latest` one runs
   * (default), `all` run in their order, or they are skipped.
   */
  readonly missed: 'latest' | 'all' | 'skip';
  /** How late a run may begin without counting as missed: 1_000 or more (default 60_000). */
  readonly missedAfterMs: number;
  /**
   * What happens when a time is due during a run: it waits for that run (default), is skipped, or
   * is allowed to run beside up to 99 others.
   */
  readonly overlap: 'wait' | 'skip' | 'allow';
  /**
   * What happens when a run loses its lease, for example because its process has died: it is
   * repeated up to twice (default), or skipped.
   */
  readonly interrupted: 'repeat' | 'skip';
}

/** The due times of an expression, in milliseconds since 1970. */
export interface DueTimes {
  nextAfter(ms: number): number;
  /** The last due time up to `ms`. */
  latest(ms: number): number | undefined;
}

/** A task that kills its process must not crash every node in turn. */
const attemptsMax = 3;
/** How far two versions of the time zone data usually differ. */
const zoneErrorMs = 3_600_000;

/** @throws INVALID_ARGUMENT */
export function dueTimesOf(cron: string, timeZone: string): DueTimes {
  checked('timeZone', () => new Intl.DateTimeFormat('en', { timeZone }));
  const parsed = checked('cron', () => {
    const { length } = cron.trim().split(/\s+/);
    const hasValidFieldCount = length === 5 || length === 6 || cron.trim().startsWith('@');
    // The parser would take a date for a single run, and its own error offers seven fields.
    if (cron.includes(':') || !hasValidFieldCount)
      throw new Error('write five or six fields, such as "30 2 * * *"');
    const options = { mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard' } as const;
    return new Cron(cron, { ...options, timezone: timeZone });
  });
  const nextAfter = (ms: number): number =>
    checked('cron', () => {
      const next = parsed.nextRun(new Date(ms));
      if (next === null) throw new Error('it names a day that does not exist');
      return next.getTime();
    });
  nextAfter(0);
  return { nextAfter, latest: (ms) => parsed.previousRuns(1, new Date(ms + 1))[0]?.getTime() };
}

/** Undefined if there is nothing to do until the schedule changes. */
export function nextStep(
  view: ScheduleView,
  times: DueTimes,
  policy: SchedulePolicy,
): Step | undefined {
  const { nowMs, throughMs, nextMs, running } = view;
  if (nextMs === undefined) return { throughMs, nextMs: times.nextAfter(throughMs) };
  const isMissed = (dueMs: number): boolean => nowMs - dueMs > policy.missedAfterMs;
  const isSkipped = (dueMs: number): boolean => policy.missed === 'skip' && isMissed(dueMs);

  const [interruptedRun] = view.interrupted;
  if (interruptedRun !== undefined) {
    const isRepeated =
      policy.interrupted === 'repeat' &&
      interruptedRun.attempt < attemptsMax &&
      !isSkipped(interruptedRun.dueMs);
    return {
      throughMs,
      nextMs,
      replaces: interruptedRun.token,
      dueMs: isRepeated ? interruptedRun.dueMs : undefined,
    };
  }

  if (nextMs > nowMs) return undefined;
  const stepThrough = (ms: number): Step => ({
    throughMs: ms,
    nextMs: times.nextAfter(Math.max(ms, localDueTimeOf(nextMs, times))),
  });
  if (running.length >= (policy.overlap === 'allow' ? runsMax : 1)) {
    // A time that was due before the run began is only late, and waits for its turn.
    const isOverlap = running.every(({ startedMs }) => startedMs < nextMs);
    return policy.overlap === 'skip' && isOverlap ? stepThrough(nowMs) : undefined;
  }
  const isPassedOver = policy.missed !== 'all' && isMissed(nextMs);
  const dueMs = isPassedOver ? Math.max(nextMs, times.latest(nowMs) ?? 0) : nextMs;
  return isSkipped(dueMs) ? stepThrough(nowMs) : { ...stepThrough(dueMs), dueMs };
}

/**
 * A caller with other time zone data may have computed `dueMs`. If this caller finds no such due
 * time, but one shortly after it, both mean the same time of day, which must not run twice.
 */
function localDueTimeOf(dueMs: number, times: DueTimes): number {
  const localMs = times.nextAfter(dueMs - 1);
  return localMs - dueMs <= zoneErrorMs ? localMs : dueMs;
}

function checked<Result>(argument: string, compute: () => Result): Result {
  try {
    return compute();
  } catch (cause) {
    const message = `the argument ${argument} is not valid: ${(cause as Error).message}`;
    throw new KommanderError(message, { code: 'INVALID_ARGUMENT', details: { argument }, cause });
  }
}
