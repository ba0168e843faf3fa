// Runs the application's functions for one command: `check` before the command is written, and
// `apply` on every replica.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { onRejection } from '../../base/thenables.ts';
import type { Codec, CommittedEntry, ProposalInput } from '../../ports/state-machine.ts';
import { type Bug, codeOf, type Failure, failureOf } from '../commands/outcome.ts';
import { errorClassOf, isError, isExhaustion, propertyOf, reasonOf } from '../commands/thrown.ts';
import { validationErrorIn } from '../commands/verdict.ts';
import { copyOf } from '../data/copy.ts';
import { NotDataError } from '../data/rows.ts';
import type { AnyDefinition, CommandEntry, MachineDefinition } from '../definition.ts';
import type { Instance } from '../instance.ts';

/** The errors that JavaScript throws for a mistake in a program. */
const bugClasses: readonly unknown[] = ['TypeError', 'RangeError', 'ReferenceError'];

/** How the message of a failure begins, by the step that has thrown. */
const problems: Readonly<Record<Bug, string>> = {
  entry: 'the entry is not a command',
  apply: 'the command failed',
  result: 'the command took effect, but its result needs a resultCodec that can keep it',
};

/**
 * Whether `check` lets a command through. A falsy verdict passes if it is the command itself,
 * because the `parse` of a schema returns the command, which may be 0, empty or null.
 *
 * @throws what `check` throws, and the error in a report such as `{ success: false }`
 */
export function passesCheck<Command>(
  check: ((command: Command) => unknown) | undefined,
  command: Command,
): boolean {
  if (check === undefined) return true;
  const verdict = check(command);
  if (types.isPromise(verdict)) {
    onRejection(verdict, () => {});
    throw new Error('check() returned a promise, but must be synchronous');
  }
  const objection = validationErrorIn(verdict, command);
  if (objection !== undefined) throw objection;
  return verdict === undefined || Boolean(verdict) || (verdict === command && verdict !== false);
}

/** Applies an entry. @returns its result or failure @throws what must stop the replica */
export function outcomeOf<State, Command, Result>(
  machine: {
    readonly definition: Pick<
      MachineDefinition<State, Command, Result>,
      'apply' | 'onError' | 'resultCodec'
    >;
    decode(entry: ProposalInput): Command;
  },
  instance: Instance<State>,
  entry: CommittedEntry,
): unknown {
  const { definition } = machine;
  const { apply } = definition;
  const { partitionId, index, term, timestamp } = entry;
  let step: Bug = 'entry';
  instance.watch?.enter(entry);
  try {
    const command = machine.decode(entry);
    step = 'apply';
    // `restored` is left out: it differs between replicas, and must not get into a state.
    const result = apply(instance.state, command, { partitionId, index, term, timestamp });
    step = 'result';
    return copiedResult(definition, result);
  } catch (error) {
    return failureAt(step, error, { definition, instance, entry });
  }
}

/**
 * Copies a result, because it may be part of the state: later commands must not change the caller's
 * value, nor the caller the state. Throws if it cannot be encoded.
 */
export function copiedResult<Result>(
  definition: { readonly resultCodec?: Codec<Result>; readonly builtIn?: boolean },
  result: Result,
): Result {
  const { resultCodec } = definition;
  if (resultCodec === undefined) {
    if (result === undefined || sharedTypes.has(typeof result)) return result;
    const isOwn = isOfLibrary(definition);
    const copy = isOwn ? shallowCopyOf(result) : undefined;
    if (copy !== undefined) return copy as Result;
  }
  // A promise is refused below; its rejection must not end the process too.
  if (typeof result === 'object' && types.isPromise(result)) onRejection(result, () => {});
  try {
    return resultCodec === undefined
      ? copyOf(result)
      : resultCodec.decode(resultCodec.encode(result));
  } catch (error) {
    const mayBeStatement = resultCodec !== undefined || error instanceof NotDataError;
    throw (mayBeStatement && unfinishedStatementIn(result)) || error;
  }
}

