// One attempt at a step: its context, its timeout, and the entry that tells how it has ended. An
// attempt that is given up cannot be stopped, so it may still succeed later.

import { types } from 'node:util';
import { must } from '../../base/assert.ts';
import { pauseAfterAttempt } from '../../base/backoff.ts';
import { type Clock, KommanderError, type Timer } from '../../index.ts';
import type { StepContext } from '../definition.ts';
import { msOf } from '../options.ts';
import { isInDoubt, problemOf } from '../problems.ts';
import { type Change, sizeOf } from '../service/entries.ts';
import { storableCopy } from '../service/values.ts';
import type { Script } from '../service/views.ts';
import { presentStep, type Task, uniqueIdOf } from './tasks.ts';

const defaults = { attempts: 5, backoff: 1_000 } as const;

/** How an attempt has ended. */
export type AttemptOutcome = { readonly value: unknown } | { readonly error: unknown };

/** What an attempt needs of its execution. */
export interface AttemptOwner {
  readonly clock: Clock;
  /** Called once for each attempt, and never from `begin`. */
  onEnd(attempt: StepAttempt): void;
  /** An attempt that was given up has succeeded. */
  onLate(task: Task, value: unknown): void;
  /** The step's code has misused the API, which fails the run. */
  onMisuse(task: Task, error: unknown): void;
}

/** One call of a step's function. */
export class StepAttempt {
  readonly task: Task;
  /** Counts from 1. */
  readonly number: number;
  readonly beganMs: number;
  outcome: AttemptOutcome | undefined;
  readonly #owner: AttemptOwner;
  /**
   * Most steps never look at their signal, and an AbortController costs more than the rest of an
   * attempt.
   */
  #abortController: AbortController | undefined;
  /** Gives the attempt up. */
  #timer: Timer | undefined;
  #limitMs = Infinity;

  constructor(owner: AttemptOwner, task: Task, number: number) {
    this.#owner = owner;
    this.task = task;
    this.number = number;
    this.beganMs = owner.clock.monotonicMs();
  }

  /** Calls the step's function. */
  begin(script: Script): void {
    const { task } = this;
    const { timeout } = task.options ?? {};
    if (timeout !== undefined) {
      const timeoutMs = msOf(timeout);
      this.limit(timeoutMs, () => {
        const message = `the step "${task.name}" has not ended within ${timeoutMs} ms`;
        return new KommanderError(message, { code: 'WAIT_TIMEOUT', details: { timeoutMs } });
      });
    }
    const signal = (): AbortSignal => this.#controller().signal;
    const context: StepContext = {
      attempt: this.number,
      get idempotencyKey() {
        return uniqueIdOf(script, task.name);
      },
      get signal() {
        return signal();
      },
    };
    const fail = (error: Error): void => this.#owner.onMisuse(task, error);
    const stepStore = { task: task as Task | undefined, fail };
    must(task.scope, 'a step has the context of its caller')
      .runInAsyncScope(() => presentStep.run(stepStore, async () => await task.work?.(context)))
      .then(
        (value) => {
          stepStore.task = undefined;
          if (this.outcome === undefined) this.#end({ value });
          else this.#owner.onLate(task, value);
        },
        (error: unknown) => {
          stepStore.task = undefined;
          // Whatever an aborted step throws, its request may have been on its way. So the reason of
          // the abort is recorded in place of its error.
          this.#end({ error: this.#abortController?.signal.reason ?? error });
        },
      );
  }

  /** Asks the step to stop. The attempt continues until it does. */
  abort(reason: Error): void {
    this.#controller().abort(reason);
  }

  /** Aborts the step, and ends the attempt without waiting for it. */
  giveUp(reason: Error): void {
    this.#end({ error: reason });
    this.abort(reason);
  }

  /** Gives the attempt up after this time, unless an earlier limit is set already. */
  limit(afterMs: number, reasonOf: () => Error): void {
    const { clock } = this.#owner;
    const limitMs = clock.monotonicMs() + afterMs;
    if (limitMs >= this.#limitMs) return;
    this.#limitMs = limitMs;
    this.#timer?.cancel();
    this.#timer = clock.setTimer(afterMs, () => this.giveUp(reasonOf()));
  }

  /** The entry for an attempt that has ended. */
  change(mayRetry: boolean): Change {
    const { task } = this;
    const outcome = must(this.outcome, 'only an attempt that has ended has an entry');
    if ('value' in outcome)
      return successOf(task, outcome.value, (error) => this.#owner.onMisuse(task, error));
    const { name, kind } = task;
    const error = problemOf(outcome.error);
    const size = sizeOf(name, 0, error);
    const failed = {
      name,
      kind,
      error,
      size,
      ...(task.undo && isInDoubt(error) && { hasUndo: true }),
    };
    if (!mayRetry || !this.#deservesRetry(outcome.error)) return { ...failed, state: 'failed' };
    const firstMs = msOf(task.options?.backoff ?? defaults.backoff);
    return { ...failed, state: 'waiting', afterMs: pauseAfterAttempt(this.number, firstMs) };
  }

  #deservesRetry(error: unknown): boolean {
    const { attempts = defaults.attempts, retryIf } = this.task.options ?? {};
    try {
      if (this.number >= attempts) return false;
      const answer: unknown = retryIf === undefined || retryIf(error);
      // An `async` function counts as true, and its error must not end the process.
      if (types.isPromise(answer))
        answer.catch((thrown: unknown) => this.#owner.onMisuse(this.task, thrown));
      return Boolean(answer);
    } catch (thrown) {
      this.#owner.onMisuse(this.task, thrown);
      return false;
    }
  }

  #end(outcome: AttemptOutcome): void {
    if (this.outcome !== undefined) return;
    this.outcome = outcome;
    this.#timer?.cancel();
    this.#owner.onEnd(this);
  }

  #controller(): AbortController {
    this.#abortController ??= new AbortController();
    return this.#abortController;
  }
}

/**
 * The entry of a step that has succeeded. If its result cannot be stored, the step still counts as
 * done, so that it is undone.
 */
export function successOf(
  task: Task,
  result: unknown,
  onUnstorable?: (error: unknown) => void,
): Change {
  const { name, kind } = task;
  const done = { name, kind, state: 'done', ...(task.undo && { hasUndo: true }) } as const;
  try {
    const { value, size } = storableCopy(`the result of the step "${name}"`, result);
    return { ...done, value, size: sizeOf(name, size) };
  } catch (error) {
    onUnstorable?.(error);
    return { ...done, size: sizeOf(name) };
  }
}
