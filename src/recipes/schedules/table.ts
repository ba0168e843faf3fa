// The commands and queries of cron schedules. Replicas never read a cron expression, because their
// parsers and time zone data may differ. The callers (the processes that have registered the task)
// compute the due times, and write a step (`plan.ts`), which advances the schedule and may begin a
// run. Every change gives the schedule a new revision, and the first step for a revision wins. The
// replicas only say when a time has come: a timer (`tick`) updates the schedule's `nowMs`.

import * as v from 'valibot';
import { anError } from '../error-text.ts';
import { aLeaseRequest, type LeaseRequest } from '../leases/table.ts';
import { timestampWallMs } from '../library.ts';
import {
  aName,
  aNumber,
  type Log,
  laterOperation,
  type Operation,
  type Operations,
  operation,
  runAt,
} from '../operation.ts';
import type {
  Definition,
  ScheduleRun,
  ScheduleView,
  Step,
  StoredSchedule,
} from '../schedule-state.ts';
import { limits, stateFull } from '../state.ts';
import { successorOf, takeStep, viewOf } from './steps.ts';

/**
 * How long the callers of an expression have to confirm it after a caller with another expression
 * has challenged it (`doubtedMs`).
 */
export const answerMsMax = 10_000;
/** A step that was decided with an older time may have overlooked missed runs. */
const stepAgeMsMax = 5_000;
/** As in Vixie cron, due times are repeated only after the time went back by more than this. */
const setBackMsMax = 3 * 3_600_000;

/** The name is part of the id of a timer, which cannot have half a surrogate pair. */
export const aScheduleName: v.GenericSchema<string> = v.pipe(
  aName,
  v.check((name) => name.isWellFormed(), 'it has half a surrogate pair'),
);

/**
 * Stores, confirms or challenges a cron expression. A caller that is starting (`isStart`) replaces
 * a different expression at once. A running caller only challenges it, and replaces it if no caller
 * confirms it with this command within `answerMsMax`.
 */
export const define: Operation<Definition & { isStart: boolean }, void> = laterOperation(
  'schedule.define',
  { name: aScheduleName, cron: aName, timeZone: aName, isStart: v.boolean() },
  (state, { name, cron, timeZone, isStart }, log) => {
    const nowMs = timestampWallMs(log.entry.timestamp);
    const old = state.schedules?.get(name);
    if (old === undefined && !isStart) return;
    if (old === undefined && (state.schedules?.size ?? 0) >= limits.schedulesMax)
      throw stateFull('schedulesMax');
    let schedule = old;
    if (schedule?.cron === cron && schedule.timeZone === timeZone) schedule.doubtedMs = undefined;
    else if (schedule && !isStart && nowMs - (schedule.doubtedMs ?? nowMs) < answerMsMax)
      schedule.doubtedMs ??= nowMs;
    else schedule = { ...successorOf(old, nowMs), cron, timeZone };
    state.schedules ??= new Map();
    state.schedules.set(name, schedule);
    noteChange(name, schedule, log);
  },
);

/** The result is the run that the caller has won, if any. */
export const advance: Operation<
  LeaseRequest & Step & { revision: number },
  ScheduleRun | undefined
> = laterOperation(
  'schedule.advance',
  {
    ...aLeaseRequest,
    revision: aNumber(),
    throughMs: aNumber(),
    nextMs: aNumber(0, 8.64e15 / 2),
    replaces: v.optional(aNumber()),
    dueMs: v.optional(aNumber()),
  },
  (state, { name, nodeId, leaseMs, revision, ...step }, log) => {
    const schedule = state.schedules?.get(name);
    if (schedule?.revision !== revision) return undefined;
    const startedMs = timestampWallMs(log.entry.timestamp);
    const isFresh = Math.abs(startedMs - schedule.nowMs) <= stepAgeMsMax;
    const run = isFresh
      ? takeStep(state, schedule, { step, startedMs, lease: { name, nodeId, leaseMs } })
      : undefined;
    noteChange(name, schedule, log);
    return run;
  },
);

/** An outcome that comes after the end of its lease still counts, until the run is replaced. */
export const finish: Operation<{ name: string; token: number; error?: string | undefined }, void> =
  laterOperation(
    'schedule.finish',
    {
      name: aName,
      token: aNumber(),
      error: v.optional(anError),
    },
    (state, { name, token, error }, log) => {
      const schedule = state.schedules?.get(name);
      const run = schedule?.runs.find((each) => each.token === token);
      if (schedule === undefined || run === undefined) return;
      noteChange(name, schedule, log);
      state.leases.delete(token);
      schedule.runs = schedule.runs.filter((each) => each !== run);
      const ended = { ...run, endedMs: schedule.nowMs };
      schedule.last =
        error === undefined
          ? { ...ended, outcome: 'succeeded' }
          : { ...ended, outcome: 'failed', error };
    },
  );

export const remove: Operation<{ name: string }, boolean> = laterOperation(
  'schedule.remove',
  { name: aScheduleName },
  (state, { name }, log) => {
    for (const { token } of state.schedules?.get(name)?.runs ?? []) state.leases.delete(token);
    log.cancelTimer(timerIdOf(name));
    return state.schedules?.delete(name) ?? false;
  },
);

const tick: Operation<{ name: string }, void> = laterOperation(
  'schedule.tick',
  { name: aName },
  (state, { name }, log) => {
    const schedule = state.schedules?.get(name);
    if (schedule !== undefined) noteChange(name, schedule, log);
  },
);

export const look: Operation<{ name: string }, ScheduleView | undefined> = operation(
  'schedule.look',
  { name: aName },
  (state, { name }) => {
    const schedule = state.schedules?.get(name);
    return schedule && viewOf(state, name, schedule);
  },
);

export const names: Operation<object, string[]> = operation('schedule.names', {}, (state) => [
  ...(state.schedules?.keys() ?? []),
]);

const commands = [define, advance, finish, remove, tick];

/** Schedules work while memory is full: they are few, and their tasks may free memory. */
export const scheduleOperations: Operations = {
  commands,
  freeing: commands,
  queries: [look, names],
  internal: [tick, names],
};

/**
 * Advances the schedule's revision and time, and sets the timer for its next due time.
 *
 * Timers follow `log.timeMs`, which never goes back. After a wrong clock has been corrected, that
 * time stays ahead for long, and runs at 15/16 of normal speed. So schedules use the entries'
 * timestamps instead. While `log.timeMs` is ahead, a timer would fire late, so it is set for 7/8 of
 * the wait, and set again when it fires.
 */
function noteChange(name: string, schedule: StoredSchedule, log: Log): void {
  const nowMs = timestampWallMs(log.entry.timestamp);
  schedule.revision = log.entry.index;
  schedule.nowMs = nowMs;
  if (schedule.throughMs > nowMs + setBackMsMax) {
    schedule.throughMs = nowMs;
    schedule.nextMs = undefined;
  }
  const id = timerIdOf(name);
  const restMs = (schedule.nextMs ?? nowMs) - nowMs;
  const afterMs = log.timeMs > nowMs ? Math.ceil((restMs * 7) / 8) : restMs;
  if (afterMs > 0) runAt(log, { id, atMs: log.timeMs + afterMs }, tick, { name });
  else log.cancelTimer(id);
}

function timerIdOf(name: string): string {
  return `schedule ${name}`;
}