/** A builder of Drizzle or Kysely was returned in place of its rows. */
class UnfinishedStatement extends TypeError {
  constructor() {
    super(
      'it has returned a statement that was never run. End a statement of Drizzle with .run(), .get() or .all(), or one of db.query with .sync(); pass one of Kysely to db.run(), db.get() or db.all()',
    );
  }
}

/** The fields or items of a result that are searched for a builder. */
const searchedCountMax = 64;

/** The error for a result that is such a builder, or has one as a field. */
export function unfinishedStatementIn(result: unknown): Error | undefined {
  const has = (value: unknown, name: string): boolean =>
    typeof propertyOf(value, name) === 'function';
  const isBuilder = (value: unknown): boolean =>
    has(value, 'execute') && (has(value, 'toSQL') || has(value, 'compile'));
  const names = isObject(result) ? Object.keys(result).slice(0, searchedCountMax) : [];
  const values = [result, ...names.map((name) => propertyOf(result, name))];
  return values.some(isBuilder) ? new UnfinishedStatement() : undefined;
}

/** Whether this is what JavaScript throws for a mistake in a program. */
export function isBug(thrown: unknown): boolean {
  return bugClasses.includes(errorClassOf(thrown));
}

interface FailureContext {
  readonly definition: Pick<AnyDefinition, 'onError' | '_code'>;
  readonly instance: Instance<unknown>;
  readonly entry: CommandEntry;
  /** The store has rolled back what the command changed. */
  readonly isUndone?: boolean;
}

/** Reports an error if it is a bug. @throws the error if it must stop the replica */
export function failureAt(step: Bug, error: unknown, circumstances: FailureContext): Failure {
  const { definition, instance, entry, isUndone } = circumstances;
  const { partitionId, index } = entry;
  definition._code?.locate?.(error);
  if (definition.onError === 'stop' || codeOf(error) === 'APPLY_FAILED' || isExhaustion(error))
    throw error;
  if (step === 'apply' && !isBug(error))
    return failureOf(problems.apply, error, undefined, isUndone);
  if (step === 'entry')
    instance.observe?.({
      level: 'warn',
      name: 'entry-skipped',
      fields: { partitionId, index, error },
    });
  else instance.onBug?.({ partitionId, index, error: loggableError(error) });
  const problem =
    error instanceof UnfinishedStatement
      ? 'the command is incomplete, and only its other changes stay'
      : problems[step];
  return failureOf(problem, error, step, isUndone);
}

/** The error if a logger can read its name, message and stack; else a copy of its message. */
export function loggableError(thrown: unknown): Error {
  try {
    const parts = isError(thrown) ? [thrown.name, thrown.message, thrown.stack ?? ''] : [undefined];
    if (parts.every((part) => typeof part === 'string')) return thrown as Error;
  } catch {
    // A getter of the application has thrown.
  }
  return new Error(reasonOf(thrown));
}

/** The service of the workflows has this key on its definition. */
export const workflowsKey: symbol = Symbol.for('kommander.workflows');

/** The types of values that need no copy. */
const sharedTypes: ReadonlySet<string> = new Set(['boolean', 'number', 'string']);

/**
 * A copy of a plain object whose fields are primitives or empty lists; undefined for any other
 * value. Unlike `copyOf`, it does not look for getters, symbols or frozen objects, which the
 * results of the library's own machines never have.
 */
function shallowCopyOf(result: unknown): object | undefined {
  if (!isObject(result) || Object.getPrototypeOf(result) !== Object.prototype) return undefined;
  const copy = { ...result };
  for (const name in copy) {
    const field = copy[name];
    if (Array.isArray(field) && field.length === 0) copy[name] = [];
    else if (isObject(field)) return undefined;
  }
  return copy;
}

/**
 * Whether a definition is that of the recipes or the workflows, and so no code of an application.
 */
export function isOfLibrary(definition: { readonly builtIn?: boolean }): boolean {
  return definition.builtIn === true || workflowsKey in definition;
}
