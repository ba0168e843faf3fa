// Handles the HTTP requests of one API from their arrival to the end of their answer:
// authentication, route, body, answer, failure. It limits concurrent requests and their memory, and
// aborts the work of clients that have disconnected. What the routes do is in their tables.

import type { Socket } from 'node:net';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { clientError } from '../../base/http-errors.ts';
import { stackOf } from '../../base/thrown.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import { type AnswerHeaders, errorAnswer, type HttpAnswer, sendAnswer } from './answers.ts';
import {
  falsePrecondition,
  type Preconditions,
  parsePreconditions,
  preconditionFailed,
} from './preconditions.ts';
import {
  discardBody,
  type HeldBodies,
  type HttpRequest,
  type HttpResponse,
  hangUpUnless,
  holdBody,
  type RequestHead,
  statedBytes,
  streamedBody,
  wholeBody,
} from './request-body.ts';
import { parseTarget } from './request-target.ts';
import type { Router } from './router.ts';

export interface RequestLimits {
  /**
   * Requests being worked on; one more is answered with QUEUE_FULL. The parts of requests, such as
   * the operations of a batch, may use only seven eighths of it.
   */
  readonly requestsMax: number;
  /** Bytes of request bodies held by requests being worked on; more is answered with QUEUE_FULL. */
  readonly bodyBytesHeldMax: number;
  /** Bytes that are read and discarded of a refused body before the connection is closed. */
  readonly bodyBytesDiscardedMax: number;
  /** The same for clients that are not authenticated. */
  readonly unauthenticatedBytesDiscardedMax: number;
  /** A client that reads nothing of its answer for this many milliseconds is disconnected. */
  readonly stalledAnswerMs: number;
  /** Milliseconds in which a body has to arrive. Absent: the HTTP server's own timeout applies. */
  readonly bodyTimeoutMs?: number;
}

/**
 * Reads the body of a request. Its first call decides how many bytes it may have.
 * @param subject what the error calls a body that is too large
 */
export type ReadBody = (bytesMax: number, subject?: string) => Promise<Uint8Array>;

/** What a route gets of a request. */
export interface RouteContext<Caller = unknown> {
  /** What `authorize` has returned for the request. */
  readonly caller: Caller;
  readonly method: string;
  /** The path's first parameter, such as `{service}`, still percent-encoded. */
  readonly captured: string;
  /** The path's parameters after the first, also still percent-encoded. */
  readonly further: readonly string[];
  readonly query: URLSearchParams | undefined;
  readonly headers: HttpRequest['headers'];
  /** When the head of the request arrived, on the server's monotonic clock. */
  readonly arrivedMs: number;
  /** Of the client, or of its proxy. */
  readonly address: () => string;
  /** @throws BODY_TOO_LARGE, QUEUE_FULL or ABORTED */
  readonly readBody: ReadBody;
  /** Fires when the client is gone. */
  readonly signal: AbortSignal;
  /** Checks the credentials again, for an answer that lasts long. */
  readonly authorize: () => Caller | Promise<Caller>;
  /**
   * Counts sub-operations, such as those of a batch, against `requestsMax`. Call `end` after every
   * `begin`, even if `begin` throws QUEUE_FULL.
   */
  readonly parts: { begin(): void; end(): void };
}

/**
 * The controller is passed instead of its signal: Node.js creates the signal on first access, which
 * is slow, and most routes never need it.
 */
type ClientGone = Pick<AbortController, 'signal'>;

/** A request that has no connection of its own: one on a WebSocket, or a standard `Request`. */
export interface CarriedRequest extends RequestHead {
  readonly body: Uint8Array | ReadableStream<Uint8Array>;
  /** Milliseconds since its first bytes arrived, if it was read whole before it came here. */
  readonly transferMs?: number;
  /** Its signal fires when the client is gone, or has given the request up. */
  readonly clientGone: ClientGone;
  /** Called once. @throws what a stream throws before it has ended */
  readonly send: (answer: HttpAnswer) => Promise<void> | undefined;
}

export interface RouteServerOptions<Route, Caller> {
  readonly router: Router<Route>;
  readonly limits: RequestLimits;
  readonly clock: Clock;
  readonly observer: Observer;
  /**
   * Name of the event that reports an unexpected error: its client only hears that there was one.
   */
  readonly failureEvent: string;
  /**
   * Authenticates the request, before anything else is parsed. An error that it throws is sent to
   * the caller.
   */
  readonly authorize: (request: RequestHead, readBody: ReadBody) => Caller | Promise<Caller>;
  /** Does what the route says. */
  readonly answer: (
    route: Route,
    context: RouteContext<Caller>,
  ) => HttpAnswer | Promise<HttpAnswer>;
  /** Headers that answers with this error have besides the usual ones. */
  readonly errorHeaders?: (error: KommanderError) => AnswerHeaders;
}

