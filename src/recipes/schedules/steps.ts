// Validates and applies the steps that advance a stored schedule. The processes that run its task
// compute them. Whatever they compute, a step cannot begin a due time early, begin it twice, or
// repeat a run that still has its lease. A step advances `throughMs`, up to which every due time
// has been begun or skipped, and sets `nextMs`, the next due time. With `dueMs` it begins a run;
// `replaces` is the token of an interrupted run that it repeats or gives up.

import { addLease, type LeaseRequest } from '../leases/table.ts';
import { KommanderError } from '../library.ts';
import {
  runsMax,
  type ScheduleRun,
  type ScheduleView,
  type Step,
  type StoredSchedule,
} from '../schedule-state.ts';
import type { State } from '../state.ts';

/**
 * The state of a schedule under a new cron expression. Due times up to `throughMs` count as dealt
 * with, so that is where the new expression takes over. It is normally now. It is earlier if the
 * old expression has left time unserved: just before its next due time, if that has passed, or when
 * a process with the new expression challenged it (`doubtedMs`), whichever came first. It never
 * moves back, and stays as it is if the old expression has no next due time yet.
 */
export function successorOf(
  old: StoredSchedule | undefined,
  nowMs: number,
): Omit<StoredSchedule, 'cron' | 'timeZone'> {
  const unplanned = { revision: 0, nowMs, nextMs: undefined, doubtedMs: undefined };
  if (old === undefined) return { ...unplanned, throughMs: nowMs, runs: [], last: undefined };
  const servedMs = Math.min(old.doubtedMs ?? nowMs, (old.nextMs ?? 0) - 1);
  return { ...old, ...unplanned, throughMs: Math.max(old.throughMs, servedMs) };
}

/** @throws INVALID_ARGUMENT, STATE_FULL nothing was changed */
export function takeStep(
  state: State,
  schedule: StoredSchedule,
  { step, lease, startedMs }: { step: Step; lease: LeaseRequest; startedMs: number },
): ScheduleRun | undefined {
  const { throughMs, nextMs, dueMs, replaces } = step;
  const replaced = schedule.runs.find(({ token }) => token === replaces);
  const otherRuns = schedule.runs.filter((each) => each !== replaced);
  const isNewDueTime =
    dueMs === throughMs && throughMs > schedule.throughMs && otherRuns.length < runsMax;
  // `throughMs` neither goes back nor advances into the future, and a replaced run has lost its
  // lease. A run that begins is for a new due time, or for that of the run that it replaces.
  const isValid =
    schedule.throughMs <= throughMs &&
    throughMs <= Math.max(schedule.nowMs, schedule.throughMs) &&
    throughMs < nextMs &&
    (replaced === undefined || !state.leases.has(replaced.token)) &&
    (dueMs === undefined || (replaced === undefined ? isNewDueTime : dueMs === replaced.dueMs));
  if (!isValid)
    throw new KommanderError('this step would run a due time early or twice; nothing was changed', {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'step' },
    });
  const attempt = (replaced?.attempt ?? 0) + 1;
  const run =
    dueMs === undefined
      ? undefined
      : { dueMs, attempt, token: addLease(state, lease), nodeId: lease.nodeId, startedMs };
  if (replaced !== undefined) schedule.last = { ...replaced, outcome: 'interrupted' };
  schedule.runs = run === undefined ? otherRuns : [...otherRuns, run];
  schedule.throughMs = throughMs;
  schedule.nextMs = nextMs;
  schedule.doubtedMs = undefined;
  return run;
}

export function viewOf(
  state: State,
  name: string,
  { runs, ...schedule }: StoredSchedule,
): ScheduleView {
  return {
    ...schedule,
    name,
    running: runs.filter(({ token }) => state.leases.has(token)),
    interrupted: runs.filter(({ token }) => !state.leases.has(token)),
  };
}
