// Builds the router of an HTTP port from its groups of routes. A group is a module of the API, such
// as the routes of services or of administration, and has a state of its own. The port listens
// before its node is open, so each group gets its state only when the node is attached. This file
// also answers the requests that come before that, or after the port has begun to close.

import { setMaxListeners } from 'node:events';
import { assert } from '../base/assert.ts';
import { isKommanderError, KommanderError } from '../base/errors.ts';
import { socketPath } from '../client/protocol/socket.ts';
import { type HttpAnswer, jsonAnswer, openRouter, type Router } from '../net/index.ts';
import type { OwnNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import { pathHeadOf } from './cors.ts';
import type {
  Attached,
  BatchOperations,
  HttpContext,
  HttpRoute,
  RouteGroup,
  Served,
  ServerStart,
} from './group.ts';
import { operatorRoutes } from './operators/routes.ts';
import { RequestDates } from './request-dates.ts';
import { serviceRoutes } from './services/group.ts';

/** A group of routes on this port, with the state that its routes get. */
interface Mount<Given> {
  readonly group: RouteGroup<unknown, Given>;
  /** Absent until there is a node. */
  state?: unknown;
}

export type MountedRoute = HttpRoute<unknown> & { readonly mount: { readonly state?: unknown } };

interface MountOptions<Given> {
  readonly groups: readonly RouteGroup<unknown, Given>[];
  readonly start?: ServerStart;
  /** A sentence that is added to the error for an unknown route below `/v1/`. */
  readonly routeAdvice?: string;
  readonly clock: Clock;
  readonly observer: Observer;
}

/** `Given` is what the groups need from `attach` besides the node. */
export class Mounts<Given> {
  readonly router: Router<MountedRoute>;
  /** The first two segments, such as `/v1/kv`, of the paths that pages of other origins may use. */
  readonly sharedPathHeads: Set<string> = new Set([socketPath]);
  readonly #options: MountOptions<Given>;
  readonly #mounts: readonly Mount<Given>[];
  readonly #closing = new AbortController();
  /** Resolves when the node is attached, or the port closes without one. */
  readonly #startEnded = Promise.withResolvers<void>();
  /** Absent until there is a node. */
  #served: Served | undefined;
  #closed: Promise<unknown> | undefined;

  constructor(options: MountOptions<Given>) {
    this.#options = options;
    // The router tries the routes in this order, and operators call least often.
    this.#mounts = [...options.groups, serviceRoutes, operatorRoutes].map((group) => ({ group }));
    const table: Record<string, MountedRoute> = {};
    const parameters: Record<string, string> = {};
    for (const mount of this.#mounts) {
      for (const [name, pattern] of Object.entries(mount.group.parameters ?? {})) {
        assert((parameters[name] ?? pattern) === pattern, 'a parameter has one pattern');
        parameters[name] = pattern;
      }
      for (const [request, route] of Object.entries(mount.group.routes)) {
        assert(table[request] === undefined, 'a route is in one group');
        table[request] = { ...route, mount };
        if (route.openTo === 'key-holders' || route.isForPages)
          this.sharedPathHeads.add(pathHeadOf(request.replace(/^\S+ /, '')));
      }
    }
    const router = openRouter(table, parameters);
    const { routeAdvice } = options;
    this.router = routeAdvice === undefined ? router : withRouteAdvice(router, routeAdvice);
    // Every long-lasting answer listens to this signal.
    setMaxListeners(0, this.#closing.signal);
  }

  get isClosing(): boolean {
    return this.#closed !== undefined;
  }

  attach(attached: Attached & Given): void {
    const { clock, observer } = this.#options;
    const operations = new Map<string, BatchOperations>();
    const closing = this.#closing.signal;
    const { sessionMs } = attached;
    const dates = new RequestDates({ node: attached.node as OwnNode, clock, sessionMs, closing });
    const served = { ...attached, clock, observer, dates, closing, operations, waits: new Map() };
    for (const mount of this.#mounts) {
      mount.state = mount.group.open(served);
      const groupOperations = mount.group.operationsOf?.(mount.state);
      if (groupOperations !== undefined)
        for (const name of groupOperations.names) operations.set(name, groupOperations);
    }
    this.#served = served;
    this.#startEnded.resolve();
  }

  /** @throws SERVER_STARTING, SERVER_CLOSING, and what the route throws */
  answer(route: MountedRoute, context: HttpContext): HttpAnswer | Promise<HttpAnswer> {
    if ('answerAlways' in route) return route.answerAlways(context);
    if (this.#served) {
      if (this.isClosing) throw refusal('SERVER_CLOSING', 'the server is shutting down');
      return this.#served.dates.withCorrection(context.headers, () =>
        route.answer(route.mount.state, context),
      );
    }
    const { start } = this.#options;
    if (route.probe === 'health') return jsonAnswer(200, { status: 'starting' });
    if (start !== undefined && route.answerStarting) return route.answerStarting(start, context);
    if (start?.isListening) {
      if (route.probe === undefined && !this.isClosing) return this.#answerLater(route, context);
      throw refusal('SERVER_STARTING', 'the node listens for a former cluster');
    }
    const reason = start?.waitReason;
    if (reason === undefined) throw refusal('SERVER_STARTING', 'the node is restoring its data');
    const waits = 'the node waits for its cluster';
    // A probe is not authenticated, so it does not get the reason, which names nodes and addresses.
    if (route.probe === 'readiness') throw refusal('SERVER_STARTING', waits);
    throw new KommanderError(`${waits}: ${reason}`, {
      code: 'SERVER_STARTING',
      details: { reason },
    });
  }

  async #answerLater(route: MountedRoute, context: HttpContext): Promise<HttpAnswer> {
    const { signal } = context;
    await this.#startEnded.promise;
    if (signal.aborted) throw refusal('SERVER_STARTING', 'the caller has left');
    return this.answer(route, context);
  }

  /** Ends the groups' waits and their work in the background. Idempotent. */
  close(): Promise<unknown> {
    this.#closing.abort();
    this.#startEnded.resolve();
    const opened = this.#served ? this.#mounts : [];
    this.#closed ??= Promise.all(opened.map(async ({ group, state }) => group.close?.(state)));
    return this.#closed;
  }
}

function withRouteAdvice(router: Router<MountedRoute>, advice: string): Router<MountedRoute> {
  return (method, path) => {
    try {
      return router(method, path);
    } catch (error) {
      if (!isKommanderError(error, 'ROUTE_NOT_FOUND') || !path.startsWith('/v1/')) throw error;
      // With a `reason`, a client tries the other nodes, which may have the route.
      const details = { ...error.details, reason: 'not-among-machines' };
      throw new KommanderError(`${error.message}. ${advice}`, { code: error.code, details });
    }
  };
}

function refusal(code: 'SERVER_STARTING' | 'SERVER_CLOSING', reason: string): KommanderError {
  return new KommanderError(`${reason}; the call had no effect`, { code });
}
