// Assembles the HTTP server of one node, and starts and ends it. A request can arrive in four ways:
// at the server's own port, from the application's own HTTP server (`handle`), as a standard
// `Request` (`fetch`), or inside a WebSocket. All four lead to one `RouteServer`. It has the guard
// authenticate the request (guard.ts), and then passes it to `Mounts`, which holds the groups of
// routes: those for administrators, for services, and so on.
//
// The server opens before its node does, so that it can answer health checks during the start, and
// `attach` then gives it the node. When it closes, requests that are being worked on are answered,
// and new ones refused. The contract is docs/reference/http-api.md.

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { formatEndpoint } from '../base/endpoint.ts';
import type { SocketMode } from '../client/protocol/socket.ts';
import {
  catchListenerErrors,
  listenAt,
  openTlsMaterial,
  parseTarget,
  RouteServer,
  type TlsMaterial,
} from '../net/index.ts';
import type { CertificateState } from '../ports/certificates.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { Endpoint } from '../ports/transport.ts';
import { systemClock } from '../time/system-clock.ts';
import type { Caller } from './caller.ts';
import { HttpConnections } from './connections.ts';
import { shareWithOrigins } from './cors.ts';
import { FetchHandler } from './fetch-handler.ts';
import type { Attached, RouteGroup, ServerStart } from './group.ts';
import {
  challengeOf,
  checkHttpListen,
  HttpGuard,
  isGuarded,
  type OptionNames,
  unguardedHandlerError,
} from './guard.ts';
import { answerInvalidRequest } from './invalid-requests.ts';
import { defaultHttpLimits, type HttpLimits } from './limits.ts';
import { MountedAnswers } from './mounted-answers.ts';
import { type MountedRoute, Mounts } from './mounts.ts';
import { Sockets } from './sockets/sockets.ts';
import { asksForSocket, claimUpgrades } from './sockets/upgrades.ts';
import { certificateCheck, createTlsServer, type HttpTlsOptions } from './tls.ts';
import type { TokenSource } from './tokens.ts';

// An import of this module would also load all of `fetch`, which takes a tenth of a start.
const { createServer } = process.getBuiltinModule('node:http');

export interface HttpApiOptions<Given = unknown> {
  /**
   * `host:port`; port 0 takes a free one. Absent: requests come only through `handle` and `fetch`.
   */
  readonly listen?: Endpoint | undefined;
  /** The groups that the port has besides the operators' routes. */
  readonly groups: readonly RouteGroup<unknown, Given>[];
  readonly optionNames: OptionNames;
  /** A sentence for those who ask for a route that other ports have. */
  readonly routeAdvice?: string;
  readonly observer?: Observer;
  readonly limits?: Partial<HttpLimits>;
  /** Clients need one of these tokens. Absent: they need none. */
  readonly tokens?: TokenSource | undefined;
  /** Absent: nothing is encrypted. */
  readonly tls?: HttpTlsOptions | undefined;
  /** Allow unauthenticated access from other hosts. */
  readonly insecure?: boolean | undefined;
  /** Origins of the web pages that may use the API. Absent: none. */
  readonly origins?: readonly string[] | undefined;
  /**
   * What a WebSocket may carry. Absent: all requests; but only streams if a proxy or middleware may
   * be authenticating the callers, since it does not see the requests inside a socket.
   */
  readonly webSocket?: SocketMode | undefined;
  /** The progress of the node's start. It is read at every request until a node is attached. */
  readonly start?: ServerStart;
  /** The clock for the reports of refusals, and the reading of the token file. */
  readonly clock?: Clock | undefined;
}

