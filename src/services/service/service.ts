// The types of a service, which is a typed machine with commands by name, and what the compiler
// infers from its definition.

import type { GivenOf, RefusalOf, ResultOf } from '../../base/operation-types.ts';
import type { ProposalInput, StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type {
  CommandContext,
  EventData,
  EventSchemas,
  GivenToQuery,
  QueryContext,
} from '../commands/operations.ts';
import type { CommandEntry, JournalBounds, PublicCall, SharedDefinition } from '../definition.ts';
import type { Health } from '../health.ts';

export type { GivenOf, RefusalOf, ResultOf };

export type ServiceCommands<State, Events> = Readonly<
  Record<string, (state: State, input: never, context: CommandContext<Events>) => unknown>
>;

export type ServiceQueries<State> = Readonly<
  Record<string, (state: State, input: never, context: GivenToQuery) => unknown>
>;

/**
 * Lets a test call a plain query function with a context of its own, without `refuse`. @internal
 */
type Testable<Queries> = Queries & {
  readonly [Name in keyof Queries]: Queries[Name] extends QueryWith<QueryContext>
    ? unknown
    : Queries[Name] extends (state: infer State, input: infer Input, context: never) => infer Part
      ? (state: State, input: Input, context: QueryContext & Partial<GivenToQuery>) => Part
      : unknown;
};

type QueryWith<Context> = (state: never, input: never, context: Context) => unknown;

/** The argument of `defineMachine` for a service. */
export interface ServiceDefinition<
  State,
  Commands,
  Queries = unknown,
  Events = unknown,
  Earlier = never,
  Command = never,
  Result = never,
  Public extends string = string,
> extends SharedDefinition<State, Command, Result, Earlier> {
  /** Lets the service send and receive messages. It is also its key in the option `machines`. */
  readonly name?: string;
  /** The commands by name: each is made by `command`, or is a plain function. */
  readonly commands: Commands & ServiceCommands<NoInfer<State>, NoInfer<Events>>;
  /** The reads by name: each is made by `query`, or is a plain function. */
  readonly queries?: Queries & ServiceQueries<NoInfer<State>>;
  /** The events that commands may emit. Their schemas give the types, and are not run. */
  readonly events?: Events & EventSchemas;
  /** How long subscribers can read events and refusals. */
  readonly journal?: JournalBounds;
  /**
   * The findings and gauges of one partition, for `node.explain()` and the metrics. Each replica is
   * asked about once a second, so it must be quick, and change nothing. If it returns undefined, it
   * is called again only after the state has changed.
   */
  readonly health?: (state: NoInfer<State>, context: QueryContext) => Health | undefined;
  /** The events to which callers of the HTTP port may subscribe. Default: none. */
  readonly publicEvents?: readonly Public[] & readonly (keyof EventData<NoInfer<Events>>)[];
  /**
   * Decides on each call through the HTTP port, after its token has allowed it. Only `true` lets
   * the call pass. It runs on the node that was asked, and may be asynchronous.
   */
  readonly authorize?: (call: PublicCall) => boolean | PromiseLike<boolean>;
  /** Serves the callers of an earlier version that had no `commands`. */
  readonly apply?: (
    state: State,
    command: Command,
    entry: CommandEntry,
    context: CommandContext<NoInfer<Events>>,
  ) => Result;
}

/** A command with its input, as `encode`, the typed handles and the tools for tests take it. */
export type CallOf<Commands> = {
  [Name in keyof Commands & string]: {
    readonly name: Name;
    readonly input: GivenOf<Commands[Name]>;
  };
}[keyof Commands & string];

/** A result of `defineMachine`. Give it to a node, and use it to get typed handles. */
export interface TypedMachine<State, Command, Result, Queries = unknown> {
  /** Creates one replica's machine. @throws INVALID_OPTION the initial state cannot be stored */
  (partitionId?: PartitionId): StateMachine & { readonly state: State };
  readonly definition: {
    readonly apply?: (state: State, command: Command, entry: CommandEntry) => Result;
    readonly queries?: Queries;
  };
  /** The entry for a command. @throws INVALID_ARGUMENT the command is not valid */
  encode(command: Command): ProposalInput;
  /** The command in an entry. Throws if the entry is not a command. */
  decode(entry: ProposalInput): Command;
}

/** A service. Pass it in the option `machines`, and to `node.service`. */
export interface Service<
  State,
  Commands,
  Queries = unknown,
  Events = unknown,
  Command = CallOf<Commands>,
  Result = ResultOf<Commands[keyof Commands]>,
  Public extends string = string,
> extends TypedMachine<State, Command, Result, Queries> {
  readonly definition: TypedMachine<State, Command, Result, Queries>['definition'] & {
    readonly name?: string;
    readonly publicEvents?: readonly Public[];
    readonly queries?: Testable<Queries>;
  };
  /** These three are for the next version's definition; commands also for `send` and timers. */
  readonly commands: Commands;
  readonly queries: Testable<Queries>;
  readonly events: Events;
}
