// Represents HTTP responses ("answers") as plain data, and sends them. Every failure has the JSON
// form of src/base/http-errors.ts.

import type { ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { KommanderError } from '../../base/errors.ts';
import { errorBody, httpStatusOf, retryAfterSeconds } from '../../base/http-errors.ts';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import { errorCodeOf } from '../../base/thrown.ts';
import { closesBeforeBody, type HttpRequest, type HttpResponse, hangUp } from './request-body.ts';

export type AnswerHeaders = Readonly<Record<string, string | number>>;

interface AnswerHead {
  readonly status: number;
  readonly headers?: AnswerHeaders;
  /** The body may say that the node cannot serve the request, although the status does not. */
  readonly mayBeUnavailable?: boolean;
}

export interface WholeAnswer extends AnswerHead {
  /** A string is JSON. */
  readonly body: string | Uint8Array;
}

export interface StreamedAnswer extends AnswerHead {
  readonly stream: AsyncIterable<Uint8Array>;
}

export type HttpAnswer = WholeAnswer | StreamedAnswer;

/**
 * The error codes of Node.js's `pipeline` when the client disconnects, or has disconnected already.
 */
const disconnectCodes: readonly unknown[] = [
  'ERR_STREAM_PREMATURE_CLOSE',
  'ERR_STREAM_UNABLE_TO_PIPE',
];
/** Milliseconds for which a connection that is to be closed waits for more of a refused body. */
const lingerMs = 5_000;

/** A JSON answer, newline included. `undefined` becomes `null`: a client sees every field. */
export function jsonAnswer(status: number, body: unknown): WholeAnswer {
  const json = JSON.stringify(body, (_, value: unknown) => (value === undefined ? null : value));
  return { status, body: `${escapeControlCharacters(json)}\n` };
}

export function errorAnswer(error: KommanderError): WholeAnswer {
  const status = httpStatusOf[error.code];
  const headers: Record<string, string | number> = {};
  if (status === 429 || status === 503) headers['retry-after'] = retryAfterSeconds;
  if (status === 405) headers.allow = [error.details.allow ?? []].flat().join(', ');
  return { status, headers, body: errorBody(error) };
}

/**
 * Whether the connection ends with this answer. Behind a load balancer, the retry can then reach
 * another node, whichever HTTP client makes it.
 */
export function endsConnection({ status, mayBeUnavailable }: AnswerHead): boolean {
  return mayBeUnavailable === true || status === 503 || status === 504;
}

/**
 * Sends an answer. A client that reads nothing for `stalledMs` is disconnected: it would hold its
 * connection and the source of a stream.
 *
 * @throws what a stream throws before it has ended; the connection is closed then, so that the
 *   answer is not mistaken for a complete one
 */
export async function sendAnswer(
  request: HttpRequest,
  response: HttpResponse,
  { answer, stalledMs }: { readonly answer: HttpAnswer; readonly stalledMs: number },
): Promise<void> {
  if (endsConnection(answer) && request.httpVersionMajor === 1 && !response.headersSent)
    response.setHeader('connection', 'close');
  if ('stream' in answer) {
    const source = Readable.from(answer.stream, { objectMode: false });
    hangUpWhenStalled(request, response, stalledMs);
    // `pipeline` adds seven listeners. With those of an application's middleware, Node.js would
    // warn of a listener leak.
    response.setMaxListeners(0);
    try {
      if (!response.destroyed) writeHead(response, answer);
      await pipeline(source, response);
    } catch (error) {
      response.destroy();
      source.destroy();
      const isGone = disconnectCodes.includes(errorCodeOf(error) ?? '');
      if (!isGone) throw error;
    }
    return;
  }
  if (response.destroyed) return;
  writeHead(response, answer);
  const body = request.method === 'HEAD' ? '' : answer.body;
  if (closesBeforeBody(response)) {
    endWithHalfClose(response as ServerResponse, body);
    return;
  }
  response.end(body);
  if (!response.writableFinished) hangUpWhenStalled(request, response, stalledMs);
}

/**
 * Closes only the sending half until the request has arrived (RFC 9112 §9.6). Node.js would close
 * both, and a client that is still sending would get a reset instead of the answer.
 */
function endWithHalfClose(response: ServerResponse, body: string | Uint8Array): void {
  const { req: request } = response;
  const { socket } = request;
  response.flushHeaders();
  response.write(body, () => {
    socket.end();
    socket.setTimeout(lingerMs, () => socket.destroy());
    if (request.complete) socket.destroySoon();
    else request.once('end', () => socket.destroySoon());
  });
}

function hangUpWhenStalled(request: HttpRequest, response: HttpResponse, stalledMs: number): void {
  response.setTimeout(stalledMs, () => {
    // If nothing is buffered, the source is slow and not the client, so keep waiting.
    if (response.writableLength > 0) hangUp(request);
    else response.setTimeout(stalledMs);
  });
}

function writeHead(response: HttpResponse, answer: HttpAnswer): void {
  // It is the same function over HTTP/1.1 and HTTP/2, with types that do not fit together.
  (response as ServerResponse).writeHead(answer.status, headersOf(answer));
}

/** All headers with which an answer is sent over HTTP. */
export function headersOf(answer: HttpAnswer): AnswerHeaders {
  // A cache would apply a content type or length to the response that it has stored.
  if (answer.status === 304) return { 'cache-control': 'no-store', ...answer.headers };
  const body = 'body' in answer ? answer.body : undefined;
  const headers: Record<string, string | number> = {
    'content-type': typeof body === 'string' ? 'application/json' : 'application/octet-stream',
  };
  if (body !== undefined) headers['content-length'] = Buffer.byteLength(body);
  // `no-transform` for streams: a proxy or middleware that compresses them would buffer their
  // chunks.
  headers['cache-control'] = body === undefined ? 'no-store, no-transform' : 'no-store';
  headers['x-content-type-options'] = 'nosniff';
  return Object.assign(headers, answer.headers);
}
