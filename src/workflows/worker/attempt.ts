// One attempt at a step: its context, its timeout, and the entry that tells how it has ended.

import { type Clock, KommanderError, type Timer } from '../../index.ts';
import type { StepContext } from '../definition.ts';
import { msOf } from '../options.ts';
import { type Change, sizeOf } from '../service/state.ts';
import type { Script } from '../service/views.ts';
import { problemOf, stored } from '../values.ts';
import { presentStep, type Task, uniqueIdOf } from './tasks.ts';

const defaults = { attempts: 5, backoff: 1_000 } as const;
const backoffMsMax = 3_600_000;

export class StepAttempt {
  readonly task: Task;
  readonly number: number;
  outcome: { readonly value: unknown } | { readonly error: unknown } | undefined;
  /** Most steps never look at their signal, and one costs more than the rest of an attempt. */
  #aborting: AbortController | undefined;

  readonly #onMistake: (error: unknown) => void;

  constructor(task: Task, number: number, onMistake: (error: unknown) => void) {
    this.#onMistake = onMistake;
    this.task = task;
    this.number = number;
  }

  /** Calls `onEnd` once, and never at once. */
  begin(clock: Clock, script: Script, onEnd: () => void): void {
    const { task } = this;
    const { timeout } = task.options ?? {};
    const present = { task: task as Task | undefined, fail: this.#onMistake };
    let timer: Timer | undefined;
    const end = (outcome: StepAttempt['outcome']): void => {
      if (this.outcome !== undefined) return;
      this.outcome = outcome;
      timer?.cancel();
      onEnd();
    };
    if (timeout !== undefined) {
      const timeoutMs = msOf(timeout);
      timer = clock.setTimer(timeoutMs, () => {
        const message = `the step "${task.name}" has not ended within ${timeoutMs} ms`;
        const error = new KommanderError(message, { code: 'WAIT_TIMEOUT', details: { timeoutMs } });
        end({ error });
        this.abort(error);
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
    presentStep
      .run(present, async () => await task.work?.(context))
      .finally(() => {
        present.task = undefined;
      })
      .then(
        (value) => end({ value }),
        (error: unknown) => end({ error }),
      );
  }

  abort(reason: Error): void {
    this.#controller().abort(reason);
  }

  /** The entry for an attempt that has ended. */
  change(mayRetry: boolean): Change {
    const { task, number, outcome = { value: undefined } } = this;
    const { name, kind, options = {} } = task;
    if ('value' in outcome) {
      const done = { name, kind, state: 'done', ...(task.undo && { hasUndo: true }) } as const;
      try {
        const { value, size } = stored(`the result of the step "${name}"`, outcome.value);
        return { ...done, value, size: sizeOf(name, size) };
      } catch (error) {
        // The step still counts as done, so that it is undone.
        this.#onMistake(error);
        return { ...done, size: sizeOf(name) };
      }
    }
    const error = problemOf(outcome.error);
    const failed = { name, kind, state: 'failed', error, size: sizeOf(name, 0, error) } as const;
    const { attempts = defaults.attempts, backoff = defaults.backoff, retryIf } = options;
    try {
      if (!mayRetry || number >= attempts || (retryIf && !retryIf(outcome.error))) return failed;
    } catch (thrown) {
      this.#onMistake(thrown);
      return failed;
    }
    const firstMs = msOf(backoff);
    const doubledMs = firstMs * 2 ** Math.min(number - 1, 32);
    return {
      ...failed,
      state: 'waiting',
      afterMs: Math.max(firstMs, Math.min(doubledMs, backoffMsMax)),
    };
  }

  #controller(): AbortController {
    this.#aborting ??= new AbortController();
    return this.#aborting;
  }
}
