// The public types of live queries and subscriptions through the client.

import type { KommanderError } from '../base/errors.ts';
import type { AnswerOf, Arguments, PublicNames, Schema } from '../base/operation-types.ts';

export interface FollowOptions {
  /** Ends it with ABORTED. */
  readonly signal?: AbortSignal | undefined;
  /** Milliseconds without a node that serves it, then TRANSPORT_FAILED. Default: 60,000. */
  readonly timeoutMs?: number | undefined;
}

export interface RemoteLive<Query> {
  /**
   * The present answer, and a new one whenever it has changed, from whichever node is up. No answer
   * is older than the one before it, and a slow reader gets only the latest.
   *
   * @throws QUEUE_FULL, TRANSPORT_FAILED, and as the query
   */
  live(...given: Arguments<Query, FollowOptions>): AsyncGenerator<AnswerOf<Query>, void>;
  /**
   * The same answers for a [web page](docs/build/web-pages.md), with whether they are current. It
   * waits for a node without a limit. Nothing is sent before the store has a subscriber, and as
   * long as it has one, an equal input gives the same store.
   *
   * @throws INVALID_ARGUMENT the input is not data
   */
  follow(...given: InputOf<Arguments<Query, never>>): LiveStore<AnswerOf<Query>>;
}

type InputOf<Given extends readonly unknown[]> = [] extends Given
  ? [input?: Given[0]]
  : [input: Given[0]];

/** A store as React's `useSyncExternalStore` and Svelte take it. Its functions need no `this`. */
export interface LiveStore<Answer> {
  /** Calls `listener` at once, and after each change. @returns what ends that */
  readonly subscribe: (listener: (state: LiveState<Answer>) => void) => () => void;
  /** The same object until something changes. */
  readonly getSnapshot: () => LiveState<Answer>;
}

/** What a `LiveStore` holds: the latest answer of a live query, and whether it is current. */
export type LiveState<Answer> =
  | {
      /** A node serves the query, or did so a moment ago. */
      readonly isCurrent: true;
      readonly answer: Answer;
      readonly error: undefined;
      readonly hasEnded: false;
    }
  | {
      readonly isCurrent: false;
      /** The last one; undefined before the first. */
      readonly answer: Answer | undefined;
      /** Why the answer is not current, as soon as that is known. */
      readonly error: KommanderError | undefined;
      /**
       * Waiting does not cure `error`, so the client no longer tries, until the store gets a new
       * subscriber.
       */
      readonly hasEnded: boolean;
    };

export interface RemoteSubscribeOptions<Query = string> extends FollowOptions {
  /** Gives only the events of this key. Without it, the token must be allowed to read all keys. */
  readonly key?: string | undefined;
  /** The cursor of the last item that you have dealt with; null counts as none. */
  readonly after?: string | null | undefined;
  /** Where to begin if there is no cursor, as for `node.subscribe`. A query must be public. */
  readonly from?:
    | 'first'
    | 'oldest'
    | 'now'
    | { readonly query: Query; readonly input?: unknown }
    | undefined;
}

export interface EventService {
  readonly queries: unknown;
  readonly events: unknown;
}

type PublicEvents<Service> = Service extends {
  readonly definition: { readonly publicEvents?: readonly (infer Name)[] };
}
  ? Name
  : string;

type EventOf<Events, Public> = {
  readonly id: string;
  readonly key: string;
  readonly timeMs: number;
} & (unknown extends Events
  ? { readonly name: string; readonly data: unknown }
  : {
      [Name in keyof Events]: {
        readonly name: Name;
        readonly data: Events[Name] extends Schema<infer _, infer Data> ? Data : never;
      };
    }[keyof Events & Public]);

/** A public event, or the answer of the query in `from` for one partition. */
export type RemoteItem<
  Service extends EventService,
  Query extends PublicNames<Service['queries']> = never,
> = { readonly cursor: string } & (
  | {
      readonly event: EventOf<Service['events'], PublicEvents<Service>>;
      readonly state?: undefined;
    }
  | (Query extends unknown
      ? {
          readonly event?: undefined;
          readonly state: {
            readonly answer: AnswerOf<Service['queries'][Query]>;
            readonly isFirst: boolean;
          };
        }
      : never)
);

export interface RemoteSubscriptions {
  /**
   * The `publicEvents` of a service, each once and in order for each key, from whichever node is
   * up. For `from: { query }`, give the query's name as the second type argument too.
   *
   * @throws CURSOR_GONE, PERMISSION_DENIED, ROUTE_NOT_FOUND, QUEUE_FULL, TRANSPORT_FAILED
   */
  subscribe<Service extends EventService, Query extends PublicNames<Service['queries']> = never>(
    service: string,
    options?: RemoteSubscribeOptions<NoInfer<Query>>,
  ): AsyncGenerator<RemoteItem<Service, Query>, void>;
}
