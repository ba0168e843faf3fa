// The WebSockets of one HTTP port: who gets one, what it may carry, and when all of them end. A
// client sends ordinary requests over its socket, and the port's access check (the guard) treats
// each as it does over HTTP. But a proxy or middleware in front of the node sees only the upgrade,
// so a socket could bypass the checks of such a layer. A socket therefore has one of two modes:
//
// - `streams`, wherever such a layer may be what keeps callers out. The socket carries only one
//   event stream, whose request has already been accepted over HTTP. The client proves that with a
//   pass: a one-time nonce from the HTTP answer (`passes.ts`).
// - `calls` otherwise. The socket carries any request of a client.

import type { IncomingHttpHeaders, IncomingMessage, Server, ServerResponse } from 'node:http';
import type { WebSocketServer } from 'ws';
import { assert } from '../../base/assert.ts';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { offerHeader, type SocketMode, socketPath } from '../../client/protocol/socket.ts';
import { streamPath } from '../../client/protocol/streams.ts';
import { proxyHeadersIn } from '../../net/index.ts';
import type { Timer } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { HttpConnections } from '../connections.ts';
import { pathHeadOf } from '../cors.ts';
import type { HttpLimits } from '../limits.ts';
import { SocketConnection, type SocketConnectionOptions } from './connection.ts';
import { Passes } from './passes.ts';
import { checkUpgrade, openUpgrader, serverOf, upgrade } from './upgrades.ts';

/** Milliseconds between two looks at all sockets. A server's `close` has no event to listen to. */
const sweepMs = 250;

const streamPaths: readonly string[] = [streamPath, '/v1/watch'];

/**
 * The headers of an upgrade that hold for all requests on its socket: those by which the guard
 * recognizes a page, and a token that a proxy or middleware has added. Those of proxies hold too.
 */
const inheritedHeaders = [
  'host',
  'origin',
  'sec-fetch-site',
  'sec-fetch-mode',
  'accept-language',
  'authorization',
] as const;

export interface SocketsOptions {
  readonly limits: HttpLimits;
  readonly connections: HttpConnections;
  /**
   * The path prefixes of the client routes. A socket carries no administration routes, which a
   * proxy may be blocking.
   */
  readonly pathHeads: ReadonlySet<string>;
  readonly hasTokens: boolean;
  /** The user's choice. Absent: `streams` wherever something else may check the callers. */
  readonly configuredMode: SocketMode | undefined;
  /** @throws NOT_AUTHENTICATED, PERMISSION_DENIED */
  readonly checkCaller: (upgrade: IncomingMessage) => void;
  readonly handle: SocketConnectionOptions['take'];
}

export class Sockets {
  readonly #options: SocketsOptions;
  /** Each connection with the server that it came through, if that server was listening then. */
  readonly #open = new Map<SocketConnection, Server | undefined>();
  readonly #passes = new Passes();
  #upgrader: Promise<WebSocketServer> | undefined;
  #timer: Timer | undefined;
  #isClosing = false;

  constructor(options: SocketsOptions) {
    this.#options = options;
  }

