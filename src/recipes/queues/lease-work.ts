// Runs a worker's jobs under one lease. An exchange is the write that reports ended jobs and takes
// new ones (`exchange.ts`). One is under way at a time, and the jobs that end meanwhile go into the
// next, so a busy worker writes once for many jobs. A job costs no timer, and gets a signal of its
// own only if its handler asks for one.

import { send } from '../calls/context.ts';
import { waitFor } from '../calls/state-waits.ts';
import type { HeldLease, Lease } from '../leases/lease.ts';
import { errorText } from '../library.ts';
import { exchange, exchangeLimits, type Grant, type WorkerExchange } from './exchange.ts';
import { LeasedJob } from './leased-job.ts';
import {
  freeSlotsOf,
  nextChangeOf,
  noteChange,
  noteGrant,
  type WorkerState,
} from './worker-state.ts';

/** The work under one lease. `done`, `failed` and `unstarted` have the jobs yet to be reported. */
interface LeaseWork extends Pick<WorkerExchange, 'done' | 'failed'> {
  readonly unstarted: number[];
  readonly lease: Lease;
  runningCount: number;
}

/**
 * Resolves when the handlers of this lease have ended, and their outcomes are reported as far as
 * possible.
 */
export async function workUnderLease<Value>(
  worker: WorkerState<Value>,
  heldLease: HeldLease<Grant>,
): Promise<void> {
  const { lease, grant, forget } = heldLease;
  const work: LeaseWork = { lease, done: [], failed: [], unstarted: [], runningCount: 0 };
  const endedCount = (): number => work.done.length + work.failed.length + work.unstarted.length;
  let hasLeaseEnded = false;
  startJobs(worker, work, grant);
  for (let turn = 1; work.runningCount > 0 || (endedCount() > 0 && !hasLeaseEnded);) {
    if (
      hasLeaseEnded ||
      (endedCount() === 0 && (freeSlotsOf(worker) === 0 || lease.signal.aborted))
    ) {
      await nextChangeOf(worker);
      continue;
    }
    // More handlers may end in this turn of the event loop.
    if (work.runningCount > 0) await new Promise<void>((go) => worker.context.clock.defer(go));
    const done = work.done.splice(0, exchangeLimits.countMax);
    const failed = work.failed.splice(0, exchangeLimits.failedCountMax);
    // Ask for fewer jobs while outcomes remain that did not fit into this exchange.
    const count = lease.isHeld() ? Math.max(0, freeSlotsOf(worker, true) - endedCount()) : 0;
    const request = { ...worker.request, token: lease.token, turn: turn++, done, failed, count };
    const unstarted = work.unstarted.length > 0 && { unstarted: work.unstarted.splice(0) };
    const answer = await sendExchange(
      worker,
      lease,
      unstarted ? { ...request, ...unstarted } : request,
    );
    if (answer !== undefined) startJobs(worker, work, answer, done.length + failed.length > 0);
    else forget(); // Stops renewing the lease, without a write.
    hasLeaseEnded = answer === undefined;
  }
  forget();
}

/** Resolves with undefined if the lease has ended, or is given up. */
async function sendExchange<Value>(
  { context, report }: WorkerState<Value>,
  { signal }: Lease,
  request: WorkerExchange,
): Promise<Grant | undefined> {
  const write = async () => ({
    answer: await send(context, exchange, { ...request, knowsHeldBack: true }),
  });
  try {
    return (await write().catch(() => waitFor(context, { signal }, write))).answer;
  } catch (error) {
    report(signal.aborted ? signal.reason : error);
    return undefined;
  }
}

function startJobs<Value>(
  worker: WorkerState<Value>,
  work: LeaseWork,
  grant: Grant,
  hasReported = false,
): void {
  const jobs = JSON.parse(grant.jobs) as [number, number, Value][];
  noteGrant(worker, grant, jobs.length === 0 && !hasReported);
  for (const fields of jobs) {
    // The worker may have given up meanwhile, or an earlier handler may have blocked the process.
    if (!work.lease.isHeld()) work.unstarted.push(fields[0]);
    else void runJob(worker, work, new LeasedJob(work.lease, grant.jobToken, fields));
  }
}

async function runJob<Value>(
  worker: WorkerState<Value>,
  work: LeaseWork,
  job: LeasedJob<Value>,
): Promise<void> {
  const { handler } = worker;
  const { id } = job;
  worker.runningCount += 1;
  work.runningCount += 1;
  try {
    await handler(job);
    work.done.push(id);
  } catch (error) {
    work.failed.push([id, errorText(error)]);
    worker.report(error, job);
  }
  LeasedJob.end(job);
  worker.runningCount -= 1;
  work.runningCount -= 1;
  noteChange(worker);
}
