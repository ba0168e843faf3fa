// The callers that wait for the end of a run. Most learn of it from an event, or from a worker in
// the same process, and need no query.

import { KommanderError } from '../index.ts';
import type { WaitOptions } from './api.ts';
import { isTemporary, type Link, type LinkEvent, pauseMs } from './link.ts';
import { errorOf } from './problems.ts';
import type { Started } from './service/run-commands.ts';
import { nameOf, type RunOutcome } from './service/state.ts';
import { storableCopy } from './service/values.ts';

interface Waiter {
  readonly run: string;
  /**
   * The id of the run's present history (`Run.stamp`), undefined until the service first answers.
   * An event with another stamp belongs to another run with this id, or to another try of this run.
   */
  stamp: string | undefined;
  /** An event may have been missed before the first answer, so the service must be asked again. */
  mustAsk: boolean;
  readonly end: (ending: RunOutcome | { readonly thrown: Error }) => void;
}

/** The waiting callers of one link. */
export class Results {
  readonly #link: Link;
  readonly #waiters = new Map<string, Set<Waiter>>();
  #stopListening: (() => void) | undefined;

  constructor(link: Link) {
    this.#link = link;
  }

  /** @param begin starts the run, or asks how far it is */
  wait(
    run: string,
    options: WaitOptions,
    begin: () => Promise<Started | undefined>,
  ): Promise<unknown> {
    const { timeoutMs, signal } = options;
    if (signal?.aborted) return Promise.reject(aborted(run, signal));
    return new Promise((resolve, reject) => {
      const waiters = this.#waiters.get(run) ?? new Set();
      const end: Waiter['end'] = (ending) => {
        if (!waiters.delete(waiter)) return;
        if (waiters.size === 0) this.#forget(run);
        timer?.cancel();
        signal?.removeEventListener('abort', onAbort);
        if ('thrown' in ending) reject(ending.thrown);
        else if (ending.status === 'completed')
          resolve(storableCopy('the result', ending.result).value);
        else reject(failureOf(ending));
      };
      const onAbort = (): void => end({ thrown: aborted(run, signal) });
      const onTimeout = (): void => end({ thrown: timedOut(run, timeoutMs) });
      const timer =
        timeoutMs === undefined ? undefined : this.#link.clock.setTimer(timeoutMs, onTimeout);
      const waiter: Waiter = { run, stamp: undefined, mustAsk: false, end };
      signal?.addEventListener('abort', onAbort);
      this.#waiters.set(run, waiters.add(waiter));
      this.#stopListening ??= this.#link.listen((news) => this.#onEvent(news));
      begin().then(
        (answer) => this.#onAnswer(waiter, answer),
        (thrown: unknown) => end({ thrown: thrown as Error }),
      );
    });
  }

  fail(thrown: unknown): void {
    for (const waiter of this.#all()) waiter.end({ thrown: thrown as Error });
  }

  #all(): Waiter[] {
    return [...this.#waiters.values()].flatMap((waiters) => [...waiters]);
  }

  #forget(run: string): void {
    this.#waiters.delete(run);
    if (this.#waiters.size > 0) return;
    this.#stopListening?.();
    this.#stopListening = undefined;
  }

  #onEvent({ name, data }: LinkEvent): void {
    // `begun`: the subscription has restarted, so an `ended` event may have been missed.
    if (name === 'begun') for (const waiter of this.#all()) this.#queryProgress(waiter);
    else if (name === 'error' && !isTemporary(data)) this.fail(data);
    else if (name === 'ended')
      for (const waiter of this.#waiters.get(data.run) ?? []) {
        if (waiter.stamp === data.stamp && !data.isPartial) waiter.end(data);
        else this.#queryProgress(waiter);
      }
  }

  #onAnswer(waiter: Waiter, answer: Started | undefined): void {
    if (answer === undefined) return waiter.end({ thrown: noSuchRun(waiter.run) });
    if (answer.ending?.isPartial) return waiter.end({ thrown: resultGone(waiter.run) });
    if (answer.ending !== undefined) return waiter.end(answer.ending);
    waiter.stamp = answer.stamp;
    if (waiter.mustAsk) this.#queryProgress(waiter);
  }

  #queryProgress(waiter: Waiter): void {
    waiter.mustAsk = waiter.stamp === undefined;
    if (waiter.mustAsk || !this.#waiters.get(waiter.run)?.has(waiter)) return;
    this.#link.service.progress(nameOf(waiter.run)).then(
      (answer) => this.#onAnswer(waiter, answer),
      (thrown: unknown) => {
        if (isTemporary(thrown))
          this.#link.clock.setTimer(pauseMs, () => this.#queryProgress(waiter));
        else waiter.end({ thrown: thrown as Error });
      },
    );
  }
}

function failureOf({ run, status, error, problem }: RunOutcome): KommanderError {
  const { workflow, id } = nameOf(run);
  const what = status === 'cancelled' ? 'was cancelled' : `has failed: ${error}`;
  return new KommanderError(`the run ${run} ${what}`, {
    code: 'WORKFLOW_FAILED',
    details: { workflow, runId: id, runStatus: status },
    cause: problem && errorOf(problem),
  });
}

function resultGone(run: string): KommanderError {
  return new KommanderError(
    `the run ${run} has completed, and its result is no longer kept; nothing was started. Keep a result that is needed for long in a service`,
    { code: 'RESULT_UNAVAILABLE' },
  );
}

function noSuchRun(run: string): KommanderError {
  return new KommanderError(`there is no run ${run}: it was never started, or is no longer kept`, {
    code: 'COMMAND_REFUSED',
    details: { refusal: 'NO_SUCH_RUN' },
  });
}

function aborted(run: string, signal: AbortSignal | undefined): KommanderError {
  const message = `the wait for the run ${run} was aborted`;
  return new KommanderError(message, { code: 'ABORTED', cause: signal?.reason });
}

function timedOut(run: string, timeoutMs: number | undefined): KommanderError {
  return new KommanderError(
    `the run ${run} has not ended within ${timeoutMs} ms, and goes on; inspect shows what it waits for`,
    { code: 'WAIT_TIMEOUT', details: { timeoutMs }, mayHaveCommitted: true },
  );
}
