// What the parts of a queue worker share, and what it believes about its queue. An exchange is the
// write that reports ended jobs and takes new ones (`exchange.ts`).

import type { Context } from '../calls/context.ts';
import { wakeNamed } from '../calls/waiting-lines.ts';
import type { LeaseRequest } from '../leases/table.ts';
import type { Timer } from '../library.ts';
import type { Retries } from '../state.ts';
import { exchangeLimits, type Grant } from './exchange.ts';
import { suspectDelayMs } from './suspects.ts';
import type { JobHandler, RunningJob } from './types.ts';

/** The state of one worker. */
export interface WorkerState<Value> {
  readonly context: Context;
  readonly request: LeaseRequest & Retries;
  readonly handler: JobHandler<Value>;
  readonly concurrency: number;
  readonly report: (error: unknown, job?: RunningJob<Value>) => void;
  readonly stopSignal: AbortSignal;
  /** Handlers that have not ended, also those of leases that were lost. */
  runningCount: number;
  /** Whether the queue is thought to have a ready job. */
  isReady: boolean;
  /** Whether the last exchange had nothing to report, and got no job. */
  wasEmpty: boolean;
  /** The ready jobs that the last exchange could not take, until the timer offers them again. */
  heldBack: { readonly count: number; readonly timer: Timer } | undefined;
  /** Settles at the next change of these fields. Undefined while nobody waits for one. */
  change: PromiseWithResolvers<void> | undefined;
}

export function nextChangeOf<Value>(worker: WorkerState<Value>): Promise<void> {
  worker.change ??= Promise.withResolvers();
  return worker.change.promise;
}

export function noteChange<Value>(worker: WorkerState<Value>): void {
  worker.change?.resolve();
  worker.change = undefined;
}

/** Notes what the answer to an exchange (its `Grant`) has told about the queue. */
export function noteGrant<Value>(
  worker: WorkerState<Value>,
  { ready, heldBack: count }: Pick<Grant, 'ready' | 'heldBack'>,
  wasEmpty: boolean,
): void {
  const askAgain = (): void => noteGrant(worker, { ready: 1 }, wasEmpty);
  worker.heldBack?.timer.cancel();
  // The worker may have passed over a new job, because it has counted it among those held back.
  if (worker.heldBack !== undefined) wakeNamed(worker.context, worker.request.name);
  worker.heldBack = count
    ? { count, timer: worker.context.clock.setTimer(suspectDelayMs, askAgain) }
    : undefined;
  worker.isReady = ready > 0;
  worker.wasEmpty = wasEmpty;
  noteChange(worker);
}

/**
 * How many jobs the next exchange asks for. `isWriting`: the exchange is sent anyway, so it asks
 * even if the queue is thought to be empty.
 */
export function freeSlotsOf<Value>(worker: WorkerState<Value>, isWriting = false): number {
  if (worker.stopSignal.aborted || !(worker.isReady || isWriting)) return 0;
  return Math.min(exchangeLimits.countMax, worker.concurrency - worker.runningCount);
}
