// What a function asks for through its `flow`: the checks of the arguments, and the promise that it
// gets.

import { AsyncLocalStorage } from 'node:async_hooks';
import * as v from 'valibot';
import type { Flow, StepContext, StepOptions } from '../definition.ts';
import { aDuration, aFlag, aFunction, checkOptions, msOf, type Rule, whole } from '../options.ts';
import { stepName } from '../service/inputs.ts';
import { type Change, type Kind, sizeOf, undoPrefix } from '../service/state.ts';
import { invalid } from '../values.ts';

/** A step, which the worker runs, or a wait, which the service ends. */
export interface Task {
  readonly name: string;
  readonly kind: Kind;
  readonly work?: (context: StepContext) => unknown;
  readonly options?: StepOptions<never>;
  readonly wait?: Pick<Change, 'target' | 'command' | 'value' | 'afterMs' | 'dueMs' | 'size'>;
  /** Makes the task that undoes this one. */
  readonly undo?: ((result: unknown) => Task) | undefined;
}

/** The step within which the present code runs. What outlasts its attempt has no `task`. */
export const presentStep = new AsyncLocalStorage<{ task: Task | undefined; readonly fail: (error: Error) => void } | undefined>();

/** A repeated step would repeat the command, and a receipt of an idempotency key lasts only minutes. */
export function refuseInStep(command: string): void {
  const { task, fail } = presentStep.getStore() ?? {};
  if (task === undefined || task.options?.idempotent) return;
  const error = invalid(
    `the step "${task.name}" calls the command ${command}, which would run again whenever the step does; use flow.call, which takes effect once, or give the step idempotent: true if a repetition does no harm`,
  );
  fail?.(error);
  throw error;
}

export interface Asker {
  readonly id: string;
  /** @param make throws for a mistake in the arguments */
  ask(name: string, make: () => Task): Promise<never>;
  hasPassed(name: string): boolean;
}

const stepRules: Record<keyof StepOptions, Rule> = {
  attempts: whole(1, 10_000),
  backoff: aDuration,
  retryIf: aFunction,
  timeout: aDuration,
  undo: aFunction,
  idempotent: aFlag,
};
const waitRules: Record<string, Rule> = { timeout: aDuration, signal: [stepName, 'a name'] };

export function flowOf(asker: Asker): Flow {
  return {
    id: asker.id,
    step: (name, work, options) => asker.ask(name, () => stepOf(name, work, options)),
    sleep: (name, until) => asker.ask(name, () => sleepOf(name, until)),
    waitFor: (name, options = {}) =>
      asker.ask(name, () => {
        checkOptions(`the wait "${name}"`, options, waitRules);
        const { signal: target = name, timeout } = options;
        const afterMs = timeout === undefined ? undefined : msOf(timeout);
        return { name, kind: 'signal', wait: { target, afterMs, size: sizeOf(name) } };
      }),
    hasPassed: (name) => asker.hasPassed(name),
  };
}

/** Begins the name of the wait for a limit of concurrency. */
export const placeName = 'place:';

/** @throws INVALID_ARGUMENT */
export function checkName(name: unknown): void {
  if (!v.is(stepName, name) || name.startsWith(undoPrefix))
    throw invalid(
      `a step or wait needs a name as its first argument: a text of 1 to 200 characters that does not begin with "${undoPrefix}"`,
    );
}

function stepOf(name: string, work: Task['work'], options: StepOptions<never> = {}): Task {
  if (typeof work !== 'function')
    throw invalid(`the step "${name}" needs a function; write () => work(), and not work()`);
  checkOptions(`the step "${name}"`, options, stepRules);
  const { undo } = options;
  const undoOf = (result: unknown): Task => ({
    name: undoPrefix + name,
    kind: 'step',
    work: async (context) => void (await undo?.(result as never, context)),
    options,
  });
  return { name, kind: 'step', work, options, undo: undo && undoOf };
}

function sleepOf(name: string, until: unknown): Task {
  const isDate = typeof (until as Date | undefined)?.getTime === 'function';
  const ms = isDate ? Math.min(Math.max(0, Number(until)), 2 ** 50) : msOf(until);
  if (Number.isNaN(ms)) throw invalid(`the sleep "${name}" needs a Date, or ${aDuration[1]}`);
  return { name, kind: 'sleep', wait: { [isDate ? 'dueMs' : 'afterMs']: ms, size: sizeOf(name) } };
}

/** A promise that knows whether somebody waits for it. */
export class Answer implements Promise<never> {
  readonly [Symbol.toStringTag] = 'Promise';
  readonly settling = Promise.withResolvers<unknown>();
  isAwaited = false;

  // biome-ignore lint/suspicious/noThenProperty: `await` does not call the `then` of a native promise.
  then<Value = never, Other = never>(
    onValue?: ((value: never) => Value | PromiseLike<Value>) | null,
    onError?: ((error: unknown) => Other | PromiseLike<Other>) | null,
  ): Promise<Value | Other> {
    this.isAwaited = true;
    return (this.settling.promise as Promise<never>).then(onValue, onError);
  }

  catch<Other = never>(
    onError?: ((error: unknown) => Other | PromiseLike<Other>) | null,
  ): Promise<Other> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<never> {
    return this.then().finally(onEnd);
  }
}
