// The public methods of schedules, and their options. `caller.ts` does the work.

import * as v from 'valibot';
import { ask, type Context, type RecipeWriteOptions } from '../calls/context.ts';
import { stopGracefully } from '../calls/graceful-stop.ts';
import type { PatienceOptions } from '../calls/state-waits.ts';
import { sendIfSwitched } from '../calls/version-check.ts';
import { type LeaseOptions, leaseRequest } from '../leases/request.ts';
import type { ReadOptions } from '../library.ts';
import { errorText } from '../library.ts';
import { aName, aNumber, anOption, optionsCheck } from '../operation.ts';
import type { Definition, EndedRun, ScheduleRun, ScheduleView } from '../schedule-state.ts';
import { type Caller, isOwn, type ScheduledTask, serveSchedule } from './caller.ts';
import { dueTimesOf, type SchedulePolicy } from './plan.ts';
import { aScheduleName, look, remove } from './table.ts';

/** How a schedule's times are read, and what happens when a run is late or fails. */
export interface ScheduleOptions extends LeaseOptions, Partial<SchedulePolicy> {
  /** An IANA name such as `Europe/Berlin`. Default: `UTC`, whatever the machine's zone is. */
  readonly timeZone?: string;
  /** Gets what the task throws, and why the schedule cannot run. Default: a warning. */
  readonly onError?: (error: unknown) => void;
}

/** A schedule as the cluster stores it, with its next, present and last runs. */
export interface ScheduleStatus extends Definition {
  /**
   * The next due time, which is in the past while a run is late. Undefined for a moment after the
   * expression was set.
   */
  readonly nextMs: number | undefined;
  readonly running: readonly ScheduleRun[];
  /** The run that ended last. */
  readonly last: EndedRun | undefined;
}

/** This process's part in a schedule: until it is stopped, it may be the one that runs the task. */
export interface Schedule extends AsyncDisposable {
  /**
   * Waits until this process has written the schedule. Undefined if it was removed since.
   * @throws what has kept the schedule from being written, such as MACHINE_VERSION or STATE_FULL
   */
  status(options?: ReadOptions): Promise<ScheduleStatus | undefined>;
  /**
   * Begins no further run in this process, and resolves when its runs have ended. After `timeoutMs`
   * (default 30_000), or when `signal` is aborted, it aborts their signals instead and lets their
   * leases expire. Idempotent.
   */
  stop(options?: PatienceOptions): Promise<void>;
}

export interface ScheduleMethods {
  /**
   * Runs `task` at the due times of `cron`, each time in one of the processes that make this call.
   *
   * @example
   * recipes.schedule('report', '0 6 * * MON-FRI', async ({ dueMs, signal }) => {
   *   await fetch(`https://reports.example/${dueMs}`, { method: 'PUT', signal });
   * });
   * @throws INVALID_ARGUMENT, NODE_CLOSED
   */
  schedule(name: string, cron: string, task: ScheduledTask, options?: ScheduleOptions): Schedule;
  /** Undefined if there is no such schedule. */
  scheduleStatus(name: string, options?: ReadOptions): Promise<ScheduleStatus | undefined>;
  /**
   * Ends the schedule in all processes, until one of them calls `schedule` again. Its runs lose
   * their leases. Resolves with whether the schedule existed.
   */
  removeSchedule(name: string, options?: RecipeWriteOptions): Promise<boolean>;
}

const checkArguments = optionsCheck({ name: aScheduleName, cron: aName, task: v.function() });
const checkOptions = optionsCheck({
  timeZone: v.optional(aName),
  missed: v.optional(v.picklist(['latest', 'all', 'skip'])),
  missedAfterMs: v.optional(aNumber(1_000)),
  overlap: v.optional(v.picklist(['wait', 'skip', 'allow'])),
  interrupted: v.optional(v.picklist(['repeat', 'skip'])),
  leaseMs: anOption,
  onError: v.optional(v.function()),
});

export function scheduleMethods(context: Context): ScheduleMethods {
  return {
    schedule(name, cron, task, options = {}) {
      checkArguments({ name, cron, task });
      checkOptions(options);
      return startSchedule(context, { ...options, name, cron, task });
    },
    scheduleStatus: (name, options) => statusOf(context, name, options),
    removeSchedule: (name, options) => sendIfSwitched(context, remove, { name }, options),
  };
}

function startSchedule(
  context: Context,
  given: ScheduleOptions & { name: string; cron: string; task: ScheduledTask },
): Schedule {
  const warn = (error: unknown): void =>
    context.warn(`the schedule "${name}" failed: ${errorText(error)}`);
  const { name, cron, task, timeZone = 'UTC', leaseMs, onError = warn } = given;
  const { missed = 'latest', missedAfterMs = 60_000 } = given;
  const { overlap = 'wait', interrupted = 'repeat' } = given;
  context.closeSignal.throwIfAborted();
  const stopController = new AbortController();
  const abortController = new AbortController();
  const caller: Caller = {
    context,
    definition: { name, cron, timeZone },
    request: leaseRequest(context, name, leaseMs === undefined ? {} : { leaseMs }),
    times: dueTimesOf(cron, timeZone),
    policy: { missed, missedAfterMs, overlap, interrupted },
    task,
    report: (error) => void (async () => onError(error))().catch(warn),
    stopSignal: stopController.signal,
    abortSignal: abortController.signal,
    runs: new Set(),
    pendingWrite: undefined,
    answeredRevision: undefined,
    doubtedMs: Number.NEGATIVE_INFINITY,
  };
  const serving = serveSchedule(caller).finally(() => context.stopCallbacks.delete(stop));
  context.stopCallbacks.add(stop);

  function stop(stopOptions?: PatienceOptions): Promise<void> {
    return stopGracefully(
      context,
      { stopController, abortController, ended: serving },
      stopOptions,
    );
  }

  async function status(options?: ReadOptions): Promise<ScheduleStatus | undefined> {
    await caller.pendingWrite;
    return statusOf(context, name, options, caller);
  }

  return { status, stop, [Symbol.asyncDispose]: () => stop() };
}

async function statusOf(
  context: Context,
  name: string,
  options: ReadOptions | undefined,
  caller?: Caller,
): Promise<ScheduleStatus | undefined> {
  const view = await ask(context, look, { name }, options);
  if (view === undefined) return undefined;
  const times = caller !== undefined && isOwn(caller, view) ? caller.times : undefined;
  return scheduleStatusOf({ ...view, nextMs: view.nextMs ?? times?.nextAfter(view.throughMs) });
}

export function scheduleStatusOf(view: ScheduleView): ScheduleStatus {
  const { name, cron, timeZone, nextMs, running } = view;
  const interruptedRun = view.interrupted.at(-1);
  return {
    name,
    cron,
    timeZone,
    nextMs,
    running,
    last: interruptedRun === undefined ? view.last : { ...interruptedRun, outcome: 'interrupted' },
  };
}
