// The public types of typed handles: the calls of a node in terms of one machine's commands, results and state.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { CommandEntry } from '../../../typed/definition.ts';
import type {
  CommitResult,
  ReadOptions,
  TicketOptions,
  WaitOptions,
  WriteOptions,
} from './calls.ts';
import type { FeedOptions } from './feed.ts';
import type { OpenTicket } from './tickets.ts';

/** A string that remembers, for the compiler only, what committing it gives. */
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

/** A committed command with its place. */
export interface TypedEntry<Command> extends CommandEntry {
  readonly command: Command;
}

type AtOnceOptions = Omit<WriteOptions, 'autoCommit' | 'ticketMs'> & { readonly autoCommit?: true };
type ArgumentOf<Query> = Query extends (state: never, ...rest: infer Rest) => unknown
  ? Rest extends []
    ? [argument?: undefined]
    : Rest
  : never;
type AnswerOf<Query> = Query extends (...given: never) => infer Answer ? Answer : never;

/** What both handles can do. Each call also throws what its untyped form throws. */
interface TypedCalls<State, Command, Result, Queries, Without extends string> {
  readonly partitionId: PartitionId;
  /** Replicates a command that takes effect only when its ticket is committed. */
  replicate(command: Command, options: Omit<TicketOptions, Without>): Promise<TypedTicket<Result>>;
  /**
   * Replicates a command, and resolves with what `apply` returned for it.
   *
   * @throws INVALID_ARGUMENT `check` or the codec has refused it; nothing was written
   * @throws COMMAND_FAILED `apply` has thrown; a `KommanderError` keeps its own code
   */
  replicate(command: Command, options?: Omit<AtOnceOptions, Without>): Promise<Result>;
  replicateAll(
    commands: readonly Command[],
    options: Omit<TicketOptions, Without>,
  ): Promise<TypedTicket<Result[]>>;
  /**
   * Replicates commands as one proposal, and resolves with their results and the position of the last.
   *
   * @throws as `replicate`, for the first command that fails; the others take effect
   */
  replicateAll(
    commands: readonly Command[],
    options?: Omit<AtOnceOptions, Without>,
  ): Promise<TypedCommit<Result[]>>;
  /** Commits a ticket of this machine, and resolves with the result of its command, or the results of its commands. */
  commit<Committed = Result>(
    ticket: Ticket<Committed>,
    options?: WaitOptions,
  ): Promise<NoInfer<Committed>>;
  rollback(ticket: string, options?: WaitOptions): Promise<void>;
  /**
   * Calls `reader` with this node's state, which has the entries up to `index`. It must not change the state, nor use it after
   * an `await`. If what it returns is data, the caller gets a copy.
   *
   * @throws NO_REPLICA this node has no replica: use `query`
   */
  read<Answer>(
    reader: (state: Readonly<State>, index: LogIndex) => Answer,
    options?: Omit<ReadOptions, Without>,
  ): Promise<Awaited<Answer>>;
  /**
   * Calls one of the machine's `queries`: on this node if it has a replica, and on the leader otherwise.
   *
   * @throws REQUEST_REFUSED the query has thrown
   */
  query<Name extends keyof Queries & string>(
    name: Name,
    ...rest: [...ArgumentOf<Queries[Name]>, options?: Omit<ReadOptions, 'key'>]
  ): Promise<AnswerOf<Queries[Name]>>;
}

/** The typed way to the partition that owns a key, whatever is split, merged or moved. */
export interface TypedRoute<State, Command, Result, Queries = unknown>
  extends TypedCalls<State, Command, Result, Queries, 'key'> {}

/** The typed way to one partition. */
export interface TypedPartition<State, Command, Result, Queries = unknown>
  extends TypedCalls<State, Command, Result, Queries, never> {
  /** The commands that `apply` gets, including those for which it throws. Entries that are not commands are left out. */
  entries(options?: FeedOptions): AsyncGenerator<TypedEntry<Command>, void>;
  /** The open tickets, oldest first. */
  tickets(options?: WaitOptions): Promise<readonly OpenTicket[]>;
}
