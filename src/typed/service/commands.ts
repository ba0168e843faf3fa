// Runs the application's functions for one command: `check` before the command is written, and
// `apply` on every replica.

import { types } from 'node:util';
import { watch } from '../../base/thenables.ts';
import type { Codec, CommittedEntry, ProposalInput } from '../../ports/state-machine.ts';
import { type Bug, codeOf, type Failure, failureOf } from '../commands/outcome.ts';
import { errorClassOf, isError, reasonOf } from '../commands/thrown.ts';
import { objectionIn } from '../commands/verdict.ts';
import { copyOf } from '../data/copy.ts';
import type { CommandEntry, MachineDefinition } from '../definition.ts';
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
export function passes<Command>(
  check: ((command: Command) => unknown) | undefined,
  command: Command,
): boolean {
  if (check === undefined) return true;
  const verdict = check(command);
  if (types.isPromise(verdict)) {
    watch(verdict, () => {});
    throw new Error('check() returned a promise, but must be synchronous');
  }
  const objection = objectionIn(verdict, command);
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
 * A result may be a part of the state: later commands would change it, and the caller must not.
 * Throws if it cannot be encoded.
 */
export function copiedResult<Result>(
  { resultCodec }: { readonly resultCodec?: Codec<Result> },
  result: Result,
): Result {
  // A promise is refused below; its rejection must not end the process too.
  if (typeof result === 'object' && types.isPromise(result)) watch(result, () => {});
  return resultCodec === undefined
    ? copyOf(result)
    : resultCodec.decode(resultCodec.encode(result));
}

interface Circumstances {
  readonly definition: { readonly onError?: 'reject' | 'stop' };
  readonly instance: Instance<unknown>;
  readonly entry: CommandEntry;
  /** The store has undone what the command changed. */
  readonly isUndone?: boolean;
}

/** Reports an error if it is a bug. @throws the error if it must stop the replica */
export function failureAt(step: Bug, error: unknown, circumstances: Circumstances): Failure {
  const { definition, instance, entry, isUndone } = circumstances;
  const { partitionId, index } = entry;
  if (definition.onError === 'stop' || codeOf(error) === 'APPLY_FAILED' || isExhaustion(error))
    throw error;
  if (step === 'apply' && !bugClasses.includes(errorClassOf(error)))
    return failureOf(problems.apply, error);
  if (step === 'entry')
    instance.observe?.({
      level: 'warn',
      name: 'entry-skipped',
      fields: { partitionId, index, error },
    });
  else instance.onBug?.({ partitionId, index, error: reportable(error) });
  return failureOf(problems[step], error, step, isUndone);
}

/** Whether stack or memory ran out. A replica with more of them would reach another state. */
function isExhaustion(error: unknown): boolean {
  return (
    errorClassOf(error) === 'RangeError' &&
    /^(?:Maximum call stack|Array buffer allocation)/.test(reasonOf(error))
  );
}

/** The error if a logger can read its name, message and stack; else a copy of its message. */
function reportable(thrown: unknown): Error {
  try {
    const parts = isError(thrown) ? [thrown.name, thrown.message, thrown.stack ?? ''] : [undefined];
    if (parts.every((part) => typeof part === 'string')) return thrown as Error;
  } catch {
    // A getter of the application has thrown.
  }
  return new Error(reasonOf(thrown));
}
