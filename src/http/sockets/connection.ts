// The node's side of one client WebSocket, which multiplexes HTTP-like requests: passes them to the
// routes, and sends their answers. Each message begins with its "line", a header that is one line
// of JSON (client/protocol/socket.ts), and may have a body after it. A browser reads a socket as
// fast as it can, so TCP gives no backpressure. Instead, each long answer has a credit of bytes
// that its reader renews. An answer without credit waits, and the others continue.

import type { IncomingHttpHeaders } from 'node:http';
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { assert } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import {
  type ClientLine,
  type NodeLine,
  notStartedCloseCode,
  type SocketMode,
  socketLimits,
} from '../../client/protocol/socket.ts';
import type { CarriedRequest, HttpAnswer } from '../../net/index.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { HttpLimits } from '../limits.ts';
import { lineBytesMax, parseClientMessage } from './messages.ts';

/** The most bytes of a body in one message. Another answer waits for no more than that. */
const pieceBytesMax = 65_536;
/** While more bytes than this wait to be sent to a client, nothing is read from that client. */
export const unsentBytesMax = 1_048_576;
/** After so many pings without any message from the client, its connection counts as lost. */
export const unansweredPingsMax = 6;
/** The code of RFC 6455 §7.4.1 for a message that breaks the rules. */
const violationCode = 1_008;

export type RequestLine = ClientLine & { 0: 'request' };

export interface SocketConnectionOptions {
  /** `calls`: the socket carries any request of a client. `streams`: only one event stream. */
  readonly carried: SocketMode;
  readonly limits: HttpLimits;
  /** Headers of the upgrade. They hold for every request, and override the request's own. */
  readonly headers: IncomingHttpHeaders;
  /** Whether the socket may carry a request. @param count how many requests the socket has begun */
  readonly mayCarry: (line: RequestLine, count: number) => boolean;
  /** Passes a request to the routes, which answer it with its `send`. Never rejects. */
  readonly take: (request: CarriedRequest) => Promise<void>;
  readonly onIdle: (isIdle: boolean) => void;
}

/** A request whose answer has not ended. */
class OpenRequest {
  readonly id: number;
  readonly clientGone = new AbortController();
  /** Bytes that may be sent. */
  creditBytes: number = socketLimits.windowBytes;
  /** Its answer is an event stream, which never ends by itself. */
  isEndless = false;
  /** Present while the answer waits for its reader. */
  stall: { readonly sinceMs: number; readonly wake: () => void } | undefined;

  constructor(id: number) {
    this.id = id;
  }
}

export class SocketConnection {
  readonly #webSocket: WebSocket;
  readonly #socket: Socket;
  readonly #options: SocketConnectionOptions;
  readonly #openRequests = new Map<number, OpenRequest>();
  #lastId = 0;
  #startedCount = 0;
  #isClosing = false;
  /** Pings since the client was last heard. */
  #unansweredCount = 0;
  #pingedMs = systemClock.monotonicMs();
  /** When the last answer has ended. */
  #usedMs = this.#pingedMs;
  /** When the first bytes after the last whole message, ping or pong arrived. */
  #receivingSinceMs: number | undefined;