/** The properties of a route that `RouteServer` itself uses. */
export interface BoundedRoute {
  /** Answered even when the server has too much to do: an operator must see why. */
  readonly isForOperators?: boolean;
  /** It has entity tags, and evaluates `If-Match` and `If-None-Match` itself. */
  readonly hasTags?: boolean;
  /** The answer to an error before the first byte. Undefined: the usual one. */
  readonly answerError?: (error: KommanderError, request: RequestHead) => HttpAnswer | undefined;
}

export class RouteServer<Route extends BoundedRoute, Caller = void> {
  readonly #options: RouteServerOptions<Route, Caller>;
  readonly #bodyBudget: HeldBodies;
  /** Responses that are not yet completely sent, or not yet completely read by the client. */
  readonly #openExchanges: Map<HttpResponse, HttpRequest> = new Map();
  /** Requests that were taken and not yet answered. */
  #requestCount = 0;
  #onIdle: () => void = () => {};
  readonly #parts: RouteContext['parts'] = {
    begin: () => {
      this.#requestCount += 1;
      // A few requests with many parts must leave room for other clients.
      this.#checkCapacity(Math.ceil((this.#options.limits.requestsMax * 7) / 8));
    },
    end: () => {
      this.#requestCount -= 1;
      if (this.#requestCount === 0) this.#onIdle();
    },
  };

  constructor(options: RouteServerOptions<Route, Caller>) {
    this.#options = options;
    this.#bodyBudget = { bytesMax: options.limits.bodyBytesHeldMax, bytes: 0 };
  }

  get openResponses(): Iterable<HttpResponse> {
    return this.#openExchanges.keys();
  }

  /**
   * Whether a client waits on this connection for the answer to a complete request, or is receiving
   * one.
   */
  isAnswering(socket: Socket): boolean {
    return [...this.#openExchanges].some(
      ([response, request]) =>
        request.socket === socket && (request.complete || response.headersSent),
    );
  }

