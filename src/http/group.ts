// The interfaces for route groups, the modules of the HTTP API. Every port has the group of
// administration routes; the key-value store, the recipes and the application's services each add
// one, with a state of its own.

import type { LeaderHint, OperationOutcome } from '../client/protocol/batch.ts';
import type { BoundedRoute, HttpAnswer, RouteContext, RouteTable } from '../net/index.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { MachineFactory } from '../ports/state-machine.ts';
import type { PartitionId, Wal } from '../ports/wal.ts';
import type { Caller } from './caller.ts';
import type { Fields } from './fields.ts';
import type { Audience } from './guard.ts';
import type { CallerTiming } from './idempotency.ts';
import type { RequestDates } from './request-dates.ts';

/** A running node, as it is given to a port. */
export interface Attached {
  readonly node: KommanderNode;
  /** The option `machines` of the node. */
  readonly namedMachines: Readonly<Record<string, MachineFactory>>;
  /** The option `sessionMs` of the node. */
  readonly sessionMs: number;
  /** The node's log store. */
  readonly log: Pick<Wal, 'read'>;
  /** The option `backup` of the node. */
  readonly backup?: NodeOptions['backup'];
  /** Why the node is not ready; empty if it is. */
  readonly unreadyReasons: () => Promise<readonly string[]>;
  /**
   * The numbers of keys in the partitions of `stateMachine`. Absent: that machine does not count
   * its keys.
   */
  readonly keyCounts?: KeyCounts;
}

export interface KeyCounts {
  /** The number of keys in this node's replica. */
  of(partitionId: PartitionId): number | undefined;
  /** Asks other nodes where this one has no replica, and leaves out those that do not answer. */
  survey(
    partitionIds: readonly PartitionId[],
    signal: AbortSignal,
  ): Promise<ReadonlyMap<PartitionId, { readonly keyCount: number; readonly stateBytes: number }>>;
}

/** What all groups of a port share. */
export interface Served extends Attached {
  readonly clock: Clock;
  readonly observer: Observer;
  readonly dates: RequestDates;
  /** Fires when the port begins to close. Answers that last long must end then. */
  readonly closing: AbortSignal;
  /**
   * The requests that are waiting in `whileWaiting`, which limits their number. The key is a
   * request's signal, and the value counts its waits.
   */
  readonly waits: Map<AbortSignal, number>;
  /** How many SQL statements of operators are running. Absent until the first. */
  statementCount?: number;
  /** What a batch may contain, by the field `op`. */
  readonly operations: ReadonlyMap<string, BatchOperations>;
}

/** Routes that belong together. `Given` is what `attach` must get for them besides the node. */
export interface RouteGroup<State = unknown, Given = unknown> {
  readonly routes: RouteTable<HttpRoute<State>>;
  /** A regular expression without groups for each parameter in the paths. */
  readonly parameters?: Readonly<Record<string, string>>;
  /** Makes the state that the routes get, once there is a node. */
  open(served: Served & Given): State;
  /** The operations that the group adds to batches. */
  operationsOf?(state: State): BatchOperations;
  /** Called when the port begins to close, and awaited before the node closes. */
  close?(state: State): Promise<void> | void;
}

/** The progress of a node's start. */
export interface ServerStart {
  readonly nodeId: string;
  /** Why the node has no cluster yet; undefined when it does not wait for one. */
  waitReason: string | undefined;
  /** The node waits because the cluster knows it with another data directory. */
  isRefused: boolean;
  /** The node listens for a former cluster. That ends within seconds, so calls wait for it. */
  isListening?: boolean;
}

/** What a route gets of a request. */
export type HttpContext = RouteContext<Caller>;

export type HttpRoute<State = Served> = (NodeRoute<State> | ServerRoute) & {
  /**
   * Which restricted tokens may use the route. Absent: it is for tokens with full access alone. Web
   * pages of the allowed origins may use the routes for `key-holders`, the tokens that are limited
   * to prefixes of keys.
   */
  readonly openTo?: Audience;
  /** Pages of the allowed origins may use the route, although it is not for `key-holders` alone. */
  readonly isForPages?: boolean;
};

/** A route that needs no node. */
interface ServerRoute extends BoundedRoute {
  readonly answerAlways: (context: HttpContext) => HttpAnswer | Promise<HttpAnswer>;
}

interface NodeRoute<State> extends BoundedRoute {
  readonly probe?: 'health' | 'readiness';
  /** Answers while there is no node yet. Absent: SERVER_STARTING. */
  readonly answerStarting?: (
    start: ServerStart,
    context: RouteContext,
  ) => HttpAnswer | Promise<HttpAnswer>;
  answer(state: State, context: HttpContext): HttpAnswer | Promise<HttpAnswer>;
}

/** What a group of routes adds to batches. */
export interface BatchOperations {
  /** The values of the field `op`. */
  readonly names: readonly string[];
  /**
   * Called for each batch that has such operations, before any runs. If it throws, the whole batch
   * fails.
   */
  begin(context: HttpContext, body: Uint8Array): BatchRunner;
}

/** Runs the operations of one group in one batch. */
export interface BatchRunner {
  /**
   * Runs one operation. It gets no abort signal, because an abort listener would cost more than a
   * read does. The node's time-out ends it.
   */
  run(fields: Fields, part: BatchPart): Promise<OperationOutcome>;
  /** The leaders of the partitions that have answered since the last call. */
  takeLeaders?(): readonly LeaderHint[];
}

/** One operation of a batch. */
export interface BatchPart extends CallerTiming {
  /** Its position in the request. */
  readonly position: number;
  /** How many requests it counts as; at first 1. @see countAs */
  requestCount: number;
}
