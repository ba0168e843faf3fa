// The HTTP server of one node: its connections, its start and its end. Requests that are being
// worked on when it closes are answered, and new ones refused. What the API answers is in
// routes.ts, who may ask is decided in guard.ts, and the contract is docs/reference/http-api.md.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { formatEndpoint } from '../../base/endpoint.ts';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { errorBody } from '../../base/http-errors.ts';
import type { Clock, Endpoint, Observer } from '../../index.ts';
import {
  type Answer,
  jsonAnswer,
  listenAt,
  openRouter,
  openTlsMaterial,
  parseTarget,
  RouteServer,
  type TlsMaterial,
} from '../../net/index.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Caller } from './caller.ts';
import { HttpConnections } from './connections.ts';
import { shareWithOrigins } from './cors.ts';
import { challengeOf, checkHttpListen, HttpGuard } from './guard.ts';
import { defaultHttpLimits, type HttpLimits } from './limits.ts';
import { httpParameters, httpRoutes } from './routes.ts';
import type { HttpContext, HttpRoute, KeyValueService, ServerStart } from './service.ts';
import { certificateCheck, createTlsServer, type HttpTlsOptions } from './tls.ts';
import type { TokenSource } from './tokens.ts';

export interface HttpApiOptions {
  /** `host:port`; port 0 takes a free one. */
  readonly listen: Endpoint;
  readonly observer?: Observer;
  readonly limits?: Partial<HttpLimits>;
  /** Clients need one of these tokens. Absent: they need none. */
  readonly tokens?: TokenSource | undefined;
  /** Absent: nothing is encrypted. */
  readonly tls?: HttpTlsOptions | undefined;
  /** Allow unauthenticated access from other machines. */
  readonly insecure?: boolean;
  /** Origins of the web pages that may use the API. Absent: none. */
  readonly origins?: readonly string[] | undefined;
  /** Read at every request until a service is attached. */
  readonly start?: ServerStart;
  /** Times the reports of refusals, and the reading of the token file. */
  readonly clock?: Clock;
}

export interface HttpApi {
  /** Where the API listens. */
  readonly endpoint: Endpoint;
  /**
   * Begins to serve the node; until then everything but `/healthz` is answered with
   * SERVER_STARTING.
   */
  attach(service: KeyValueService): void;
  /**
   * Reads other credentials of the same kinds, and returns the function that puts them to use.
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

interface ApiState {
  readonly server: Server;
  readonly limits: HttpLimits;
  guard: HttpGuard;
  readonly start: ServerStart | undefined;
  service: KeyValueService | undefined;
  isClosing: boolean;
}

/**
 * Opens the server; it answers SERVER_STARTING until a service is attached.
 *
 * @throws TRANSPORT_FAILED the address cannot be bound
 * @throws INVALID_OPTION `listen` is not an endpoint, or other machines reach it without
 *   authentication; the tokens or certificates cannot be read
 */
export async function openHttpApi(options: HttpApiOptions): Promise<HttpApi> {
  const { listen, insecure = false, observer = () => {}, clock = systemClock } = options;
  const isGuarded = options.tokens !== undefined || options.tls?.mode === 'mtls';
  checkHttpListen(listen, { isGuarded, insecure });
  const tls =
    options.tls &&
    (await openTlsMaterial(options.tls.files, { mode: options.tls.mode, clock, observer }));
  try {
    return await openApi({ ...options, observer, clock }, tls);
  } catch (error) {
    tls?.close();
    throw error;
  }
}

async function openApi(
  options: HttpApiOptions & { readonly observer: Observer; readonly clock: Clock },
  tls: TlsMaterial | undefined,
): Promise<HttpApi> {
  const { observer, clock, start, origins } = options;
  const limits = { ...defaultHttpLimits, ...options.limits };
  const router = openRouter(httpRoutes, httpParameters);
  function newGuard(tokens: TokenSource | undefined): HttpGuard {
    const certificateProblem =
      options.tls?.mode === 'mtls' && tls ? certificateCheck(tls) : undefined;
    return new HttpGuard({
      ...options,
      tokens,
      certificateProblem,
      audienceOf: (method, path) => router(method, path).route.openTo,
    });
  }
  const server = newServer(limits, tls);
  const state: ApiState = {
    server,
    limits,
    guard: newGuard(options.tokens),
    start,
    service: undefined,
    isClosing: false,
  };
  const routes = new RouteServer<HttpRoute, Caller>({
    router,
    limits,
    clock,
    observer,
    failureEvent: 'http-request-failed',
    authorize: (request) => authorize(state.guard, request as IncomingMessage),
    answer: (route, context) => answer(state, route, context),
    errorHeaders: (error) =>
      error.code === 'NOT_AUTHENTICATED' ? { 'www-authenticate': challengeOf(error) } : {},
  });
  const connections = new HttpConnections(limits.connectionsMax);
  server.on('connection', (socket) => connections.admit(socket));
  const take = (request: IncomingMessage, response: ServerResponse, invite?: () => void): void => {
    connections.noteRequest(request, response);
    if (state.isClosing) response.setHeader('connection', 'close');
    if (origins !== undefined && shareWithOrigins(origins, request, response)) return;
    void routes.take(request, response, invite);
  };
  server.on('request', take);
  // Only the route knows how large a body it takes. A client that is not asked for its body may
  // send it or not, so its connection cannot be used again.
  server.on('checkContinue', (request, response) => {
    const { shouldKeepAlive } = response;
    response.shouldKeepAlive = false;
    take(request, response, () => {
      response.shouldKeepAlive = shouldKeepAlive;
      response.writeContinue();
    });
  });
  server.on('clientError', (error, socket) => {
    answerInvalidRequest(state, routes, error, socket as Socket);
  });
  await listenAt(server, { endpoint: options.listen, option: 'http', observer });
  const { address, port } = server.address() as AddressInfo;

  return {
    endpoint: formatEndpoint({ host: address, port }),
    attach(service) {
      state.service = service;
    },
    async prepare(credentials) {
      const guard = newGuard(credentials.tokens);
      const useCertificates = credentials.tls && (await tls?.prepare(credentials.tls.files));
      return () => {
        useCertificates?.();
        state.guard.close();
        state.guard = guard;
      };
    },
    drain: (waitMs) => drain(state, routes, waitMs),
    async close() {
      await drain(state, routes, 0);
      connections.close();
      tls?.close();
      state.guard.close();
    },
  };
}

function newServer(limits: HttpLimits, tls: TlsMaterial | undefined): Server {
  const options = {
    headersTimeout: limits.headersTimeoutMs,
    requestTimeout: limits.requestTimeoutMs,
    keepAliveTimeout: limits.keepAliveTimeoutMs,
    connectionsCheckingInterval: Math.min(1_000, limits.headersTimeoutMs),
    noDelay: true,
  };
  return tls === undefined ? createServer(options) : createTlsServer(tls, options);
}

async function drain(
  state: ApiState,
  routes: RouteServer<HttpRoute, Caller>,
  waitMs: number,
): Promise<void> {
  if (!state.isClosing) {
    state.isClosing = true;
    state.server.close();
    for (const response of routes.openResponses)
      if (!response.headersSent) response.setHeader('connection', 'close');
  }
  if (waitMs === 0) return;
  await new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, waitMs);
    void routes.idle().then(() => {
      clearTimeout(timer);
      resolve();
    });
  });
}