  /** Resolves when no request is being worked on. */
  async whenIdle(): Promise<void> {
    if (this.#requestCount === 0) return;
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve;
    });
  }

  /**
   * Answers a request, or closes its connection. Never rejects.
   *
   * @param invite asks a client that waits for `100 Continue` for its body. It is not called for a
   *   request that is refused without its body
   */
  async handle(request: HttpRequest, response: HttpResponse, invite?: () => void): Promise<void> {
    const clientGone = new AbortController();
    this.#openExchanges.set(response, request);
    // Detect a disconnect on the response: over HTTP/1.1, the request emits `close` as soon as it
    // has been read.
    response.once('close', () => {
      this.#openExchanges.delete(response);
      if (!response.writableFinished) clientGone.abort();
    });
    this.#requestCount += 1;
    let body: Promise<Uint8Array> | undefined;
    const readBody: ReadBody = (bytesMax, subject) => {
      if (body === undefined && statedBytes(request) <= bytesMax) invite?.();
      body ??= this.#readBody(request, bytesMax, subject);
      return body;
    };
    try {
      const answer = await this.#answerOf(request, readBody, clientGone);
      if (body === undefined) invite?.();
      await this.#send(request, response, answer);
    } catch (error) {
      if (!isEndedBy(clientGone.signal, error)) await this.refuse(request, response, error);
    } finally {
      this.#parts.end();
      body?.then(
        ({ byteLength }) => {
          this.#bodyBudget.bytes -= byteLength;
        },
        () => {},
      );
    }
  }

  /** As `handle`, with the same checks, routes and limits. Never rejects. */
  async handleCarried(request: CarriedRequest): Promise<void> {
    const { body, clientGone } = request;
    this.#requestCount += 1;
    let heldBytes = 0;
    let reading: Promise<Uint8Array> | undefined;
    const read: ReadBody = async (bytesMax, subject) => {
      const limits = { bytesMax, subject, bodyBudget: this.#bodyBudget };
      if (body instanceof Uint8Array) holdBody(body, limits);
      const whole = body instanceof Uint8Array ? body : await streamedBody(body, limits);
      heldBytes = whole.byteLength;
      return whole;
    };
    const readBody: ReadBody = (bytesMax, subject) => (reading ??= read(bytesMax, subject));
    let answer: HttpAnswer | undefined;
    try {
      answer = await this.#answerOf(request, readBody, clientGone);
      await request.send(answer);
    } catch (error) {
      if (answer !== undefined) this.#report(request, error);
      else if (!isEndedBy(clientGone.signal, error))
        await request.send(this.#refusalOf(request, error));
    } finally {
      this.#parts.end();
      this.#bodyBudget.bytes -= heldBytes;
    }
  }

  /** Answers with an error, unless the answer has begun. */
  async refuse(request: HttpRequest, response: HttpResponse, thrown: unknown): Promise<void> {
    if (response.headersSent) this.#report(request, thrown);
    else await this.#send(request, response, this.#refusalOf(request, thrown));
  }

  #refusalOf(request: RequestHead, thrown: unknown): HttpAnswer {
    const error = clientError(thrown);
    if (error !== thrown) this.#report(request, thrown);
    const answer = errorAnswer(error);
    return { ...answer, headers: { ...answer.headers, ...this.#options.errorHeaders?.(error) } };
  }

  #report({ method, url }: RequestHead, thrown: unknown): void {
    const { failureEvent, observer } = this.#options;
    const fields = { method, path: url?.slice(0, 200), error: stackOf(thrown) };
    observer({ level: 'error', name: failureEvent, fields });
  }

  async #answerOf(
    request: RequestHead & Pick<CarriedRequest, 'transferMs'>,
    readBody: ReadBody,
    clientGone: ClientGone,
  ): Promise<HttpAnswer> {
    const { router, authorize, answer, limits, clock } = this.#options;
    const arrivedMs = clock.monotonicMs() - (request.transferMs ?? 0);
    const caller = await authorize(request, readBody);
    const { path, query } = parseTarget(request.url);
    const { method = '', headers } = request;
    const { route, captured, further } = router(method, path);
    const context = Object.assign(new LazySignal(clientGone), {
      caller,
      method,
      captured,
      further,
      query,
      headers,
      arrivedMs,
      address: () => request.socket.remoteAddress ?? '',
      readBody,
      parts: this.#parts,
      authorize: () => authorize(request, readBody),
    });
    try {
      if (!route.isForOperators) this.#checkCapacity(limits.requestsMax);
      const preconditions = route.hasTags ? undefined : parsePreconditions(headers);
      if (preconditions === undefined) return await answer(route, context);
      return await answerWithoutEntityTags(preconditions, method, () => answer(route, context));
    } catch (error) {
      const routeAnswer = isKommanderError(error) ? route.answerError?.(error, request) : undefined;
      if (routeAnswer === undefined) throw error;
      return routeAnswer;
    }
  }

  #checkCapacity(requestsMax: number): void {
    if (this.#requestCount <= requestsMax) return;
    const message = `more than ${requestsMax} requests are being worked on; the call had no effect`;
    throw new KommanderError(message, { code: 'QUEUE_FULL', details: { requestsMax } });
  }

  #readBody(request: HttpRequest, bytesMax: number, subject?: string): Promise<Uint8Array> {
    const { clock, limits } = this.#options;
    const { bodyBytesDiscardedMax: bytesDiscardedMax, bodyTimeoutMs: timeoutMs } = limits;
    const body = wholeBody(request, {
      bytesMax,
      bytesDiscardedMax,
      bodyBudget: this.#bodyBudget,
      subject,
    });
    if (timeoutMs !== undefined) hangUpUnless(body, request, { clock, timeoutMs });
    return body;
  }

  async #send(request: HttpRequest, response: HttpResponse, answer: HttpAnswer): Promise<void> {
    const { limits } = this.#options;
    if (!request.complete && request.listenerCount('data') === 0) {
      const isAuthenticated = answer.status !== 401 && answer.status !== 403;
      const { bodyBytesDiscardedMax, unauthenticatedBytesDiscardedMax } = limits;
      discardBody(
        request,
        isAuthenticated ? bodyBytesDiscardedMax : unauthenticatedBytesDiscardedMax,
      );
    }
    await sendAnswer(request, response, { answer, stalledMs: limits.stalledAnswerMs });
  }
}

/** A class, because a getter in a literal would make all properties of a context slow. */
class LazySignal {
  readonly #clientGone: ClientGone;

  constructor(clientGone: ClientGone) {
    this.#clientGone = clientGone;
  }

  get signal(): AbortSignal {
    return this.#clientGone.signal;
  }
}

/** Whether work has failed only because its client is gone, which is no error of the server. */
function isEndedBy({ aborted, reason }: AbortSignal, thrown: unknown): boolean {
  return aborted && (thrown === reason || (thrown instanceof Error && thrown.cause === reason));
}

/**
 * Evaluates the preconditions of a request to a route without entity tags.
 * @throws CONDITION_FAILED
 */
async function answerWithoutEntityTags(
  preconditions: Preconditions,
  method: string,
  answer: () => HttpAnswer | Promise<HttpAnswer>,
): Promise<HttpAnswer> {
  const isRead = method === 'GET' || method === 'HEAD';
  // On a write to an action or a batch, `*` cannot mean the resource at that path. So evaluate it
  // both as existing and as missing, which fails `If-Match: *` and `If-None-Match: *` alike.
  const failed =
    falsePrecondition(preconditions, { etag: undefined }) ??
    (isRead ? undefined : falsePrecondition(preconditions, undefined));
  if (failed === undefined) return await answer();
  if (!isRead) throw preconditionFailed(failed);
  // An error takes precedence (RFC 9110 §13.2.1), and a stream of events represents no state.
  const usual = await answer();
  if (usual.status >= 300 || 'stream' in usual) return usual;
  if (failed === 'If-Match') throw preconditionFailed(failed);
  return { status: 304, body: '' };
}
