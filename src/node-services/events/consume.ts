// `consume`: runs a handler for the events of a service, on behalf of a consumer (a named
// subscriber whose progress the cluster stores). Like the worker of a queue, it continues after the
// cluster was unavailable.
//
// The main loop waits until `alarms` marks a partition as due, because it may have new events.
// It then starts an assignment (`assignment.ts`): a task that claims (leases) that partition,
// handles its events, and ends when none are left. All assignments share one pool, which limits how
// many handlers run at a time.

import { errorText } from '../../base/error-text.ts';
import { isKommanderError } from '../../base/errors.ts';
import { uniformSpans } from '../../base/hash-spans.ts';
import { onAbort } from '../../base/on-abort.ts';
import { instanceOf } from '../../services/machine.ts';
import { runAsHandler } from '../calls/handler-calls.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { runAssignment } from './assignment.ts';
import { beginRun, handOverLimits } from './closing.ts';
import { type Assignment, type HandlerPool, wake } from './handler-pool.ts';
import { Journals } from './journals.ts';
import type { ConsumeSettings } from './subscribe-options.ts';
import { beginSubscription, subscriptionOf } from './subscription.ts';

/** The pause before a new start, after an error that has lasted for longer than `timeoutMs`. */
const restartMs = 1_000;
/** Without `onError`, at most one error is logged in this time. */
const logPauseMs = 10_000;

export interface ConsumerContext extends ConsumeSettings {
  readonly access: ServiceAccess;
  readonly handler: (item: object) => unknown;
  /** Gives a unique name to a runner: a subscription or assignment, as the holder of a claim. */
  readonly newRunner: () => string;
}

/** As `EventMethods.consume`. */
export async function consume(work: ConsumerContext): Promise<void> {
  const { access, subscription, handler } = work;
  const run = beginRun(access.owner, subscription.limits.signal, handOverLimits.handlersMs);
  try {
    await runUntilAborted({
      ...work,
      subscription: { ...subscription, limits: { ...subscription.limits, signal: run.signal } },
      handler: (item) => run.handle(() => runAsHandler(access, () => handler(item))),
    });
  } finally {
    await run.end();
  }
}

async function runUntilAborted(work: ConsumerContext): Promise<void> {
  const { access } = work;
  const { limits } = work.subscription;
  const report = reporterOf(work);
  for (let error: unknown; !limits.signal?.aborted;) {
    try {
      if (error !== undefined) await new Journals(access, limits).pause(restartMs);
      await runPool(work, report);
    } catch (thrown) {
      error = thrown;
      if (!isKommanderError(error)) throw error;
      if (error.code === 'ABORTED' || error.code === 'NODE_CLOSED') return;
      // A program that consumes must stay up on a read-only copy, in order to answer queries.
      if (!error.retryable && !error.mayHaveCommitted && error.code !== 'READ_ONLY') throw error;
      report(error);
    }
  }
}

/** Ends only by throwing: the first error of an assignment, or ABORTED. Waits for all handlers. */
async function runPool(work: ConsumerContext, report: HandlerPool['report']): Promise<never> {
  const { access, subscription: reading, handler, name, newRunner } = work;
  const ending = new AbortController();
  const callerSignal = reading.limits.signal;
  const stopping = ending.signal;
  const release = onAbort(callerSignal, () => ending.abort(callerSignal?.reason));
  onAbort(stopping, release);
  const limits = { ...reading.limits, signal: stopping };
  const subscription = subscriptionOf(access, { ...reading, limits }, newRunner());
  const { alarms } = subscription;
  const pool: HandlerPool = {
    ...work.handling,
    subscription,
    name,
    handler,
    report,
    stopping,
    assignments: new Map(),
    queue: new Set(),
    usedCount: 0,
    hasSuspect: false,
  };
  const runs = new Set<Promise<void>>();
  const errors: unknown[] = [];
  const fail = (error: unknown): void => {
    errors.push(error);
    ending.abort();
    for (const assignment of pool.assignments.values()) wake(assignment);
  };
  try {
    await beginSubscription(subscription, { needsUpgrade: true });
    for (;;) {
      const range = await alarms.next(stopping);
      const key = `${range.partitionId} ${range.rangeVersion}`;
      const existing = pool.assignments.get(key);
      // The partition has an assignment already, which is told to read again.
      if (existing !== undefined) {
        existing.isRung = true;
        wake(existing);
        continue;
      }
      const assignment = newAssignment(pool, range, newRunner());
      pool.assignments.set(key, assignment);
      const run = runAssignment(assignment)
        .catch(fail)
        .then(() => {
          pool.assignments.delete(key);
          runs.delete(run);
          // The partition is looked at again if it became due since the assignment's last read, or
          // if the assignment has claimed it.
          if (assignment.isRung || assignment.hasClaimed) alarms.markDue(range);
        });
      runs.add(run);
    }
  } catch (error) {
    fail(error);
  }
  await Promise.all(runs);
  alarms.close();
  throw errors[0];
}

function newAssignment(pool: HandlerPool, range: MachineRange, runner: string): Assignment {
  return {
    pool,
    range,
    runner,
    done: uniformSpans(0),
    running: new Map(),
    failures: new Map(),
    place: undefined,
    hasClaimed: false,
    writtenAtMs: 0,
    isAhead: false,
    isRung: false,
    isWoken: false,
    wake: undefined,
  };
}

function reporterOf({
  access,
  name: consumer,
  handling: { onError },
}: ConsumerContext): HandlerPool['report'] {
  const { owner, keys } = access;
  let quietUntilMs = Number.NEGATIVE_INFINITY;
  const log = (error: unknown): void => {
    const nowMs = owner.timing.clock.monotonicMs();
    const [range] = keys.ranges();
    if (nowMs < quietUntilMs || range === undefined) return;
    quietUntilMs = nowMs + logPauseMs;
    const fields = { consumer, error: errorText(error) };
    const { observe } = instanceOf(owner.machineOf(range.partitionId)) ?? {};
    observe?.({ level: 'warn', name: 'consumer-error', fields });
  };
  return (error, item) => {
    new Promise((resolve) => resolve(onError === undefined ? log(error) : onError(error, item)))
      .catch(log)
      // A node that has closed has no logger.
      .catch(() => {});
  };
}
