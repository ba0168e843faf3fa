// Serves the HTTP API as a standard `fetch` handler, from `Request` to `Response`. A request takes
// the same way through the guard, the routes and their limits as any other. There is no connection
// here, so the handler offers no WebSocket, and sees neither the caller's address nor a
// certificate.

import type { IncomingHttpHeaders } from 'node:http';
import { invalidArgument, KommanderError } from '../base/errors.ts';
import {
  type CarriedRequest,
  endsConnection,
  errorAnswer,
  type HttpAnswer,
  headersOf,
  type RequestHead,
} from '../net/index.ts';
import type { Clock } from '../ports/clock.ts';
import { type Responding, type Sharing, shareWithOrigins } from './cors.ts';
import { unguardedHandlerError } from './guard.ts';
import { ResponseStreams } from './response-streams.ts';

interface FetchHandlerOptions {
  readonly sharing: Sharing;
  /** The port asks for credentials, or the user has said that it need not. */
  readonly isGuarded: boolean;
  /** A stream is aborted when its caller has read nothing for this many milliseconds. */
  readonly stalledMs: number;
  readonly clock: Clock;
  readonly handle: (request: CarriedRequest) => Promise<void>;
}

/** One request and what is known of its answer. */
interface FetchRequest {
  /** Referenced here, because a request's signal no longer fires after garbage collection. */
  readonly request: Request;
  readonly headers: Headers;
  readonly clientGone: AbortController;
  readonly respond: (response: Response) => void;
}

/**
 * The dashboard uses relative URLs, so its page must be below the mount path. A trailing slash
 * would not do, because frameworks redirect to the path without it.
 */
const dashboardPath = '/index.html';
const noBytes = new Uint8Array();

export class FetchHandler {
  readonly #options: FetchHandlerOptions;
  readonly #streams: ResponseStreams;

  constructor(options: FetchHandlerOptions) {
    this.#options = options;
    this.#streams = new ResponseStreams(options.clock, options.stalledMs);
  }

  /** Resolves when the head of the answer is known. Never rejects. */
  answer(request: Request, path = ''): Promise<Response> {
    const { promise, resolve: respond } = Promise.withResolvers<Response>();
    const refusal = this.#refusalOf(request);
    if (refusal !== undefined) return Promise.resolve(errorResponse(refusal));
    const url = new URL(request.url);
    const exchange = {
      request,
      respond,
      headers: new Headers(),
      clientGone: new AbortController(),
    };
    const head = headOf(request, url, path);
    if (path !== '' && url.pathname === path) {
      const location = `.${path.slice(path.lastIndexOf('/'))}${dashboardPath}`;
      respond(new Response(null, { status: 307, headers: { location } }));
    } else if (!shareWithOrigins(this.#options.sharing, head, respondingOf(exchange)))
      void this.#handle(exchange, head);
    return promise;
  }

  close(): void {
    this.#streams.close();
  }

  #refusalOf(request: Request): KommanderError | undefined {
    if (typeof request?.headers?.get !== 'function' || !URL.canParse(request.url))
      return invalidArgument('request', 'http.fetch takes a standard Request, as event.request');
    if (request.bodyUsed || request.body?.locked) {
      const problem = 'the server has read the body before Kommander got it: read a clone instead';
      return invalidArgument('body', problem);
    }
    return this.#options.isGuarded ? undefined : unguardedHandlerError('http.fetch');
  }

  async #handle(exchange: FetchRequest, head: RequestHead): Promise<void> {
    const { request, clientGone } = exchange;
    const leave = (): void => clientGone.abort();
    request.signal.addEventListener('abort', leave);
    if (request.signal.aborted) leave();
    const send = (answer: HttpAnswer): Promise<void> | undefined => this.#send(exchange, answer);
    await this.#options.handle({ ...head, body: request.body ?? noBytes, clientGone, send });
    request.signal.removeEventListener('abort', leave);
    // If the caller is gone, there may be no answer yet, and its framework still waits for one.
    if (clientGone.signal.aborted) exchange.respond(new Response(null, { status: 499 }));
  }

  #send(exchange: FetchRequest, answer: HttpAnswer): Promise<void> | undefined {
    const { request, headers, respond, clientGone } = exchange;
    const { status } = answer;
    for (const [name, value] of Object.entries(headersOf(answer))) headers.set(name, String(value));
    // A caller that polls, such as the dashboard, would keep its connection and the server open.
    if (this.#streams.isStopping || endsConnection(answer)) headers.set('connection', 'close');
    const isBodiless = request.method === 'HEAD' || status === 204 || status === 304;
    if (!('stream' in answer)) {
      respond(new Response(isBodiless ? null : answer.body, { status, headers }));
      return undefined;
    }
    const isEndless = headers.get('content-type') === 'text/event-stream';
    const isRefused = isEndless && this.#streams.isStopping;
    // The stream frees its resources only when it is read, so begin it even if no body is sent.
    if (isBodiless || isRefused) clientGone.abort();
    const { body, sent } = this.#streams.begin(answer.stream, { clientGone, isEndless });
    if (isRefused) respond(closingResponse());
    else respond(new Response(isBodiless ? null : body, { status, headers }));
    return sent;
  }
}

function headOf(request: Request, { pathname, search, host }: URL, path: string): RequestHead {
  const apiPath = pathname.startsWith(`${path}/`) ? pathname.slice(path.length) : pathname;
  const headers: IncomingHttpHeaders = { host, ...Object.fromEntries(request.headers) };
  // Compression is left to the framework: Next.js drops the header `content-encoding`.
  delete headers['accept-encoding'];
  const url = (apiPath === dashboardPath ? '/' : apiPath) + search;
  return { method: request.method, url, headers, socket: {} };
}

function respondingOf({ headers, respond }: FetchRequest): Responding {
  let status = 200;
  const responding: Responding = {
    setHeader: (name, value) => headers.set(name, value),
    writeHead(statusCode, extraHeaders) {
      status = statusCode;
      for (const [name, value] of Object.entries(extraHeaders)) headers.set(name, value);
      return responding;
    },
    end: (body) => respond(new Response(body ?? null, { status, headers })),
  };
  return responding;
}

function closingResponse(): Response {
  const message = 'the server is shutting down; the call had no effect';
  const response = errorResponse(new KommanderError(message, { code: 'SERVER_CLOSING' }));
  // A client that repeats its request would keep the connection, and so the server, open.
  response.headers.set('connection', 'close');
  return response;
}

function errorResponse(error: KommanderError): Response {
  const answer = errorAnswer(error);
  const headers = headersOf(answer) as Record<string, string>;
  return new Response(answer.body, { status: answer.status, headers });
}
