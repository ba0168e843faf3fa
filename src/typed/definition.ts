// The definition of a typed state machine, and its validation for callers in JavaScript.

import { types } from 'node:util';
import { invalidOption } from '../base/errors.ts';
import { aFlag, type OptionTable, settingsOf, type TestRule } from '../base/option-table.ts';
import { isObject } from '../base/plain-object.ts';
import type { Codec, CommittedEntry } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';

/** The position of a command in the log. It is the same on every replica. */
export type CommandEntry = Pick<CommittedEntry, 'partitionId' | 'index' | 'term' | 'timestamp'>;

/** Named reads. Each takes the state and at most one JSON argument, and returns data. */
export type MachineQueries<State> = Readonly<
  Record<string, (state: State, argument: never) => unknown>
>;

/** The argument of `defineMachine`. Its functions must be synchronous and deterministic. */
export interface MachineDefinition<State, Command, Result, Queries = unknown> {
  /** Creates the state of an empty partition, which is an object. */
  readonly initial: () => State;
  /** Changes `state` in place, on every replica, and returns what the caller gets. */
  readonly apply: (state: State, command: Command, entry: CommandEntry) => Result;
  /** Reads that work on every node, even without a replica, and for clients of the gRPC API. */
  readonly queries?: Queries & MachineQueries<State>;
  /** Refuses a command before it is written, by throwing or returning `false`. Cannot change it. */
  readonly check?: (command: NoInfer<Command>) => unknown;
  /** Whether a gRPC client may write this command, which has passed `check`. Default: never. */
  readonly accepts?: (command: NoInfer<Command>) => boolean;
  /** Whether a command adds no data, and so may be written while memory is full. Default: never. */
  readonly frees?: (command: NoInfer<Command>) => boolean;
  /**
   * What happens when `apply` throws, or an entry is not a command. With `reject` (default), the
   * caller gets COMMAND_FAILED, the changes made so far stay, and the replicas go on. With `stop`,
   * the replica stops with APPLY_FAILED.
   */
  readonly onError?: 'reject' | 'stop';
  /**
   * For splits and merges: returns a state with only the keys that `keeps` selects. It must not
   * change `state`.
   */
  readonly split?: (state: State, keeps: (key: string | Uint8Array) => boolean) => NoInfer<State>;
  /** Adds the keys of `other` to `state`. `sourceIndex` is above all indexes `other` has seen. */
  readonly merge?: (state: State, other: State, sourceIndex: LogIndex) => void;
  /** Encodes commands. The default is JSON, and refuses values that JSON would change. */
  readonly codec?: Codec<Command>;
  /**
   * Encodes snapshots. The default supports primitives, plain objects, arrays, `Map`, `Set`, `Date`
   * and `Uint8Array`.
   */
  readonly stateCodec?: Codec<NoInfer<State>>;
  /**
   * Whether replicas compare their states. By default they do, but with a `stateCodec` only while
   * the encoded state has at most 4 MiB. `true` lifts that limit; each comparison then decodes a
   * copy of the state.
   */
  readonly compare?: boolean;
  /** Encodes results. The default is the same as for snapshots. */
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
    accepts: (queries) => isObject(queries) && Object.values(queries).every(isSynchronous),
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