export interface HttpApi<Given = unknown> {
  /** Where the API listens; empty if it does not. */
  readonly endpoint: Endpoint;
  /** The URL at which this host reaches the API. */
  readonly url: string | undefined;
  /**
   * Begins to serve the node; until then everything but `/healthz` is answered with
   * SERVER_STARTING.
   */
  attach(attached: Attached & Given): void;
  /** As `TlsMaterial.followState`; without TLS, nothing is called. */
  followCertificates(listener: (state: CertificateState) => void): void;
  /**
   * Answers a request that the application's own server has received. Never rejects.
   * @param isDirect the request has passed through no middleware of that server
   */
  readonly handle: (
    request: IncomingMessage,
    response: ServerResponse,
    isDirect?: boolean,
  ) => Promise<void>;
  /** Answers a standard request, whose URL may begin with `path`. Never rejects. */
  readonly fetch: (request: Request, path?: string) => Promise<Response>;
  /**
   * Loads replacement tokens and certificates, and returns the function that activates them.
   * @throws INVALID_OPTION
   */
  prepare(credentials: Pick<HttpApiOptions, 'tokens' | 'tls'>): Promise<() => void>;
  /**
   * Refuses new connections and requests from now on; resolves when pending requests are answered,
   * or after `waitMs`.
   */
  drain(waitMs: number): Promise<void>;
  /** Closes every connection. Idempotent. */
  close(): Promise<void>;
}

type Routes = RouteServer<MountedRoute, Caller>;

/**
 * Opens the server; it answers SERVER_STARTING until a node is attached.
 *
 * @throws TRANSPORT_FAILED the address cannot be bound
 * @throws INVALID_OPTION `listen` is not an endpoint, or other hosts reach it without
 *   authentication; the tokens or certificates cannot be read
 */
export async function openHttpApi<Given>(options: HttpApiOptions<Given>): Promise<HttpApi<Given>> {
  const { observer = () => {}, clock = systemClock } = options;
  const isLoopback = checkHttpListen(options);
  const tls =
    options.tls &&
    (await openTlsMaterial(options.tls.files, {
      mode: options.tls.mode,
      isForClients: true,
      clock,
      observer,
    }));
  try {
    return await openApi({ ...options, observer, clock, isLoopback }, tls);
  } catch (error) {
    tls?.close();
    throw error;
  }
}

async function openApi<Given>(
  options: HttpApiOptions<Given> & {
    readonly observer: Observer;
    readonly clock: Clock;
    readonly isLoopback: boolean;
  },
  tls: TlsMaterial | undefined,
): Promise<HttpApi<Given>> {
  const { listen, observer, clock, origins = [] } = options;
  const limits = { ...defaultHttpLimits, ...options.limits };
  const mounts = new Mounts(options);
  const { router } = mounts;
  // The CORS settings. `pathHeads` are the paths, such as `/v1/kv`, that other origins may use.
  const sharing = {
    origins,
    optionName: options.optionNames.origins,
    pathHeads: mounts.sharedPathHeads,
  };
  function newGuard(tokens: TokenSource | undefined): HttpGuard {
    const certificateProblem =
      options.tls?.mode === 'mtls' && tls ? certificateCheck(tls) : undefined;
    return new HttpGuard({
      ...options,
      sharing,
      tokens,
      certificateProblem,
      audienceOf: (method, path) => router(method, path).route.openTo,
    });
  }
  let guard = newGuard(options.tokens);
  const routes: Routes = new RouteServer({
    router,
    limits,
    clock,
    observer,
    failureEvent: 'http-request-failed',
    authorize: (request) => guard.check(request, parseTarget(request.url).path),
    answer: (route, context) => mounts.answer(route, context),
    errorHeaders: (error) =>
      error.code === 'NOT_AUTHENTICATED' ? { 'www-authenticate': challengeOf(error) } : {},
  });
  const connections = new HttpConnections(limits.connectionsMax);
  // Tracks the open responses on the application's server, so that they do not keep it from
  // closing.
  const mountedAnswers = new MountedAnswers();
  const sockets = new Sockets({
    limits,
    connections,
    pathHeads: mounts.sharedPathHeads,
    hasTokens: options.tokens !== undefined,
    configuredMode: options.webSocket,
    checkCaller: (upgrade) => guard.checkUpgrade(upgrade),
    handle: (request) => routes.handleCarried(request),
  });
  const fetchHandler = new FetchHandler({
    sharing,
    isGuarded: isGuarded(options),
    stalledMs: limits.stalledAnswerMs,
    clock,
    handle: (request) => routes.handleCarried(request),
  });
  const handle: RequestHandler = (
    request,
    response,
    { sendContinue, isBehindMiddleware = false } = {},
  ) => {
    if (mounts.isClosing) response.setHeader('connection', 'close');
    if (asksForSocket(request))
      return sockets
        .accept(request, response, isBehindMiddleware)
        .catch((error: unknown) => routes.refuse(request, response, error));
    // The response may tell the client that it can switch to a WebSocket.
    if (!mounts.isClosing) sockets.advertise(request, response, isBehindMiddleware);
    // Sets the CORS headers. True if that has answered the request, as for a preflight.
    if (shareWithOrigins(sharing, request, response)) return Promise.resolve();
    return routes.handle(request, response, sendContinue);
  };
  const server = newServer({ observer, limits, tls, routes, connections, handle });
  let endpoint = '';
  if (listen !== undefined) {
    await listenAt(server, { endpoint: listen, option: 'http', observer });
    const { address, port } = server.address() as AddressInfo;
    endpoint = formatEndpoint({ host: address, port });
  }

  async function drain(waitMs: number): Promise<void> {
    if (!mounts.isClosing) {
      server.close();
      sockets.drain();
      for (const response of routes.openResponses)
        if (!response.headersSent) response.setHeader('connection', 'close');
    }
    await Promise.all([mounts.close(), waitMs > 0 && idleWithin(routes, waitMs)]);
  }

  return {
    endpoint,
    url: listen && `${tls ? 'https' : 'http'}://${endpoint.replace(/^0\.0\.0\.0:/, '127.0.0.1:')}`,
    attach: (attached) => mounts.attach(attached),
    async handle(request, response, isDirect) {
      if (!isGuarded(options))
        return routes.refuse(request, response, unguardedHandlerError('http.handler'));
      // Keeps that server from giving our clients' WebSocket upgrades to its other listeners.
      claimUpgrades(request.socket);
      if (!asksForSocket(request)) mountedAnswers.track(request, response);
      return handle(request, response, { isBehindMiddleware: isDirect !== true });
    },
    fetch: (request, path) => fetchHandler.answer(request, path),
    followCertificates: (listener) => tls?.followState(listener),
    async prepare(credentials) {
      const next = newGuard(credentials.tokens);
      const useCertificates = credentials.tls && (await tls?.prepare(credentials.tls.files));
      return () => {
        useCertificates?.();
        guard.close();
        guard = next;
      };
    },
    drain,
    async close() {
      await drain(0);
      sockets.close();
      mountedAnswers.close();
      fetchHandler.close();
      connections.close();
      tls?.close();
      guard.close();
    },
  };
}

