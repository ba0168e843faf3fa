// The definition of a typed state machine. `validation.ts` checks it for callers in JavaScript.

import type { Codec, CommittedEntry } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import type { CommandContext, Operation, QueryContext } from './commands/operations.ts';
import type { Health } from './health.ts';

/** The position of a command in the log. It is the same on every replica. */
export type CommandEntry = Pick<CommittedEntry, 'partitionId' | 'index' | 'term' | 'timestamp'>;

/** Named reads. Each takes the state and at most one JSON argument, and returns data. */
export type MachineQueries<State> = Readonly<
  Record<string, (state: State, argument: never) => unknown>
>;

/**
 * How many events and refusals each partition keeps for subscribers, in its journal. Change them
 * only in a new version.
 */
export interface JournalBounds {
  /** Milliseconds for which every record stays. Default: 60,000. */
  readonly keptMs?: number;
  /** Older records stay while the journal has at most this many bytes. Default: 256 KiB. */
  readonly keptBytes?: number;
  /**
   * Beyond this, recent records are dropped too, and so are those of a consumer that has more than
   * this unhandled. Unsent messages have a separate limit of the same size, and are never dropped.
   * Default: 16 MiB.
   */
  readonly bytesMax?: number;
}

/** What the hook `authorize` of a service decides on. */
export interface PublicCall {
  /** The id in the caller's token; undefined if it has none. */
  readonly caller: string | undefined;
  readonly kind: 'command' | 'query' | 'subscription';
  /** Of the command or query; empty for a subscription. */
  readonly name: string;
  /** As the schema has given it. The hook must not change it. */
  readonly input: unknown;
  /** Undefined if the call has no key, and so may concern all. */
  readonly key: string | undefined;
}

/** The argument of `defineMachine` for a machine with one function for all its commands. */
export interface MachineDefinition<State, Command, Result, Queries = unknown, Earlier = never>
  extends SharedDefinition<State, Command, Result, Earlier> {
  /** Changes `state` in place, on every replica, and returns what the caller gets. */
  readonly apply: (state: State, command: Command, entry: CommandEntry) => Result;
  /** Reads that work on every node, even without a replica, and for clients of the gRPC API. */
  readonly queries?: Queries & MachineQueries<State>;
}

/** What definitions with `apply` and with `commands` have in common. */
export interface SharedDefinition<State, Command, Result, Earlier> {
  /** Creates the state of an empty partition, which is an object. */
  readonly initial: () => State;
  /** Raise it, and give `previous`, whenever you change what a command does. Default: 1. */
  readonly version?: number;
  /** The version before this one, for as long as a partition or a backup may be in it. */
  readonly previous?: { (): { readonly state: Earlier }; readonly definition: object };
  /** Whether a partition switches to this version only when a call needs it. Default: false. */
  readonly switchOnDemand?: boolean;
  /**
   * Only for the machines that come with Kommander: a member's release tells which versions it has,
   * so a switch does not wait for a member that is down.
   */
  readonly builtIn?: boolean;
  /**
   * Converts the previous version's state to this version's, or changes that state in place. For a
   * state in SQLite, it may be SQL.
   */
  readonly migrate?: ((state: NoInfer<Earlier>) => NoInfer<State> | void) | string;
  /**
   * Gives a pending timer of the previous version another command or input, or cancels it. If it
   * returns nothing, the timer stays as it is.
   */
  readonly migrateTimer?: (timer: {
    readonly key: string;
    readonly id: string;
    readonly command: string;
    readonly input: unknown;
  }) => { readonly command: string; readonly input?: unknown } | 'cancel' | undefined;
  /**
   * Lets the state be split by key as it grows. The state must be a Map, or have only Maps, and a
   * command fails at the entries of other keys. Otherwise, write `split` and `merge`.
   */
  readonly keyed?: boolean;
  /**
   * For `apply`: refuses a command before it is written, by throwing or returning `false`.
   *
   * @deprecated Use `input` of `command`.
   */
  readonly check?: (command: NoInfer<Command>) => unknown;
  /**
   * For `apply`: whether a gRPC client may write this command, which has passed `check`.
   *
   * @deprecated Use `public` of `command`, and the HTTP port.
   */
  readonly accepts?: (command: NoInfer<Command>) => boolean;
  /**
   * For `apply`: whether a command adds no data, and so may be written while memory is full.
   *
   * @deprecated Use `frees` of `command`.
   */
  readonly frees?: (command: NoInfer<Command>) => boolean;
  /**
   * What happens when a command throws, or an entry is not a command. With `reject` (default), the
   * caller gets COMMAND_FAILED, and the replicas go on. The command is undone, except with `apply`
   * or a `stateCodec`. With `stop`, the replica stops with APPLY_FAILED.
   */
  readonly onError?: 'reject' | 'stop';
  /**
   * For splits and merges: returns a state with only the keys that `keeps` selects. It must not
   * change `state`.
   */
  readonly split?: (state: State, keeps: (key: string | Uint8Array) => boolean) => NoInfer<State>;
  /** Adds the keys of `other` to `state`. `sourceIndex` is above all indexes `other` has seen. */
  readonly merge?: (state: State, other: State, sourceIndex: LogIndex) => void;
  /**
   * For `apply`: encodes commands. The default is JSON, and refuses values that JSON would change.
   *
   * @deprecated Use `commands`, whose inputs the library encodes.
   */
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

/** A definition of either kind, as the library sees it once it is checked. */
export interface AnyDefinition extends SharedDefinition<object, unknown, unknown, object> {
  readonly check?: (command: unknown) => unknown;
  readonly accepts?: (command: unknown) => boolean;
  readonly frees?: (command: unknown) => boolean;
  readonly codec?: Codec<unknown>;
  /** With `builtIn`, the newest version's `health` is called, whatever the state's version. */
  health?(state: object, context: QueryContext): Health | undefined;
  readonly apply?: (
    state: object,
    command: unknown,
    entry: CommandEntry,
    context?: CommandContext,
  ) => unknown;
  readonly name?: string;
  readonly commands?: Readonly<Record<string, Operation>>;
  readonly queries?: Readonly<Record<string, Operation>>;
  readonly events?: object;
  readonly publicEvents?: readonly string[];
  readonly authorize?: (call: PublicCall) => unknown;
  readonly journal?: JournalBounds;
  readonly _code?: FrozenCode;
}

/** What a frozen version (one whose code `kommander freeze` has bundled) knows of its code. */
export interface FrozenCode {
  /** Distinguishes it from other code with the same version number. */
  readonly id?: string | undefined;
  /** By this number, a caller who does not know the cluster's versions names the build. */
  readonly alias?: number | undefined;
  /** The `Versions` of a service with builds, which do not follow from `previous`. */
  readonly versions?: object | undefined;
  /** Replaces the positions of the bundle in an error's stack by those of the source. */
  readonly locate?: ((error: unknown) => void) | undefined;
}
