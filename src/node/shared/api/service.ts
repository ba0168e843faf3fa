// The public types of a service's handle, which has one method for each command and query.

import type {
  AnswerOf,
  Arguments,
  Attempt,
  QueryAttempt,
  ResultOf,
} from '../../../base/operation-types.ts';
import type { ReadOptions, WriteOptions } from './calls.ts';

export type { Attempt };

/** The last argument of a command's call. Unlike for `replicate`, `retry` is on by default. */
export type CallOptions = Pick<
  WriteOptions,
  'timeoutMs' | 'signal' | 'retry' | 'idempotencyKey' | 'sequence'
> & {
  /** What the command gets as `context.caller`: 1 to 255 characters. */
  readonly caller?: string | undefined;
  /**
   * Resolves only when the messages that the command's key has sent so far have run, and so has the
   * `onRefusal` of those that failed. After WAIT_TIMEOUT, the command has taken effect.
   */
  readonly waitForMessages?: boolean | undefined;
};

export interface CommandMethod<Command> {
  /**
   * Runs the command in the partition that owns its key, from any node. The command takes effect
   * once, even if the leader fails.
   *
   * @throws INVALID_ARGUMENT the schema has refused the input; nothing was written
   * @throws COMMAND_REFUSED the command has called `refuse`
   * @throws COMMAND_FAILED the command has thrown
   * @throws MACHINE_VERSION the partition does not run a version with this command yet
   * @throws any other error says by `mayHaveCommitted` whether the command may have run
   */
  (...given: Arguments<Command, CallOptions>): Promise<ResultOf<Command>>;
  /** The same, but a refusal is a result and not an error. */
  attempt(...given: Arguments<Command, CallOptions>): Promise<Attempt<Command>>;
}

/** Who asks for a query's `live` answers, and when the iteration over them ends. */
export interface LiveOptions {
  /** What the query gets as `context.caller`: 1 to 255 characters. */
  readonly caller?: string | undefined;
  /** Milliseconds for an outage, or for one slow answer: 1 … 2^31 - 1. Default: 60,000. */
  readonly timeoutMs?: number;
  /** Ends the live query with ABORTED. */
  readonly signal?: AbortSignal;
}

type QueryCallOptions = Omit<ReadOptions, 'key'> & Pick<LiveOptions, 'caller'>;

/**
 * @throws INVALID_ARGUMENT, MACHINE_VERSION
 * @throws COMMAND_REFUSED, REQUEST_REFUSED the query has called `refuse`, or has thrown
 * @throws READ_TIMEOUT the replica was not ready in time, or the query was too slow
 */
export type QueryMethod<Query> = (
  ...given: Arguments<Query, QueryCallOptions>
) => Promise<AnswerOf<Query>>;

interface QueryAttemptMethod<Query> {
  /** As the query, but a refusal is a result and not an error. */
  attempt(...given: Arguments<Query, QueryCallOptions>): Promise<QueryAttempt<Query>>;
}

export interface LiveMethod<Query> {
  /**
   * The present answer, and a new one whenever it has changed. No answer is older than the one
   * before it, and a slow reader gets only the latest. It begins when the first is asked for.
   *
   * @throws QUEUE_FULL the service has 100,000 live queries on this node
   * @throws INVALID_OPTION, ABORTED, NODE_CLOSED, and as the query, if that lasts for `timeoutMs`
   */
  live(...given: Arguments<Query, LiveOptions>): AsyncGenerator<AnswerOf<Query>, void>;
}

type Methods<Commands, Queries> = {
  readonly [Name in keyof Commands]: CommandMethod<Commands[Name]>;
} & {
  readonly [Name in keyof Queries]: QueryMethod<Queries[Name]> &
    QueryAttemptMethod<Queries[Name]> &
    LiveMethod<Queries[Name]>;
};

/** The handle of a service, for example `ServiceHandle<typeof shows>`. */
export type ServiceHandle<
  Service extends { readonly commands: unknown; readonly queries: unknown },
> = Methods<Service['commands'], Service['queries']>;

export interface ServiceMethods {
  /**
   * The commands and queries of a service, as methods. They work on every node, and a command takes
   * effect once, even if a node fails meanwhile.
   *
   * @example
   * const service = node.service(wallets);
   * await service.deposit({ id: 'ada', cents: 500 });
   * console.log(await service.balance('ada'));
   * @throws INVALID_ARGUMENT this node was not given the machine, or it has no `commands`
   */
  service<Service extends { readonly commands: unknown; readonly queries: unknown }>(
    machine: Service,
  ): ServiceHandle<Service>;
}
