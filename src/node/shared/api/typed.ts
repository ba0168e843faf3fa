// The public types of typed handles: the calls of a node in terms of one machine's commands,
// results and state.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { CommandEntry } from '../../../services/definition.ts';
import type {
  CommitResult,
  ReadOptions,
  TicketOptions,
  WaitOptions,
  WriteOptions,
} from './calls.ts';
import type { FeedOptions } from './feed.ts';
import type { OpenTicket } from './tickets.ts';

/** A ticket's string. For the compiler only, it carries the type of the result of `commit`. */
export type Ticket<Result> = string & { readonly resultType?: Result };

/** The position of a write, with its result. */
export interface TypedCommit<Result> extends Omit<CommitResult, 'ticket'> {
  readonly partitionId: PartitionId;
  readonly result: Result;
}

/** The position of a write that waits for its decision. */
export interface TypedTicket<Result> extends Omit<TypedCommit<unknown>, 'result'> {
  readonly ticket: Ticket<Result>;
}

/** A committed command with its position in the log. */
export interface TypedEntry<Command> extends CommandEntry {
  readonly command: Command;
  /**
   * `refused` if the command has thrown or was refused. Replicas remember this only for the latest
   * commands that they have applied themselves; of others it is `unknown`.
   */
  readonly outcome: 'applied' | 'refused' | 'unknown';
}

type AtOnceOptions = Omit<WriteOptions, 'autoCommit' | 'ticketMs'> & { readonly autoCommit?: true };
type ArgumentOf<Query> = Query extends (state: never, ...rest: infer Rest) => unknown
  ? Rest extends []
    ? [argument?: undefined]
    : Rest
  : never;
type AnswerOf<Query> = Query extends (...given: never) => infer Answer ? Answer : never;

/** The calls of both typed handles. Each also throws the errors of its untyped form. */
interface TypedCalls<State, Command, Result, Queries, Without extends string> {
  readonly partitionId: PartitionId;
  /** Replicates a command that takes effect only when its ticket is committed. */
  replicate(command: Command, options: Omit<TicketOptions, Without>): Promise<TypedTicket<Result>>;
  /**
   * Replicates a command, and resolves with what `apply` returned for it.
   *
   * @throws INVALID_ARGUMENT `check` or the codec has refused the command; nothing was written
   * @throws COMMAND_FAILED `apply` has thrown; a `KommanderError` keeps its own code
   */
  replicate(command: Command, options?: Omit<AtOnceOptions, Without>): Promise<Result>;
  replicateAll(
    commands: readonly Command[],
    options: Omit<TicketOptions, Without>,
  ): Promise<TypedTicket<Result[]>>;
  /**
   * Replicates commands as one proposal. Resolves with their results and the position of the last
   * command.
   *
   * @throws as `replicate`, for the first command that fails; the others take effect
   */
  replicateAll(
    commands: readonly Command[],
    options?: Omit<AtOnceOptions, Without>,
  ): Promise<TypedCommit<Result[]>>;
  /** Commits a ticket of this machine, and resolves with the result or results of its commands. */
  commit<Committed = Result>(
    ticket: Ticket<Committed>,
    options?: WaitOptions,
  ): Promise<NoInfer<Committed>>;
  rollback(ticket: string, options?: WaitOptions): Promise<void>;
  /**
   * Calls `reader` with this node's state, in which the entries up to `index` are applied. `reader`
   * fails if it writes, and must not use the state after an `await`. If `reader` returns data, the
   * caller gets a copy.
   *
   * @throws NO_REPLICA this node has no replica: use `query`
   */
  read<Answer>(
    reader: (state: Readonly<State>, index: LogIndex) => Answer,
    options?: Omit<ReadOptions, Without>,
  ): Promise<Awaited<Answer>>;
  /**
   * Calls one of the machine's `queries`: on this node if it has a replica, and on the leader
   * otherwise.
   *
   * @throws REQUEST_REFUSED the query has thrown
   */
  query<Name extends keyof Queries & string>(
    name: Name,
    ...rest: [...ArgumentOf<Queries[Name]>, options?: Omit<ReadOptions, 'key'>]
  ): Promise<AnswerOf<Queries[Name]>>;
}

/** A typed handle for the partition that owns a key. It follows splits, merges and moves. */
export interface TypedRoute<State, Command, Result, Queries = unknown>
  extends TypedCalls<State, Command, Result, Queries, 'key'> {}

/** A typed handle for one partition. */
export interface TypedPartition<State, Command, Result, Queries = unknown>
  extends TypedCalls<State, Command, Result, Queries, never> {
  /** The commands that `apply` gets, and what came of each. Other entries are left out. */
  entries(options?: FeedOptions): AsyncGenerator<TypedEntry<Command>, void>;
  /** The open tickets, oldest first. */
  tickets(options?: WaitOptions): Promise<readonly OpenTicket[]>;
}
