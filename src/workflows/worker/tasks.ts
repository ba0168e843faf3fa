// What a function asks for through its `flow`: the checks of the arguments, and the promise that it
// gets.

import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import * as v from 'valibot';
import { addressOf } from '../../index.ts';
import type { Flow, StepContext, StepOptions, Workflow } from '../definition.ts';
import { aDuration, aFlag, aFunction, checkOptions, msOf, type Rule, whole } from '../options.ts';
import { stepName } from '../service/inputs.ts';
import { type Change, type Kind, nameOf, sizeOf, undoPrefix } from '../service/state.ts';
import type { Script } from '../service/views.ts';
import { invalid, problemOf, stored } from '../values.ts';

/** A step, which the worker runs, or a wait, which the service ends. */
export interface Task {
  readonly name: string;
  readonly kind: Kind;
  readonly work?: (context: StepContext) => unknown;
  readonly options?: StepOptions<never>;
  readonly wait?: Pick<
    Change,
    'target' | 'command' | 'key' | 'value' | 'afterMs' | 'dueMs' | 'size'
  >;
  /** Makes the task that undoes this one. */
  readonly undo?: ((result: unknown) => Task) | undefined;
}

/** The step within which the present code runs. What outlasts its attempt has no `task`. */
export const presentStep = new AsyncLocalStorage<
  { task: Task | undefined; readonly fail: (error: Error) => void } | undefined
>();

/**
 * A repeated step would repeat the command, and a receipt of an idempotency key lasts only minutes.
 */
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
  readonly script: Script;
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
    id: nameOf(asker.script.run).id,
    step: (name, work, options) => asker.ask(name, () => stepOf(name, work, options)),
    sleep: (name, until) => asker.ask(name, () => sleepOf(name, until)),
    waitFor: (name, options = {}) =>
      asker.ask(name, () => {
        checkOptions(`the wait "${name}"`, options, waitRules);
        const { signal: target = name, timeout } = options;
        const afterMs = timeout === undefined ? undefined : msOf(timeout);
        return { name, kind: 'signal', wait: { target, afterMs, size: sizeOf(name) } };
      }),
    call: (name, command, input, options = {}) =>
      asker.ask(name, () => {
        checkOptions(`the call "${name}"`, options, { undo: aFunction });
        // A misspelt command is undefined, and must not pass for a call without an undo.
        const undo = 'undo' in options ? callOf(undoPrefix + name, options.undo, input) : undefined;
        return { ...callOf(name, command, input), undo: undo && (() => undo) };
      }),
    child: (name, workflow, input) =>
      asker.ask(name, () => {
        if (workflow?.kind !== 'workflow') throw invalid(`the child "${name}" needs a workflow`);
        const address = { target: workflow.name, key: uniqueIdOf(asker.script, name) };
        return { name, kind: 'child', wait: { ...address, ...messageOf(name, input) } };
      }),
    hasPassed: (name) => asker.hasPassed(name),
  };
}

/** The name of the wait for a limit of concurrency. */
export const placeName = 'concurrency:';

export function placeOf({ name, concurrency, concurrencyKey }: Workflow, input: unknown): Task {
  const key = concurrencyKey === undefined ? '-' : concurrencyKey(input as never);
  if (!v.is(stepName, key))
    throw invalid('concurrencyKey must return a text of 1 to 200 characters');
  const wait = { target: `${name}/${key}`, value: concurrency, size: sizeOf(placeName) };
  return { name: placeName, kind: 'place', wait };
}

function callOf(name: string, given: unknown, input: unknown): Task {
  const message = messageOf(name, input);
  try {
    const { service: target, command, key } = addressOf(given, input);
    return { name, kind: 'call', wait: { target, command, key, ...message } };
  } catch (error) {
    throw invalid(`the call "${name}": ${problemOf(error).message.replace(/^send: /, '')}`);
  }
}

/** What the addresses of a message count. */
const envelopeSize = 512;

function messageOf(name: string, input: unknown): Pick<Change, 'value' | 'size'> {
  const { value, size } = stored(`the input of "${name}"`, input);
  return { value, size: size + envelopeSize };
}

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

/** Providers take only short keys of ASCII. Runs outlast releases, so this must never change. */
export function uniqueIdOf({ uid, repeats }: Script, name: string): string {
  const step = name.startsWith(undoPrefix) ? name.slice(undoPrefix.length) : name;
  const hash = createHash('sha256').update(`${uid} ${repeats?.get(step) ?? 0} ${name}`);
  return hash.digest('hex').slice(0, 32);
}

/** A promise that knows whether somebody waits for it. */
export class Answer implements Promise<never> {
  readonly [Symbol.toStringTag] = 'Promise';
  readonly settling = Promise.withResolvers<unknown>();
  isAwaited = false;

  // biome-ignore lint/suspicious/noThenProperty: `await` skips that of a native promise.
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
    return this.then(undefined).finally(onEnd);
  }
}