  /**
   * Advertises the available socket mode in an HTTP answer. A stream's answer also gets a pass, the
   * one-time nonce with which the client can move that stream to a socket.
   */
  advertise(request: IncomingMessage, response: ServerResponse, isBehindMiddleware: boolean): void {
    response.setHeader(offerHeader, this.#modeFor(request, isBehindMiddleware));
    if (isStreamRequest(request)) this.#passes.issue(request, response);
  }

  /**
   * @throws INVALID_ARGUMENT, NOT_AUTHENTICATED, PERMISSION_DENIED, SERVER_CLOSING, QUEUE_FULL
   *   before anything is sent
   */
  async accept(
    request: IncomingMessage,
    response: ServerResponse,
    isBehindMiddleware: boolean,
  ): Promise<void> {
    const { limits, connections, checkCaller, handle: take } = this.#options;
    checkUpgrade(request, response);
    checkCaller(request);
    const scope = this.#scopeOf(request, isBehindMiddleware);
    this.#upgrader ??= openUpgrader().catch((error: unknown) => {
      // The next upgrade tries again: the process may only have lacked a free descriptor.
      this.#upgrader = undefined;
      throw error;
    });
    const upgrader = await this.#upgrader;
    this.#checkCapacity();
    const { socket } = request;
    const webSocket = upgrade(upgrader, request, response);
    if (webSocket === undefined) return;
    const connection = new SocketConnection(webSocket, socket, {
      ...scope,
      limits,
      take,
      headers: inheritedHeadersOf(request),
      onIdle: (isIdle) => connections.noteSocket(socket, isIdle),
    });
    const server = serverOf(socket);
    this.#open.set(connection, server?.listening ? server : undefined);
    assert(this.#open.size <= limits.connectionsMax, 'no socket is opened beyond the limit');
    webSocket.once('close', () => this.#open.delete(connection));
    this.#timer ??= systemClock.setTimer(sweepMs, () => this.#sweep());
  }

  /** Each socket closes after its last answer, and no further one is opened. */
  drain(): void {
    this.#isClosing = true;
    for (const connection of this.#open.keys()) connection.drain();
  }

  close(): void {
    this.#timer?.cancel();
    for (const connection of this.#open.keys()) connection.destroy();
  }

  /** What a socket would carry for the sender of this request. */
  #modeFor({ headers }: IncomingMessage, isBehindMiddleware: boolean): SocketMode {
    const { configuredMode, hasTokens } = this.#options;
    const mayBeCheckedInFront = isBehindMiddleware || (!hasTokens && mayHavePassedProxy(headers));
    return configuredMode ?? (mayBeCheckedInFront ? 'streams' : 'calls');
  }

  /**
   * The mode of a new socket, and the test for each request on it. `line` is the request as
   * `[kind, id, method, target, headers]`, and `count` is the number of earlier requests.
   * @throws INVALID_ARGUMENT
   */
  #scopeOf(
    request: IncomingMessage,
    isBehindMiddleware: boolean,
  ): Pick<SocketConnectionOptions, 'carried' | 'mayCarry'> {
    const { url = '', headers } = request;
    const { pathHeads, configuredMode } = this.#options;
    if (isStreamRequest(request))
      return {
        carried: 'streams',
        mayCarry: (line, count) => line[3] === url && count === 0 && this.#passes.redeem(line),
      };
    if (url !== socketPath)
      throw invalidArgument('path', `a WebSocket is opened at ${socketPath}, without a query`);
    // Our client sends no token with its upgrade. If there is one, a proxy or middleware has added
    // it, and may be checking the callers, so the socket carries no calls.
    const hasProxyToken = configuredMode === undefined && headers.authorization !== undefined;
    if (hasProxyToken || this.#modeFor(request, isBehindMiddleware) === 'streams')
      return { carried: 'streams', mayCarry: () => false };
    return { carried: 'calls', mayCarry: ([, , , target]) => pathHeads.has(pathHeadOf(target)) };
  }

  /** @throws SERVER_CLOSING, QUEUE_FULL */
  #checkCapacity(): void {
    const { connectionsMax } = this.#options.limits;
    if (this.#isClosing)
      throw new KommanderError('the server is shutting down', { code: 'SERVER_CLOSING' });
    // Sockets are counted here, because our limit on connections does not apply to an application's
    // own server.
    if (this.#open.size < connectionsMax) return;
    const message = `this node has ${connectionsMax} WebSockets, the maximum; use HTTP`;
    throw new KommanderError(message, { code: 'QUEUE_FULL' });
  }

  #sweep(): void {
    const nowMs = systemClock.monotonicMs();
    for (const [connection, server] of this.#open) {
      // The `close` of an application's server waits for its connections, so they must end once it
      // no longer listens.
      if (server?.listening === false && !this.#isClosing) connection.shutDown();
      connection.sweep(nowMs);
    }
    this.#timer =
      this.#open.size === 0 ? undefined : systemClock.setTimer(sweepMs, () => this.#sweep());
  }
}

function isStreamRequest({ url = '' }: IncomingMessage): boolean {
  return streamPaths.includes(url.replace(/\?.*/s, ''));
}

/** Whether a request has come through a proxy, or has a cookie that one may have checked. */
function mayHavePassedProxy(headers: IncomingHttpHeaders): boolean {
  if (proxyHeadersIn(headers).length > 0) return true;
  const { cookie, origin, host } = headers;
  // A page of another origin sends its cookies with an upgrade, but not with its calls, so those
  // cookies cannot be what admits its calls.
  return cookie !== undefined && (origin === undefined || URL.parse(origin)?.host === host);
}

function inheritedHeadersOf({ headers }: IncomingMessage): IncomingHttpHeaders {
  return Object.fromEntries(
    [...inheritedHeaders, ...proxyHeadersIn(headers)].flatMap((name) =>
      headers[name] === undefined ? [] : [[name, headers[name]]],
    ),
  );
}
