// The public types of subscriptions to the events of a service. Each partition keeps the events
// that its commands have emitted, and the commands that were refused, as records in a bounded
// journal. A subscriber reads on from a cursor. A consumer is a named subscriber whose position the
// cluster stores. A hold only keeps unread records, for a subscriber that stores its own cursor.

import type { BackoffOptions } from '../../../base/backoff.ts';
import type { EventData } from '../../../services/commands/operations.ts';
import type { GivenOf, RefusalOf } from '../../../services/service/service.ts';
import type { WaitOptions } from './calls.ts';

interface AnyService {
  readonly commands: unknown;
  readonly queries: unknown;
  readonly events: unknown;
}

interface Recorded {
  /** The same on every node and in every delivery, so it can serve as an idempotency key. */
  readonly id: string;
  /** The key of the command. */
  readonly key: string;
  /** The command's `timeMs`. */
  readonly timeMs: number;
}

/** What a command has emitted, for example `ServiceEvent<typeof shows>`. */
export type ServiceEvent<Service extends AnyService, Data = EventData<Service['events']>> = {
  [Name in keyof Data & string]: Recorded & { readonly name: Name; readonly data: Data[Name] };
}[keyof Data & string];

type InputOf<Command> = Command extends (
  state: never,
  input: infer Input,
  context: never,
) => unknown
  ? Input
  : never;

/** A command that was refused. If it has thrown instead, `refusal` is COMMAND_FAILED. */
export type ServiceRefusal<Service extends AnyService, Commands = Service['commands']> = {
  [Name in keyof Commands & string]: Recorded & {
    readonly command: Name;
    readonly input: InputOf<Commands[Name]>;
  } & (
      | RefusalOf<Commands[Name]>
      | { readonly refusal: 'COMMAND_FAILED'; readonly details: undefined }
    );
}[keyof Commands & string];

/** What a query has answered in one partition. */
export interface StatePart<Query> {
  readonly answer: Query extends (...given: never) => infer Part ? Part : never;
  /** Discard all that you have built before you use this part. */
  readonly isFirst: boolean;
}

/** An item has one of `event`, `refused` and `state`. */
type Item<Name extends string, Value> = { readonly [Own in Name]: Value } & {
  readonly [Other in Exclude<'event' | 'refused' | 'state', Name>]?: undefined;
} & {
  /** The position after this item. Pass it as `after` to resume from there. */
  readonly cursor: string;
};

/**
 * What `subscribe` gives: an event, with `refusals` also a refused command, and with a query in
 * `from` first that query's answers.
 */
export type SubscriptionItem<
  Service extends AnyService,
  Refusals extends boolean = false,
  Query extends keyof Service['queries'] = never,
> =
  | Item<'event', ServiceEvent<Service>>
  | (Refusals extends true ? Item<'refused', ServiceRefusal<Service>> : never)
  | (Query extends unknown ? Item<'state', StatePart<Service['queries'][Query]>> : never);

/** Which events `subscribe` gives, and where it begins. */
export interface SubscribeOptions<Refusals = boolean, Query = string, Input = unknown> {
  /** Gives only the items of this key. A query in `from` must have the same key. */
  readonly key?: string | undefined;
  /** The cursor of the last item that you have dealt with; null counts as none. */
  readonly after?: string | null | undefined;
  /**
   * Where to begin if there is no cursor, or the consumer is new: at the `first` event ever
   * (default), at the `oldest` that is kept, `now`, or with the answers of a query.
   */
  readonly from?:
    | 'first'
    | 'oldest'
    | 'now'
    | { readonly query: Query; readonly input?: Input; readonly caller?: string | undefined };
  /** Also gives the commands that were refused or have thrown. Default: false. */
  readonly refusals?: Refusals;
  /**
   * The cluster stores the position under this name, and retains the unread records. An item is
   * acknowledged when the loop asks for the next. Subscriptions of one name share the items.
   */
  readonly consumer?: string;
  /**
   * Milliseconds after which another subscription takes the items that a `consumer` has not
   * acknowledged, 1,000 … 86,400,000. Default: 30,000.
   */
  readonly leaseMs?: number;
  /** Instead of `consumer`, if you store the cursor: keeps the unread records under this name. */
  readonly hold?: string;
  /**
   * What happens when the records that a `consumer` or `hold` has not read fill a journal: they are
   * dropped, or commands are refused with STATE_FULL. The cluster keeps the last value that was
   * given. At first: `refuse`.
   */
  readonly whenFull?: 'drop' | 'refuse';
  /** Milliseconds for which a partition may be unavailable, 1 … 2^31 - 1. Default: 60,000. */
  readonly timeoutMs?: number;
  /** Ends the subscription with ABORTED. */
  readonly signal?: AbortSignal;
}

