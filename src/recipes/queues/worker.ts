// A worker of a queue: it waits for jobs, obtains a lease with the first of them, and stops. What
// happens under one lease is in `shift.ts`. An idle worker has no lease and writes nothing.

import * as v from 'valibot';
import { ask, type Context, ignoreFailure, onAbort, send, sleep } from '../calls/context.ts';
import { abortOf, stopPatiently } from '../calls/stopping.ts';
import { type PatienceOptions, waitFor } from '../calls/waiting.ts';
import { type Holding, obtain } from '../leases/lease.ts';
import type { LeaseRequest } from '../leases/table.ts';
import { errorText, isKommanderError } from '../library.ts';
import { aNumber, optionsCheck } from '../operation.ts';
import { aRetries, exchange, type Grant, usualRetries } from './exchange.ts';
import { size } from './operations.ts';
import { type Crew, changeOf, noteChange, noteGrant, roomOf, runShift } from './shift.ts';
import type { JobHandler, QueueWorker, WorkOptions } from './types.ts';

/** Milliseconds after an error that the retries of a write have not overcome. */
const pauseMs = 1_000;

const checkHandler = optionsCheck({ handler: v.function() });
const checkOptions = optionsCheck({
  concurrency: v.optional(aNumber(1, 10_000)),
  attempts: v.optional(aRetries.attempts),
  backoffMs: v.optional(aRetries.backoffMs),
  onError: v.optional(v.function()),
});

/** @throws INVALID_ARGUMENT, NODE_CLOSED */
export function startWorker<Value>(
  context: Context,
  request: LeaseRequest,
  handler: JobHandler<Value>,
  options: WorkOptions<Value> = {},
): QueueWorker {
  checkHandler({ handler });
  checkOptions(options);
  context.closed.throwIfAborted();
  const { attempts = usualRetries.attempts, backoffMs = usualRetries.backoffMs } = options;
  const stopping = new AbortController();
  const crew: Crew<Value> = {
    context,
    request: { ...request, attempts, backoffMs },
    handler,
    concurrency: options.concurrency ?? 1,
    report: reporterOf(context, request.name, options),
    stopping: stopping.signal,
    runningCount: 0,
    // The first write switches the partition, and tells at once if the worker cannot work.
    isReady: true,
    wasEmpty: false,
    change: undefined,
  };
  const givingUp = new AbortController();
  onAbort(stopping.signal, () => noteChange(crew));
  const stopListening = onAbort(context.closed, () => void stop());
  const ended = Promise.all([keepWorking(crew, givingUp.signal), keepLooking(crew)]);

  async function stop(patience?: PatienceOptions): Promise<void> {
    await stopPatiently(context, { stopping, givingUp, ended }, patience);
    stopListening();
    context.stops.delete(stop);
  }

  context.stops.add(stop);
  return { stop, [Symbol.asyncDispose]: () => stop() };
}

/** Resolves when the worker is stopped and its shifts have ended. */
async function keepWorking<Value>(crew: Crew<Value>, givingUp: AbortSignal): Promise<void> {
  const shifts = new Set<Promise<unknown>>();
  while (!crew.stopping.aborted) {
    if (roomOf(crew) === 0) {
      await changeOf(crew);
      continue;
    }
    const holding = await firstJobs(crew);
    if (holding === undefined) continue;
    const stopListening = onAbort(givingUp, holding.forget);
    const shift: Promise<unknown> = runShift(crew, holding).finally(() => {
      stopListening();
      shifts.delete(shift);
    });
    shifts.add(shift);
    // The handlers of a lost lease may take long to end, and must not hold up the others.
    await abortOf(holding.lease.signal);
  }
  await Promise.all(shifts);
}

async function firstJobs<Value>(crew: Crew<Value>): Promise<Holding<Grant> | undefined> {
  const { context, request } = crew;
  const asked = { ...request, token: 0, turn: 0, done: [], failed: [], count: roomOf(crew) };
  try {
    const write = () => send(context, exchange, asked);
    const holding = await obtain(context, { ...request, options: undefined }, write);
    if (holding === undefined) noteGrant(crew, { ready: 0, wasEmpty: true });
    return holding;
  } catch (error) {
    crew.report(error);
    await sleep(context.clock, pauseMs, crew.stopping);
    return undefined;
  }
}

/** Watches the queue whenever the last exchange has left no job in it. */
async function keepLooking<Value>(crew: Crew<Value>): Promise<void> {
  const { context, stopping, request } = crew;
  const { name } = request;
  const look = async (signal: AbortSignal): Promise<true | undefined> => {
    const hasJob = async (consistency: 'local' | 'linearizable'): Promise<boolean> =>
      (await ask(context, size, { name }, { consistency, signal })).ready > 0;
    // A replica that is behind would cause one useless write after the other.
    const isReady = (await hasJob('local')) && (!crew.wasEmpty || (await hasJob('linearizable')));
    return isReady || undefined;
  };
  while (!stopping.aborted) {
    if (crew.isReady) {
      await changeOf(crew);
      continue;
    }
    try {
      await waitFor(context, { signal: stopping }, look);
    } catch (error) {
      ignoreFailure(error);
      // The next exchange reports what is wrong.
      await sleep(context.clock, pauseMs, stopping);
    }
    crew.isReady = true;
    noteChange(crew);
  }
}

/** The function never throws. */
function reporterOf<Value>(
  context: Context,
  name: string,
  { onError }: WorkOptions<Value>,
): Crew<Value>['report'] {
  let lastText = '';
  const warn = (error: unknown): void => {
    const text = `a worker of the queue "${name}" has met an error: ${errorText(error)}`;
    if (text !== lastText) context.warn(text);
    lastText = text;
  };
  return (error, job) => {
    if (job === undefined && isKommanderError(error, 'NODE_CLOSED')) return;
    if (onError === undefined) return job === undefined ? warn(error) : undefined;
    new Promise((resolve) => resolve(onError(error, job))).catch(warn);
  };
}
