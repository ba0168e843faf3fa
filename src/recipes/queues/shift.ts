// What a worker does under one lease. One exchange is under way at a time, and the jobs that end
// meanwhile go into the next, so a busy worker writes once for many jobs. A job costs no timer, and
// gets a signal of its own only if its handler asks for one.

import { type Context, onAbort, send } from '../calls/context.ts';
import { waitFor } from '../calls/waiting.ts';
import type { Holding, Lease } from '../leases/lease.ts';
import type { LeaseRequest } from '../leases/table.ts';
import { errorText } from '../library.ts';
import type { Retries } from '../state.ts';
import { type Exchange, exchange, exchangeLimits, type Grant } from './exchange.ts';
import type { JobHandler, RunningJob } from './types.ts';

/** The state of one worker. */
export interface Crew<Value> {
  readonly context: Context;
  readonly request: LeaseRequest & Retries;
  readonly handler: JobHandler<Value>;
  readonly concurrency: number;
  readonly report: (error: unknown, job?: RunningJob<Value>) => void;
  readonly stopping: AbortSignal;
  /** Handlers that have not ended, also those of leases that were lost. */
  runningCount: number;
  /** Whether the queue is thought to have a ready job. */
  isReady: boolean;
  /** Whether the last exchange had nothing to report, and got no job. */
  wasEmpty: boolean;
  /** Settles at the next change of these fields. Undefined while nobody waits for one. */
  change: PromiseWithResolvers<void> | undefined;
}

/** The lists have the jobs that are not reported yet. */
interface Shift extends Pick<Exchange, 'done' | 'failed'> {
  readonly unstarted: number[];
  readonly lease: Lease;
  runningCount: number;
}

export function changeOf<Value>(crew: Crew<Value>): Promise<void> {
  crew.change ??= Promise.withResolvers();
  return crew.change.promise;
}

export function noteChange<Value>(crew: Crew<Value>): void {
  crew.change?.resolve();
  crew.change = undefined;
}

export function noteGrant<Value>(
  crew: Crew<Value>,
  { ready, wasEmpty }: { readonly ready: number; readonly wasEmpty: boolean },
): void {
  crew.isReady = ready > 0;
  crew.wasEmpty = wasEmpty;
  noteChange(crew);
}

/** How many jobs the next exchange asks for. */
export function roomOf<Value>(crew: Crew<Value>, isWriting = false): number {
  if (crew.stopping.aborted || !(crew.isReady || isWriting)) return 0;
  return Math.min(exchangeLimits.countMax, crew.concurrency - crew.runningCount);
}

/** Resolves when the handlers of this lease have ended, and what can be reported of them is. */
export async function runShift<Value>(crew: Crew<Value>, holding: Holding<Grant>): Promise<void> {
  const { lease, grant, forget } = holding;
  const shift: Shift = { lease, done: [], failed: [], unstarted: [], runningCount: 0 };
  const endedCount = (): number => shift.done.length + shift.failed.length + shift.unstarted.length;
  let isOver = false;
  startJobs(crew, shift, grant);
  for (let turn = 1; shift.runningCount > 0 || (endedCount() > 0 && !isOver); ) {
    if (isOver || (endedCount() === 0 && (roomOf(crew) === 0 || lease.signal.aborted))) {
      await changeOf(crew);
      continue;
    }
    // More handlers may end in this turn of the event loop.
    if (shift.runningCount > 0) await new Promise<void>((go) => crew.context.clock.defer(go));
    const done = shift.done.splice(0, exchangeLimits.countMax);
    const failed = shift.failed.splice(0, exchangeLimits.failedCountMax);
    const count = lease.isHeld() ? Math.max(0, roomOf(crew, true) - endedCount()) : 0;
    const asked = { ...crew.request, token: lease.token, turn: turn++, done, failed, count };
    const unstarted = shift.unstarted.length > 0 && { unstarted: shift.unstarted.splice(0) };
    const answer = await answerTo(crew, lease, unstarted ? { ...asked, ...unstarted } : asked);
    if (answer !== undefined) startJobs(crew, shift, answer, done.length + failed.length > 0);
    else forget();
    isOver = answer === undefined;
  }
  forget();
}

/** Resolves with undefined if the lease has ended, or is given up. */
async function answerTo<Value>(
  { context, report }: Crew<Value>,
  { signal }: Lease,
  asked: Exchange,
): Promise<Grant | undefined> {
  const write = async () => ({ answer: await send(context, exchange, asked) });
  try {
    return (await write().catch(() => waitFor(context, { signal }, write))).answer;
  } catch (error) {
    report(signal.aborted ? signal.reason : error);
    return undefined;
  }
}

function startJobs<Value>(
  crew: Crew<Value>,
  shift: Shift,
  grant: Grant,
  hasReported = false,
): void {
  const jobs = JSON.parse(grant.jobs) as [number, number, Value][];
  noteGrant(crew, { ready: grant.ready, wasEmpty: jobs.length === 0 && !hasReported });
  for (const fields of jobs) {
    // The worker may have given up meanwhile, or an earlier handler may have blocked the process.
    if (!shift.lease.isHeld()) shift.unstarted.push(fields[0]);
    else void runJob(crew, shift, new Attempt(shift.lease, grant.jobToken, fields));
  }
}

async function runJob<Value>(crew: Crew<Value>, shift: Shift, job: Attempt<Value>): Promise<void> {
  const { handler } = crew;
  const { id } = job;
  crew.runningCount += 1;
  shift.runningCount += 1;
  try {
    await handler(job);
    shift.done.push(id);
  } catch (error) {
    shift.failed.push([id, errorText(error)]);
    crew.report(error, job);
  }
  Attempt.end(job);
  crew.runningCount -= 1;
  shift.runningCount -= 1;
  noteChange(crew);
}

/** A class, because making an object with a getter of its own costs more than the rest of a job. */
class Attempt<Value> implements RunningJob<Value> {
  readonly id: number;
  readonly attempt: number;
  readonly value: Value;
  readonly token: number;
  readonly #lease: Lease;
  #signal: AbortSignal | undefined;
  #stopListening: (() => void) | undefined;
  #isOver = false;

  constructor(lease: Lease, token: number, fields: readonly [number, number, Value]) {
    [this.id, this.attempt, this.value] = fields;
    this.token = token;
    this.#lease = lease;
  }

  static end(job: Attempt<unknown>): void {
    job.#isOver = true;
    job.#stopListening?.();
  }

  get isHeld(): () => boolean {
    return () => !this.#isOver && this.#lease.isHeld();
  }

  /** The lease's own signal would collect the listeners of all its jobs. */
  get signal(): AbortSignal {
    if (this.#signal !== undefined) return this.#signal;
    const { signal } = this.#lease;
    const own = new AbortController();
    if (!this.#isOver) this.#stopListening = onAbort(signal, () => own.abort(signal.reason));
    this.#signal = own.signal;
    return own.signal;
  }
}
