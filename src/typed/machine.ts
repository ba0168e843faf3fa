// Turns a machine of commands and results into a state machine of bytes. The node knows nothing of
// types: it gets an ordinary `StateMachine`, and `typed-handles.ts` stands between the node and the
// caller.

import { invalidArgument, invalidOption, type KommanderError } from '../base/errors.ts';
import type { ProposalInput, SnapshotData, StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import { outcomeOf, passes } from './commands/commands.ts';
import { outcomeCodec } from './commands/outcome.ts';
import { reasonOf } from './commands/thrown.ts';
import { jsonCodec } from './data/json-codec.ts';
import { lettingGo } from './data/steps.ts';
import { checkDefinition, type MachineDefinition, type MachineQueries } from './definition.ts';
import type { Instance } from './instance.ts';
import { decodeFocus } from './state/outline.ts';
import { codecStore, type StateStore, tableStore } from './state/state-store.ts';
import { dataCodec } from './table/data-codec.ts';

/** A typed state machine. Pass it as the option `stateMachine`, and to get typed handles. */
export interface Machine<State, Command, Result, Queries = unknown> {
  /** Creates one replica's machine. @throws INVALID_OPTION the initial state cannot be stored */
  (partitionId?: PartitionId): StateMachine & { readonly state: State };
  readonly definition: MachineDefinition<State, Command, Result, Queries>;
  /** The entry for a command. @throws INVALID_ARGUMENT `check` or the codec refuses it */
  encode(command: Command): ProposalInput;
  /** The command in an entry. Throws if the entry is not a command. */
  decode(entry: ProposalInput): Command;
}

/** During a restore there is no state, so that the old and the new state are never both held. */
export interface RestorableInstance<State> extends Instance<State> {
  /** Set while there is no state. If the restore fails, the rejected promise stays. */
  restoring?: Promise<void> | undefined;
}

/** A property, so that it survives `{ ...machine }`. All copies of the package share the key. */
export const instanceKey: unique symbol = Symbol.for('kommander.instance');
const commandType = 'command';
/**
 * A new state is encoded on trial after 1, 2, 4, … commands, up to this number. A state that cannot
 * be stored thus fails in the application's first test, and not at its first checkpoint.
 */
const trialCountMax = 64;

/**
 * Defines a state machine in terms of commands and results. The library encodes them, and takes the
 * snapshots.
 *
 * @throws INVALID_OPTION
 */
export function defineMachine<State extends object, Command, Result, Queries>(
  definition: MachineDefinition<State, Command, Result, Queries>,
): Machine<State, Command, Result, Queries> {
  checkDefinition(definition);
  const { codec } = definition;
  const create = (): StateMachine & { readonly state: State } => {
    const state = definition.initial();
    if (typeof state !== 'object' || state === null)
      throw invalidOption('initial', 'of a machine must return an object, such as { total: 0 }');
    return stateMachineOf(machine, { machine, state });
  };
  const machine: Machine<State, Command, Result, Queries> = Object.assign(create, {
    definition,
    encode(command: Command) {
      try {
        if (!passes(definition.check, command)) throw new Error('check() refused it');
        return { type: commandType, data: (codec ?? jsonCodec).encode(command) };
      } catch (cause) {
        throw refusedArgument('command', cause);
      }
    },
    decode({ type, data }: ProposalInput) {
      if (type !== commandType) throw new Error(`its type is "${type}", not "${commandType}"`);
      // The bytes are a view of the log, and a codec may keep them, so it gets a copy.
      return codec === undefined
        ? (jsonCodec.decode(data) as Command)
        : codec.decode(new Uint8Array(data));
    },
  });
  return machine;
}

/** The typed side of a state machine, if it has one. */
export function instanceOf(
  stateMachine: StateMachine | undefined,
): RestorableInstance<unknown> | undefined {
  return (stateMachine as { [instanceKey]?: Instance<unknown> } | undefined)?.[instanceKey];
}

/** The error for a value that cannot be sent. */
export function refusedArgument(argument: string, cause: unknown): KommanderError {
  return invalidArgument(argument, `the ${argument} is not valid: ${reasonOf(cause)}`, cause);
}

function stateMachineOf<State extends object, Command, Result>(
  machine: Machine<State, Command, Result>,
  instance: RestorableInstance<State>,
): StateMachine & { readonly state: State; readonly [instanceKey]: unknown } {
  const { queries, check, accepts, frees, split, merge, stateCodec, resultCodec, compare } =
    machine.definition;
  const store =
    stateCodec === undefined
      ? tableStore<State>(compare !== false)
      : codecStore(stateCodec, compare);
  /** The commands applied since the state was created or restored. */
  let appliedCount = 0;
  let isNew = true;
  // The state is copied, because `initial` may return objects that all partitions would share.
  instance.state = store.first(instance.state);
  return {
    [instanceKey]: instance,
    get state() {
      return instance.state;
    },
    apply(entries) {
      store.noteChange();
      return entries.map((entry) => {
        const outcome = outcomeOf(machine, instance, entry);
        appliedCount += 1;
        if (isNew && appliedCount <= trialCountMax && Number.isInteger(Math.log2(appliedCount)))
          store.tryOut(instance.state);
        return outcome;
      });
    },
    resultCodec: outcomeCodec(resultCodec ?? dataCodec),
    snapshot: () => store.snapshot(instance.state),
    restore(data) {
      appliedCount = 0;
      isNew = false;
      instance.restoring = restore(instance, store, data);
      return instance.restoring;
    },
    memoryUse: () => store.memoryUse(instance.state, appliedCount),
    ...(compare !== false && {
      stateDigest() {
        const steps = store.digest(instance.state);
        return steps && lettingGo(steps);
      },
      stateOutline: (focus) => lettingGo(store.outline(instance.state, decodeFocus(focus))),
    }),
    ...(queries && {
      query: (request) => whenWhole(instance, () => answerOf(queries, instance.state, request)),
    }),
    ...(accepts && {
      accepts(type, data) {
        const command = machine.decode({ type, data });
        return passes(check, command) && accepts(command);
      },
    }),
    ...(frees && { freesMemory: (type, data) => frees(machine.decode({ type, data })) }),
    ...(split &&
      merge && {
        snapshotRange: (range) => store.partBytes(split(instance.state, (key) => range.has(key))),
        async restoreRange(range, data, sourceIndex = 0) {
          const other = data && (await store.partIn(data));
          store.noteChange();
          instance.state = split(instance.state, (key) => !range.has(key));
          if (other !== undefined) merge(instance.state, other, sourceIndex);
        },
      }),
  };
}

async function restore<State>(
  instance: RestorableInstance<State>,
  store: StateStore<State>,
  data: SnapshotData,
): Promise<void> {
  store.noteChange();
  instance.state = undefined as State;
  instance.state = await store.restore(data);
  instance.restoring = undefined;
}

/** Waits for a restore, which may begin just after the node has admitted a read. */
function whenWhole<Answer>(
  instance: RestorableInstance<unknown>,
  look: () => Answer,
): Answer | Promise<Answer> {
  return instance.restoring?.then(() => whenWhole(instance, look)) ?? look();
}

function answerOf<State>(
  queries: MachineQueries<State>,
  state: State,
  request: Uint8Array,
): Uint8Array {
  const { name, argument } = (jsonCodec.decode(request) ?? {}) as Record<string, unknown>;
  const query =
    typeof name === 'string' && Object.hasOwn(queries, name) ? queries[name] : undefined;
  if (query === undefined) throw new Error(`its queries are ${Object.keys(queries).join(', ')}`);
  return dataCodec.encode(query(state, argument as never));
}