/** One attempt at an event, or at a refusal. */
export type Delivery<Service extends AnyService, Refusals extends boolean = false> = (
  | { readonly event: ServiceEvent<Service>; readonly refused?: undefined }
  | (Refusals extends true
      ? { readonly event?: undefined; readonly refused: ServiceRefusal<Service> }
      : never)
) & {
  /** 1 for the first delivery. One that may have been lost with its process counts too. */
  readonly attempt: number;
};

/** The name of a consumer, and how `consume` runs and repeats its handler. */
export interface ConsumeOptions<Refusals = boolean, Given = never>
  extends Pick<SubscribeOptions<Refusals>, 'refusals' | 'whenFull'>,
    BackoffOptions {
  /** The cluster keeps the position under this name. Calls with one name share the events. */
  readonly consumer: string;
  /** Where a new consumer begins, as for `subscribe`. Default: `first`. */
  readonly from?: 'first' | 'oldest' | 'now';
  /** How many handlers run at one time, each for another key: 1 … 10,000. Default: 1. */
  readonly concurrency?: number;
  /** How often an event is tried before it has failed permanently: 1 … 1,000,000. Default: 10. */
  readonly attempts?: number;
  /**
   * Called with the error and the delivery when a handler throws, and with only the error when a
   * partition cannot be reached. Consumption continues. By default, some errors of both kinds are
   * logged as `consumer-error`.
   */
  readonly onError?: (error: unknown, delivery?: Given) => void;
  /**
   * Milliseconds of silence after which another node takes over, 1,000 … 86,400,000. The lease is
   * renewed while handlers run. Default: 30,000.
   */
  readonly leaseMs?: number;
  /** Milliseconds after which `onError` is told of an unavailable partition. Default: 60,000. */
  readonly timeoutMs?: number;
  /** On abort, no new handler starts, and the call resolves when the running ones have ended. */
  readonly signal?: AbortSignal;
}

/** An event or refusal whose last attempt has failed. */
export type FailedEvent<Service extends AnyService> = Delivery<Service, true> & {
  /** The id of the event or refusal. */
  readonly id: string;
  /** Up to 1,024 characters of the last error's text and of its causes. */
  readonly error: string;
  /** Milliseconds since 1970. */
  readonly failedAtMs: number;
};

/** A message that has failed without an `onRefusal`, an `onRefusal` that has failed, or a timer. */
export interface FailedMessage {
  readonly id: string;
  /** Only for a timer whose command has thrown: its id. `from.service` is then empty. */
  readonly timer?: string;
  /** The beginning of that timer's error, if the answering replica has run it since it opened. */
  readonly error?: string;
  readonly from: { readonly service: string; readonly key: string };
  readonly key: string;
  readonly command: string;
  readonly input: unknown;
  /** As `context.refusal`. The log event `message-failed` has the text of an error. */
  readonly refusal: { readonly code: string; readonly details: unknown };
  /** Milliseconds since 1970. */
  readonly failedAtMs: number;
}

