// Reads request bodies into memory: over HTTP/1.1 and HTTP/2, for the HTTP API, the JSON routes and
// the RPC calls. The size of one body and the bytes of all of them are bounded. The rest of a
// refused body is read and discarded up to a bound, so that the client can read the answer. Chunks
// are copied into one buffer as they arrive: kept separately, one-byte chunks would take a hundred
// times their size.

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Http2ServerRequest, Http2ServerResponse } from 'node:http2';
import { ByteWriter, MalformedBytesError, utf8Text } from '../../base/bytes.ts';
import { invalidArgument, isKommanderError, KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import type { Clock } from '../../ports/clock.ts';
import { ownHeapLimit } from '../../ports/process-limits.ts';

/** CANCEL of RFC 9113, section 7. The command line need not load `node:http2` for it. */
const http2CancelCode = 0x8;

/** A request over HTTP/1.1 or HTTP/2. */
export type HttpRequest = IncomingMessage | Http2ServerRequest;
export type HttpResponse = ServerResponse | Http2ServerResponse;

/** All that guards and routes see of a request, regardless of how it arrived. */
export interface RequestHead extends Pick<HttpRequest, 'method' | 'url' | 'headers'> {
  /** Absent for a request that a WebSocket or a standard `Request` has carried. */
  readonly httpVersion?: string;
  /** The connection, if there is one. */
  readonly socket: {
    readonly remoteAddress?: string | undefined;
    readonly localPort?: number | undefined;
  };
}

/** Bytes of bodies that a server holds in memory. */
export interface HeldBodies {
  readonly bytesMax: number;
  bytes: number;
}

export interface BodyLimits {
  readonly bytesMax: number;
  /**
   * Bytes that are read of a refused body before the connection is closed. Default: twice
   * `bytesMax`.
   */
  readonly bytesDiscardedMax?: number;
  readonly bodyBudget: HeldBodies;
  /** What the body is to its sender, such as `value`, for the error. */
  readonly subject?: string | undefined;
}

/**
 * Reads a whole body. Its bytes count towards `bodyBudget` as they arrive; the caller subtracts
 * them when it has no more use for them.
 *
 * @throws BODY_TOO_LARGE more than `bytesMax`
 * @throws QUEUE_FULL     other requests hold too many bytes; try again
 * @throws ABORTED        the client closed the connection
 */
export function wholeBody(
  request: HttpRequest,
  { bytesMax, bytesDiscardedMax = 2 * bytesMax, bodyBudget, subject }: BodyLimits,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const whole = new ByteWriter();
    let bytes = 0;
    let isDone = false;
    const refuse = (error: KommanderError): void => {
      if (isDone) return;
      isDone = true;
      bodyBudget.bytes -= bytes;
      whole.finish();
      reject(error);
    };
    if (statedBytes(request) > bytesMax) refuse(bodyTooLarge(bytesMax, subject));
    request.on('data', (chunk: Uint8Array) => {
      bytes += chunk.byteLength;
      if (isDone) {
        if (bytes > bytesDiscardedMax) hangUp(request);
        return;
      }
      bodyBudget.bytes += chunk.byteLength;
      if (bytes > bytesMax) refuse(bodyTooLarge(bytesMax, subject));
      else if (bodyBudget.bytes > bodyBudget.bytesMax) refuse(tooManyBodies(bodyBudget.bytesMax));
      else whole.raw(chunk);
    });
    request.on('end', () => {
      if (isDone) return;
      isDone = true;
      resolve(whole.finish());
    });
    // `close` also fires for complete requests, so check `isDone` before creating an expensive
    // error.
    const abort = (): void => {
      if (!isDone) refuse(bodyIncomplete());
    };
    request.on('aborted', abort);
    request.on('error', abort);
    request.on('close', abort);
  });
}

/**
 * The same as `wholeBody`, for a body that has arrived at once.
 * @throws BODY_TOO_LARGE, QUEUE_FULL
 */
export function holdBody(body: Uint8Array, { bytesMax, bodyBudget, subject }: BodyLimits): void {
  if (body.byteLength > bytesMax) throw bodyTooLarge(bytesMax, subject);
  if (bodyBudget.bytes + body.byteLength > bodyBudget.bytesMax)
    throw tooManyBodies(bodyBudget.bytesMax);
  bodyBudget.bytes += body.byteLength;
}

/**
 * The same as `wholeBody`, for the body of a standard `Request`. The rest of a refused body is left
 * to the server that has made the request, which might drop the answer if the body were cancelled.
 *
 * @throws BODY_TOO_LARGE, QUEUE_FULL, ABORTED
 */
export async function streamedBody(
  stream: ReadableStream<Uint8Array>,
  limits: BodyLimits,
): Promise<Uint8Array> {
  const whole = new ByteWriter();
  let bytes = 0;
  try {
    for await (const piece of stream.values({ preventCancel: true })) {
      if (bytes + piece.byteLength > limits.bytesMax)
        throw bodyTooLarge(limits.bytesMax, limits.subject);
      holdBody(piece, limits);
      bytes += piece.byteLength;
      whole.raw(piece);
    }
    return whole.finish();
  } catch (error) {
    limits.bodyBudget.bytes -= bytes;
    if (isKommanderError(error)) throw error;
    // SvelteKit aborts a body that exceeds its own limit with an error of status 413.
    if ((Object(error) as { readonly status?: unknown }).status !== 413) throw bodyIncomplete();
    const message = `the framework has refused the body (${messageOf(error)}); the call had no effect`;
    throw new KommanderError(message, { code: 'BODY_TOO_LARGE', details: { bytesMax: bytes } });
  }
}

