// Runs the application's functions for one command: `check` before it is written, and `apply` on every replica.

import { isKommanderError } from '../../base/errors.ts';
import { watch } from '../../base/thenables.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import type { ProposalInput } from '../call-types.ts';
import { copyOf } from './data-codec.ts';
import type { MachineDefinition } from './definition.ts';
import type { Instance } from './instance.ts';
import { failureOf } from './outcome.ts';

/** The `parse` of a schema returns the command, which may be 0, empty or null. */
export function passes<Command>(
  check: ((command: Command) => unknown) | undefined,
  command: Command,
): boolean {
  const verdict = check?.(command);
  if (verdict instanceof Promise) {
    watch(verdict, () => {});
    throw new Error('check() returned a promise, but must be synchronous');
  }
  return verdict === undefined || Boolean(verdict) || (verdict === command && verdict !== false);
}

/** Applies an entry. @returns its result or its failure @throws what must stop the replica */
export function outcomeOf<State, Command, Result>(
  machine: {
    readonly definition: MachineDefinition<State, Command, Result>;
    decode(entry: ProposalInput): Command;
  },
  { state, observe }: Instance<State>,
  entry: CommittedEntry,
): unknown {
  const { apply, resultCodec, onError } = machine.definition;
  const { partitionId, index, term, timestamp } = entry;
  let problem: string | undefined;
  try {
    const command = machine.decode(entry);
    problem = 'the command failed';
    // Without `restored`, which differs between replicas and must not get into a state.
    const result = apply(state, command, { partitionId, index, term, timestamp });
    problem = 'the command took effect, but its result needs a resultCodec that can keep it';
    // A promise is refused below; its rejection must not end the process too.
    if (result instanceof Promise) watch(result, () => {});
    // A result may be a part of the state, which later commands change, and which the caller must not change.
    return resultCodec === undefined
      ? copyOf(result)
      : resultCodec.decode(resultCodec.encode(result));
  } catch (error) {
    if (onError === 'stop' || isKommanderError(error, 'APPLY_FAILED') || isExhaustion(error))
      throw error;
    if (problem !== undefined) return failureOf(problem, error);
    observe?.({ level: 'warn', name: 'entry-skipped', fields: { partitionId, index, error } });
    return failureOf('the entry is not a command', error);
  }
}

/** Another replica may have more stack or memory, and would then have another state. */
function isExhaustion(error: unknown): boolean {
  return (
    error instanceof RangeError &&
    /^(?:Maximum call stack|Array buffer allocation)/.test(error.message)
  );
}