/** The progress of a reader for which the cluster retains events: a `consumer` or a `hold`. */
export interface ConsumerStatus {
  readonly name: string;
  /** The time of the oldest record that it has not acknowledged; undefined if there is none. */
  readonly pendingSinceMs: number | undefined;
  /** The journal has dropped events that it has not acknowledged. */
  readonly isOvertaken: boolean;
}

export interface EventMethods {
  /**
   * The events of all partitions of a service, in order for each key, and new ones as they commit.
   * It begins when the first item is asked for, and reads only as fast as it is consumed.
   *
   * @example
   * for await (const item of node.subscribe(wallets)) console.log(item);
   * @throws CURSOR_GONE the next records are dropped, or the cursor is from another history
   * @throws TOO_MANY_CONSUMERS, INVALID_OPTION, INVALID_ARGUMENT, ABORTED, NODE_CLOSED
   * @throws NO_LEADER, or another error that has lasted for `timeoutMs`
   */
  subscribe<
    Service extends AnyService,
    Refusals extends boolean = false,
    Query extends keyof Service['queries'] = never,
  >(
    machine: Service,
    options?: SubscribeOptions<Refusals, Query, GivenOf<Service['queries'][Query]>>,
  ): AsyncGenerator<SubscriptionItem<Service, Refusals, Query>, void>;
  /**
   * Calls `handler` for each event of a named consumer, at least once, and for those of one key in
   * order. If it throws, that key waits for another attempt while the others go on. Resolves when
   * `signal` is aborted or the node closes, and the handlers have ended.
   *
   * @throws CURSOR_GONE, TOO_MANY_CONSUMERS, INVALID_OPTION, INVALID_ARGUMENT
   */
  consume<Service extends AnyService, Refusals extends boolean = false>(
    machine: Service,
    handler: (delivery: Delivery<Service, NoInfer<Refusals>>) => unknown,
    options: ConsumeOptions<Refusals, Delivery<Service, NoInfer<Refusals>>>,
  ): Promise<void>;
  /**
   * The events at which a consumer has failed permanently, oldest failure first: up to `limit` (1 …
   * 1,000, default 100), and about 1 MiB of each partition.
   */
  failedEvents<Service extends AnyService>(
    machine: Service,
    consumer: string,
    options?: WaitOptions & { readonly limit?: number },
  ): Promise<FailedEvent<Service>[]>;
  /**
   * Gives a failed event to its consumer again, with a fresh count of attempts, after the events
   * that its key already has. Resolves with whether there was such an event.
   *
   * @throws CURSOR_GONE the consumer was removed
   */
  retryFailedEvent(
    machine: AnyService,
    consumer: string,
    id: string,
    options?: WaitOptions,
  ): Promise<boolean>;
  /** Resolves with whether there was such an event. */
  removeFailedEvent(
    machine: AnyService,
    consumer: string,
    id: string,
    options?: WaitOptions,
  ): Promise<boolean>;
  /** The failed messages and timers of a service, with the order and limits of `failedEvents`. */
  failedMessages(
    machine: AnyService,
    options?: WaitOptions & { readonly limit?: number },
  ): Promise<FailedMessage[]>;
  /**
   * Runs a failed message or timer again. Resolves with whether there was one. For a timer, it
   * first waits until that has fired, at most for `timeoutMs`.
   */
  retryFailedMessage(machine: AnyService, id: string, options?: WaitOptions): Promise<boolean>;
  /** Resolves with whether there was such a message. */
  removeFailedMessage(machine: AnyService, id: string, options?: WaitOptions): Promise<boolean>;
  /** The consumers and holds of a service, by name. */
  consumers(machine: AnyService, options?: WaitOptions): Promise<ConsumerStatus[]>;
  /**
   * Forgets a consumer or hold, if there is one. Its subscriptions end with CURSOR_GONE, and its
   * failed events stay.
   */
  removeConsumer(machine: AnyService, name: string, options?: WaitOptions): Promise<void>;
}