/**
 * The value that a body has as JSON; undefined when it is not JSON.
 * @throws INVALID_ARGUMENT as `jsonTextIn`; BODY_TOO_LARGE as `checkJsonFits`
 */
export function jsonOf(body: Uint8Array): unknown {
  checkJsonFits(body);
  try {
    return JSON.parse(jsonTextIn(body));
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** An empty object takes 64 bytes of the heap, of which one body may have a quarter. */
const containersMax = Math.floor(ownHeapLimit() / 256);

/** @throws BODY_TOO_LARGE the objects and lists of this JSON might fill the heap */
export function checkJsonFits(json: Uint8Array | string): void {
  if (json.length <= containersMax) return;
  let count = 0;
  let isInString = false;
  for (let at = 0; at < json.length; at++) {
    const character = typeof json === 'string' ? json[at] : String.fromCharCode(json[at] ?? 0);
    if (character === '"') isInString = !isInString;
    else if (character === '\n') isInString = false;
    else if (character === '\\') at += 1;
    else if (!isInString && (character === '{' || character === '[')) count += 1;
  }
  if (count <= containersMax) return;
  throw new KommanderError(
    `the body has more than ${containersMax} objects and lists, too many for this node's heap; the call had no effect. Send fewer at a time`,
    { code: 'BODY_TOO_LARGE', details: { bytesMax: containersMax } },
  );
}

/**
 * A body as text, without the byte order mark that editors on Windows add (RFC 8259 §8.1).
 * @throws INVALID_ARGUMENT it is not in UTF-8, which its sender cannot see by looking at it
 */
export function jsonTextIn(body: Uint8Array): string {
  try {
    // ASCII text in UTF-16 without a byte order mark is also valid UTF-8, so detect it by its zero
    // bytes.
    if (body[0] !== 0 && body[1] !== 0) return utf8Text(body).replace(/^\ufeff/, '');
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
  }
  const problem =
    'JSON must be encoded as UTF-8, and this is not; convert it from UTF-16 or Latin-1';
  throw invalidArgument('body', problem);
}

/** What the client says that the body has; 0 when it does not say. */
export function statedBytes({ headers }: Pick<HttpRequest, 'headers'>): number {
  return Number(headers['content-length'] ?? 0);
}

/** Whether the headers of a request over HTTP/1.1 announce a body. */
export function hasBody(request: Pick<HttpRequest, 'headers'>): boolean {
  return statedBytes(request) > 0 || request.headers['transfer-encoding'] !== undefined;
}

/**
 * Whether the end of this response would close a connection on which the body of its request is
 * still arriving.
 */
export function closesBeforeBody(response: HttpResponse): boolean {
  if ('stream' in response || response.req.complete || !hasBody(response.req)) return false;
  return !response.shouldKeepAlive || response.getHeader('connection') === 'close';
}

/**
 * Reads and discards a body that nothing else reads. Closes the connection if it is longer than
 * `bytesMax`.
 */
export function discardBody(request: HttpRequest, bytesMax: number): void {
  let bytes = 0;
  request.on('data', (chunk: Uint8Array) => {
    bytes += chunk.byteLength;
    if (bytes > bytesMax) hangUp(request);
  });
  request.on('error', () => {});
}

/**
 * Disconnects the client unless `part` (a step that depends on it, such as sending the body)
 * settles within `timeoutMs`.
 */
export function hangUpUnless(
  part: Promise<unknown>,
  request: HttpRequest,
  { clock, timeoutMs }: { readonly clock: Clock; readonly timeoutMs: number },
): void {
  const timer = clock.setTimer(timeoutMs, () => hangUp(request));
  const end = (): void => timer.cancel();
  part.then(end, end);
}

/** Ends a request, and over HTTP/1.1 its connection, so that the client notices. */
export function hangUp(request: HttpRequest): void {
  if ('stream' in request) request.stream.close(http2CancelCode);
  else request.socket.destroy();
}

export function bodyTooLarge(bytesMax: number, subject = 'body'): KommanderError {
  return new KommanderError(
    `the ${subject} is larger than ${bytesMax} bytes; the call had no effect`,
    {
      code: 'BODY_TOO_LARGE',
      details: { bytesMax },
    },
  );
}

function tooManyBodies(bytesMax: number): KommanderError {
  return new KommanderError('other requests hold too many bytes; try again after a pause', {
    code: 'QUEUE_FULL',
    details: { bytesMax },
  });
}

function bodyIncomplete(): KommanderError {
  return new KommanderError('the client closed the connection before the request was complete', {
    code: 'ABORTED',
    mayHaveCommitted: false,
  });
}
