// What the application says about a typed state machine, and the check of it for callers in JavaScript.

import { types } from 'node:util';
import { invalidOption } from '../base/errors.ts';
import { aFlag, type OptionTable, settingsOf, type TestRule } from '../base/option-table.ts';
import type { Codec, CommittedEntry } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';

/** The place of a command in the log. It is the same on every replica. */
export type CommandEntry = Pick<CommittedEntry, 'partitionId' | 'index' | 'term' | 'timestamp'>;

/** Named reads. Each takes the state and at most one argument, which travels as JSON, and returns data. */
export type MachineQueries<State> = Readonly<
  Record<string, (state: State, argument: never) => unknown>
>;

/** The argument of `defineMachine`. All its functions are synchronous, and depend on nothing but their arguments. */
export interface MachineDefinition<State, Command, Result, Queries = unknown> {
  /** Creates the state of an empty partition, which is an object. */
  readonly initial: () => State;
  /** Changes `state` in place, on every replica, and returns what the caller gets. */
  readonly apply: (state: State, command: Command, entry: CommandEntry) => Result;
  /** Reads that work on every node, also without a replica. Clients of the gRPC API can call them too. */
  readonly queries?: Queries & MachineQueries<State>;
  /** Refuses a command before it is written, by throwing or by returning `false`. It cannot change the command. */
  readonly check?: (command: NoInfer<Command>) => unknown;
  /** Whether a client of the gRPC API may write this command, which has passed `check`. Default: none. */
  readonly accepts?: (command: NoInfer<Command>) => boolean;
  /** Whether a command adds no data, as a delete does. Only such commands are written while memory is full. Default: none. */
  readonly frees?: (command: NoInfer<Command>) => boolean;
  /**
   * What happens when `apply` throws, or an entry is not a command. `reject` (default): the caller gets COMMAND_FAILED,
   * changes made until then stay, and the replicas go on. `stop`: the replica stops with APPLY_FAILED.
   */
  readonly onError?: 'reject' | 'stop';
  /** For splits and merges: returns a state with only the keys that `keeps` selects. It must not change `state`. */
  readonly split?: (state: State, keeps: (key: string | Uint8Array) => boolean) => NoInfer<State>;
  /** With `split`: adds the keys of `other` to `state`. `sourceIndex` is above all indexes that `other` has seen. */
  readonly merge?: (state: State, other: State, sourceIndex: LogIndex) => void;
  /** For commands. Default: JSON; what it would change is refused. */
  readonly codec?: Codec<Command>;
  /** For snapshots. The default keeps primitives, plain objects, arrays, `Map`, `Set`, `Date` and `Uint8Array`. */
  readonly stateCodec?: Codec<NoInfer<State>>;
  /**
   * `false`: replicas do not compare their states. Default: they do, with a `stateCodec` while it gives at most 4 MiB.
   * `true` lifts that limit; each comparison then decodes a copy of the state.
   */
  readonly compare?: boolean;
  /** For results. Default: as for snapshots. */
  readonly resultCodec?: Codec<NoInfer<Result>>;
}

const isSynchronous = (value: unknown): boolean =>
  typeof value === 'function' && !types.isAsyncFunction(value);
const aFunction: TestRule = { expected: 'a synchronous function', accepts: isSynchronous };
const aCodec: TestRule = {
  expected: 'an object with encode() and decode()',
  accepts: (codec) =>
    ['encode', 'decode'].every((name) => isSynchronous(Reflect.get(Object(codec), name))),
};
const definitionTable: OptionTable<MachineDefinition<never, never, never>> = {
  initial: { ...aFunction, isRequired: true },
  apply: { ...aFunction, isRequired: true },
  queries: {
    expected: 'an object of synchronous functions',
    accepts: (queries) =>
      typeof queries === 'object' &&
      queries !== null &&
      Object.values(queries).every(isSynchronous),
  },
  check: aFunction,
  accepts: aFunction,
  frees: aFunction,
  onError: { choices: ['reject', 'stop'] },
  split: aFunction,
  merge: aFunction,
  codec: aCodec,
  stateCodec: aCodec,
  compare: aFlag,
  resultCodec: aCodec,
};

/** @throws INVALID_OPTION */
export function checkDefinition(definition: object): void {
  const { split, merge } = settingsOf(definitionTable, { ...definition }, { owner: 'a machine' });
  if ((split === undefined) !== (merge === undefined))
    throw invalidOption(
      split ? 'merge' : 'split',
      'of a machine is missing: give split and merge together',
    );
}
