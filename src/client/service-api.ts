// The public types of a service as a client sees it. They mirror those of `node.service`.

import type {
  AnswerOf,
  Arguments,
  Attempt,
  PublicNames,
  QueryAttempt,
  ResultOf,
} from '../base/operation-types.ts';
import type { RemoteLive } from './stream-api.ts';

export interface AnyService {
  readonly commands: unknown;
  readonly queries: unknown;
}

interface Limits {
  /** Ends the call with ABORTED. */
  readonly signal?: AbortSignal | undefined;
  /** Default: that of the client. */
  readonly timeoutMs?: number | undefined;
}

export interface CommandOptions extends Limits {
  /** Makes the command take effect once over several calls: 1 to 255 characters of ASCII. */
  readonly idempotencyKey?: string | undefined;
  /** Lets one key serve many commands in turn, each with a higher number. Default: 0. */
  readonly sequence?: number | undefined;
  /** Resolves only when the messages of the command have run, and their `onRefusal` too. */
  readonly waitForMessages?: boolean | undefined;
}

export interface QueryOptions extends Limits {
  /** Default: `linearizable`. */
  readonly consistency?: 'linearizable' | 'lease' | 'bounded' | 'local' | undefined;
  /** Required with `bounded`. */
  readonly maxStalenessMs?: number | undefined;
}

export interface RemoteCommand<Command> {
  /**
   * Runs the command once, however often the request has to be sent.
   *
   * @throws INVALID_ARGUMENT, PERMISSION_DENIED, ROUTE_NOT_FOUND nothing was written
   * @throws COMMAND_REFUSED, COMMAND_FAILED the command has called `refuse`, or has thrown
   * @throws OUTCOME_UNKNOWN the command may have taken effect, or still may
   */
  (...given: Arguments<Command, CommandOptions>): Promise<ResultOf<Command>>;
  /** The same, but a refusal is a result and not an error. */
  attempt(...given: Arguments<Command, CommandOptions>): Promise<Attempt<Command>>;
}

/**
 * @throws INVALID_ARGUMENT, PERMISSION_DENIED, ROUTE_NOT_FOUND
 * @throws COMMAND_REFUSED, REQUEST_REFUSED the query has called `refuse`, or has thrown
 * @throws READ_TIMEOUT the query was too slow for `timeoutMs`
 */
export type RemoteQuery<Query> = (
  ...given: Arguments<Query, QueryOptions>
) => Promise<AnswerOf<Query>>;

interface RemoteQueryAttempt<Query> {
  /** As the query, but a refusal is a result and not an error. */
  attempt(...given: Arguments<Query, QueryOptions>): Promise<QueryAttempt<Query>>;
}

/** The public commands and queries of a service, for example `RemoteService<typeof shop>`. */
export type RemoteService<Service extends AnyService> = {
  readonly [Name in PublicNames<Service['commands']>]: RemoteCommand<Service['commands'][Name]>;
} & {
  readonly [Name in PublicNames<Service['queries']>]: RemoteQuery<Service['queries'][Name]> &
    RemoteQueryAttempt<Service['queries'][Name]> &
    RemoteLive<Service['queries'][Name]>;
};