  /** @param socket the one beneath `webSocket`; `webSocket` writes to it without its own queue */
  constructor(webSocket: WebSocket, socket: Socket, options: SocketConnectionOptions) {
    this.#webSocket = webSocket;
    this.#socket = socket;
    this.#options = options;
    socket.prependListener('data', () => {
      this.#receivingSinceMs ??= systemClock.monotonicMs();
    });
    webSocket.on('message', (data) => this.#receive(data as Buffer));
    for (const name of ['message', 'ping', 'pong'])
      webSocket.on(name, () => {
        this.#receivingSinceMs = undefined;
      });
    webSocket.on('ping', () => this.#checkUnsent());
    webSocket.on('pong', () => {
      this.#unansweredCount = 0;
    });
    // The library closes the socket after a frame that is too large or not valid.
    webSocket.on('error', () => this.#dropAll());
    webSocket.on('close', () => this.#dropAll());
    socket.on('drain', () => {
      if (webSocket.isPaused) webSocket.resume();
      for (const { stall } of this.#openRequests.values()) stall?.wake();
    });
    this.#send(['hello', options.carried]);
    options.onIdle(true);
  }

  /** Begins no further request, and closes after the last answer. */
  drain(): void {
    this.#isClosing = true;
    if (this.#openRequests.size === 0) this.#webSocket.close(notStartedCloseCode);
  }

  /** Drains, and aborts the event streams, whose clients reconnect to another node. */
  shutDown(): void {
    for (const request of this.#openRequests.values()) if (request.isEndless) this.#abort(request);
    this.drain();
  }

  destroy(): void {
    this.#webSocket.terminate();
  }

  /** Ends what has waited too long, and shows the client and its proxies that the socket lives. */
  sweep(nowMs: number): void {
    const { keepAliveTimeoutMs, headersTimeoutMs, stalledAnswerMs, pingMs } = this.#options.limits;
    for (const request of this.#openRequests.values())
      if (request.stall && nowMs - request.stall.sinceMs > stalledAnswerMs) this.#abort(request);
    const idleMsMax = this.#startedCount === 0 ? headersTimeoutMs : keepAliveTimeoutMs;
    if (this.#openRequests.size === 0 && nowMs - this.#usedMs > idleMsMax) this.drain();
    if (nowMs - this.#pingedMs < pingMs || !this.#isOpen) return;
    // Count pings instead of time, so that a pause of this process is not blamed on the client.
    if (this.#unansweredCount === unansweredPingsMax) {
      this.destroy();
      return;
    }
    this.#unansweredCount += 1;
    this.#pingedMs = nowMs;
    this.#webSocket.ping();
    // A script in a browser cannot see a ping, so it gets a message too.
    this.#send(['alive']);
  }

  get #isOpen(): boolean {
    return this.#webSocket.readyState === this.#webSocket.OPEN;
  }

  #receive(data: Buffer): void {
    if (!this.#isOpen) return;
    this.#unansweredCount = 0;
    let line: ClientLine;
    let body: Uint8Array;
    try {
      [line, body] = parseClientMessage(new Uint8Array(data.buffer, data.byteOffset, data.length));
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      this.#closeFor(error.message);
      return;
    }
    if (line[0] === 'request') {
      this.#begin(line, body, data.length - body.length);
      return;
    }
    // The answer may have ended meanwhile.
    const request = this.#openRequests.get(line[1]);
    if (request === undefined) return;
    if (line[0] === 'cancel') this.#drop(request);
    else {
      request.creditBytes = Math.min(request.creditBytes + line[2], socketLimits.windowBytes);
      request.stall?.wake();
    }
  }

  #begin(line: RequestLine, body: Uint8Array, lineBytes: number): void {
    const [, id, method, url, requestHeaders] = line;
    const options = this.#options;
    if (id <= this.#lastId) {
      this.#closeFor('the ids of requests must grow');
      return;
    }
    this.#lastId = id;
    const isWithinLimits =
      this.#openRequests.size < socketLimits.requestsMax && lineBytes <= lineBytesMax;
    // If the request has a token, and a proxy has added another to the upgrade, the request must go
    // over HTTP. Only there can the proxy decide which of the two counts.
    const hasTwoTokens = 'authorization' in requestHeaders && 'authorization' in options.headers;
    if (
      this.#isClosing ||
      !isWithinLimits ||
      hasTwoTokens ||
      !options.mayCarry(line, this.#startedCount)
    ) {
      // The request was not started, so the client can safely resend it over HTTP.
      this.#send(['unbegun', id]);
      return;
    }
    assert(!this.#openRequests.has(id), 'each open request of a socket has its own id');
    const request = new OpenRequest(id);
    this.#startedCount += 1;
    this.#openRequests.set(id, request);
    if (this.#openRequests.size === 1) options.onIdle(false);
    const nowMs = systemClock.monotonicMs();
    void options.take({
      method,
      url,
      headers: Object.assign(requestHeaders, options.headers),
      socket: this.#socket,
      body,
      transferMs: nowMs - (this.#receivingSinceMs ?? nowMs),
      clientGone: request.clientGone,
      send: (answer) => this.#answer(request, method === 'HEAD' ? headOf(answer) : answer),
    });
  }

  #answer(request: OpenRequest, answer: HttpAnswer): Promise<void> | undefined {
    if ('stream' in answer) return this.#answerInPieces(request, answer, answer.stream);
    const { status, headers = {}, body } = answer;
    if (body.length > pieceBytesMax)
      return this.#answerInPieces(request, answer, [
        typeof body === 'string' ? Buffer.from(body) : body,
      ]);
    if (!this.#openRequests.has(request.id)) return undefined;
    this.#send(['answer', request.id, status, headers], body);
    this.#remove(request);
    return undefined;
  }

  /** @throws what the stream throws; the client is told that the answer is not whole */
  async #answerInPieces(
    request: OpenRequest,
    { status, headers = {} }: HttpAnswer,
    pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  ): Promise<void> {
    const { id } = request;
    const { signal } = request.clientGone;
    request.isEndless = headers['content-type'] === 'text/event-stream';
    if (!signal.aborted) this.#send(['head', id, status, headers]);
    try {
      for await (const piece of pieces) {
        for (let at = 0; at < piece.length && !signal.aborted;) {
          if (request.creditBytes === 0 || this.#socket.writableNeedDrain) {
            await untilWritable(request);
            continue;
          }
          const part = piece.subarray(at, at + Math.min(request.creditBytes, pieceBytesMax));
          assert(
            part.length > 0 && part.length <= request.creditBytes,
            'a piece is within its credit',
          );
          this.#send(['piece', id], part);
          request.creditBytes -= part.length;
          request.stall = undefined;
          at += part.length;
        }
        if (signal.aborted) return;
      }
    } catch (error) {
      if (signal.aborted) return;
      this.#abort(request);
      throw error;
    }
    if (signal.aborted) return;
    this.#send(['end', id]);
    this.#remove(request);
  }

  #send(line: NodeLine, body: string | Uint8Array = ''): void {
    if (!this.#isOpen) return;
    const text = `${JSON.stringify(line)}\n`;
    this.#webSocket.send(
      typeof body === 'string' ? text + body : Buffer.concat([Buffer.from(text), body]),
    );
    this.#checkUnsent();
  }

  #checkUnsent(): void {
    if (this.#socket.writableLength > unsentBytesMax) this.#webSocket.pause();
  }

  #abort(request: OpenRequest): void {
    this.#send(['abort', request.id]);
    this.#drop(request);
  }

  #closeFor(violation: string): void {
    this.#webSocket.close(violationCode, violation);
    this.#dropAll();
  }

  #dropAll(): void {
    for (const request of this.#openRequests.values()) this.#drop(request);
  }

  #drop(request: OpenRequest): void {
    this.#remove(request);
    request.clientGone.abort();
    request.stall?.wake();
  }

  #remove({ id }: OpenRequest): void {
    this.#openRequests.delete(id);
    // A socket that has failed must not be drained: `notStartedCloseCode` would tell the client
    // that its unanswered requests were never begun, although they may have had an effect.
    if (this.#openRequests.size > 0 || !this.#isOpen) return;
    this.#usedMs = systemClock.monotonicMs();
    this.#options.onIdle(true);
    if (this.#isClosing) this.drain();
  }
}

function untilWritable(request: OpenRequest): Promise<void> {
  return new Promise((wake) => {
    request.stall = { sinceMs: request.stall?.sinceMs ?? systemClock.monotonicMs(), wake };
  });
}

function headOf(answer: HttpAnswer): HttpAnswer {
  return 'body' in answer ? { ...answer, body: '' } : answer;
}