type RequestHandler = (
  request: IncomingMessage,
  response: ServerResponse,
  way?: { readonly sendContinue?: () => void; readonly isBehindMiddleware?: boolean },
) => Promise<void>;

function newServer(parts: {
  readonly observer: Observer;
  readonly limits: HttpLimits;
  readonly tls: TlsMaterial | undefined;
  readonly routes: Routes;
  readonly connections: HttpConnections;
  readonly handle: RequestHandler;
}): Server {
  const { limits, tls, connections, handle } = parts;
  const options = {
    headersTimeout: limits.headersTimeoutMs,
    requestTimeout: limits.requestTimeoutMs,
    keepAliveTimeout: limits.keepAliveTimeoutMs,
    connectionsCheckingInterval: Math.min(1_000, limits.headersTimeoutMs),
    noDelay: true,
  };
  const server = tls === undefined ? createServer(options) : createTlsServer(tls, options);
  catchListenerErrors(server, parts.observer);
  server.on('connection', (socket) => connections.admit(socket));
  server.on('request', (request, response) => {
    connections.noteRequest(request, response);
    void handle(request, response);
  });
  // Only the route knows how large a body it takes. So the route calls `sendContinue` to send "100
  // Continue". A client that is not invited may send its body or not, so its connection cannot be
  // used again.
  server.on('checkContinue', (request, response) => {
    const { shouldKeepAlive } = response;
    response.shouldKeepAlive = false;
    connections.noteRequest(request, response);
    const sendContinue = (): void => {
      response.shouldKeepAlive = shouldKeepAlive;
      response.writeContinue();
    };
    void handle(request, response, { sendContinue });
  });
  server.on('clientError', (error, socket) => answerInvalidRequest(parts, error, socket as Socket));
  return server;
}

function idleWithin(routes: Routes, waitMs: number): Promise<void> {
  return new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, waitMs);
    void routes.whenIdle().then(() => {
      clearTimeout(timer);
      resolve();
    });
  });
}