/** @throws NOT_AUTHENTICATED */
function authorize(guard: HttpGuard, request: IncomingMessage): Caller {
  return guard.check(request, parseTarget(request.url).path);
}

function answer(
  { service, isClosing, start }: ApiState,
  route: HttpRoute,
  context: HttpContext,
): Answer | Promise<Answer> {
  if ('answerAlways' in route) return route.answerAlways(context);
  if (service === undefined) {
    if (route === httpRoutes['GET /healthz']) return jsonAnswer(200, { status: 'starting' });
    if (start !== undefined && route.answerStarting) return route.answerStarting(start, context);
    const reason = start?.waitReason;
    if (reason === undefined) throw refusal('SERVER_STARTING', 'the node is restoring its data');
    const waits = 'the node waits for its cluster';
    // The reason names nodes and addresses, and this route needs no authentication.
    if (route === httpRoutes['GET /readyz']) throw refusal('SERVER_STARTING', waits);
    throw new KommanderError(`${waits}: ${reason}`, {
      code: 'SERVER_STARTING',
      details: { reason },
    });
  }
  if (isClosing) throw refusal('SERVER_CLOSING', 'the server is shutting down');
  return route.answer(service, context);
}

function refusal(code: 'SERVER_STARTING' | 'SERVER_CLOSING', reason: string): KommanderError {
  return new KommanderError(`${reason}; the call had no effect`, { code });
}

const invalidRequestStatuses: Readonly<Record<string, string>> = {
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large',
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
};

/** Answers bytes that are not an HTTP request, and requests that do not arrive in time. */
function answerInvalidRequest(
  { limits }: ApiState,
  routes: RouteServer<HttpRoute, Caller>,
  error: NodeJS.ErrnoException,
  socket: Socket,
): void {
  // The parser fails at every piece of what follows, and a client that is still sending must get
  // its answer too.
  const isDiscarded = socket.writableEnded && error.code?.startsWith('HPE_');
  if (isDiscarded && socket.bytesRead <= limits.unauthenticatedBytesDiscardedMax) return;
  // Browsers and load balancers open connections in advance, and would mistake an error that is
  // sent now for the answer to their next request.
  const hasBegun = socket.bytesRead > 0;
  // A client that waits would mistake the error for the answer to its earlier request, which may be
  // a write.
  const isAwaited = routes.isAnswering(socket);
  if (error.code === 'ECONNRESET' || !socket.writable || isAwaited || !hasBegun) {
    socket.destroy();
    return;
  }
  // This time-out ends the connection if the client does not hang up.
  const { keepAliveTimeoutMs, requestTimeoutMs } = limits;
  socket.setTimeout(Math.min(keepAliveTimeoutMs, requestTimeoutMs));
  const body = errorBody(invalidArgument('request', `not a valid HTTP request: ${error.message}`));
  socket.end(
    `HTTP/1.1 ${invalidRequestStatuses[error.code ?? ''] ?? '400 Bad Request'}\r\n` +
      'content-type: application/json\r\n' +
      `content-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n${body}`,
  );
}
