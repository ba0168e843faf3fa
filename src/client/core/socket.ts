// The client's side of one WebSocket to a node. The socket carries the same requests as HTTP does,
// many at a time, each with an id. A socket that has closed is never opened again; socket-offers.ts
// decides when to open a new one.
//
// Every message begins with a line of JSON, `[kind, …]`, which a body may follow. The node first
// sends `hello`. It then replies to each request in one of these ways:
// - `answer`: the whole response.
// - `head`, then the body in `piece`s, then `end`, or `abort` if the response breaks off. For flow
//   control, the node sends only a window of bytes ahead, and the client renews it with `credit`.
// - `unbegun`: the node has not started the request, which is then resent over HTTP.

import {
  type ClientLine,
  type NodeLine,
  notStartedCloseCode,
  type SocketMode,
  socketLimits,
  splitMessage,
} from '../protocol/socket.ts';
import { joinedPieces, type Message, type Reply, type SentRequest, WholeReply } from './replies.ts';
import { backgroundAlarm, wallMs } from './runtime.ts';
import type { Handle } from './undici.ts';
import { openWebSocket } from './web-socket.ts';

/** Milliseconds for which a stream waits for a new socket, before it stays with HTTP. */
const openingWaitMs = 1_500;
/** Milliseconds until a socket that has not opened counts as refused. */
const openingMsMax = 10_000;
/**
 * A socket that was silent for longer takes no more requests. A node sends something every ten
 * seconds, so such a socket may be dead, for example after the host has slept.
 */
export const socketSilenceMsMax = 15_000;

export interface SocketOwner {
  /** A part of an answer has come. */
  onData(): void;
  /** A node has greeted, and said what its sockets carry. */
  onHello(carried: SocketMode): void;
  /** The socket has broken before it was of any use. */
  onRefused(): void;
}

interface SocketRequest extends SentRequest, Omit<PromiseWithResolvers<Reply>, 'promise'> {
  readonly message: Message;
  readonly sendByHttp: () => SentRequest;
  answer?: WholeReply;
  stream?: ReadableStreamDefaultController<Uint8Array>;
  /** Flow control: the bytes received since the client last sent the node a `credit` message. */
  uncreditedBytes: number;
}

export class ClientSocket {
  /** Resolves when the socket has opened or ended, or is no longer worth waiting for. */
  readonly settled: Promise<void>;
  /** It takes no further request, and closes after its last answer. */
  isRetired = false;
  readonly #owner: SocketOwner;
  readonly #socket: WebSocket;
  readonly #requests = new Map<number, SocketRequest>();
  readonly #settle: () => void;
  readonly #cancelOpening: () => void;
  readonly #handle: Handle;
  #lastId = 0;
  /** When the node's last message came, by the wall clock; 0 until the node has greeted. */
  #lastMessageMs = 0;
  #hasAnswered = false;

  /** @throws if the runtime forbids the address */
  constructor(url: string, owner: SocketOwner) {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.settled = promise;
    this.#settle = resolve;
    this.#owner = owner;
    [this.#socket, this.#handle] = openWebSocket(url);
    this.#socket.onmessage = ({ data }) => {
      try {
        this.#receive(typeof data === 'string' ? data : new Uint8Array(data));
      } catch {
        // A malformed message: the peer is not a node, so treat the socket as refused.
        this.#hasAnswered = false;
        this.#fail();
      }
    };
    // Some runtimes report a refused upgrade only as an error.
    this.#socket.onerror = () => this.#fail();
    this.#socket.onclose = ({ code }) => this.#fail(code === notStartedCloseCode);
    backgroundAlarm(openingWaitMs, resolve);
    this.#cancelOpening = backgroundAlarm(openingMsMax, () => this.#fail());
  }

  /** It is open, and carries nothing. */
  get isIdle(): boolean {
    return this.#lastMessageMs > 0 && !this.isRetired && this.#requests.size === 0;
  }

  /**
   * @param sendByHttp called if the node says that it has not begun the request
   * @returns undefined if the socket cannot take the message
   */
  trySend(message: Message, sendByHttp: () => SentRequest): SentRequest | undefined {
    if (this.#lastMessageMs === 0) return undefined;
    if (wallMs() - this.#lastMessageMs > socketSilenceMsMax) this.retire();
    const isFull = this.#requests.size >= socketLimits.requestsMax;
    if (this.isRetired || isFull || this.#socket.readyState !== WebSocket.OPEN) return undefined;
    const id = this.#lastId + 1;
    const data = requestData(id, message);
    if (data === undefined) return undefined;
    this.#lastId = id;
    const { promise: reply, resolve, reject } = Promise.withResolvers<Reply>();
    const abort = (reason: unknown): void => this.#cancel(id, reason);
    const request = { message, sendByHttp, reply, resolve, reject, abort, uncreditedBytes: 0 };
    this.#requests.set(id, request);
    this.#handle.ref?.();
    this.#socket.send(data);
    return request;
  }

  retire(): void {
    this.isRetired = true;
    if (this.#requests.size > 0) return;
    const socket = this.#socket;
    socket.onmessage = socket.onerror = socket.onclose = null;
    socket.close();
    this.#handle.release?.();
    this.#cancelOpening();
    this.#settle();
  }

  #receive(data: string | Uint8Array): void {
    const [header, body] = splitMessage(data);
    const line = header as NodeLine;
    if (line[0] === 'hello') {
      this.#cancelOpening();
      this.#settle();
      this.#owner.onHello(line[1]);
    } else if (this.#lastMessageMs === 0) throw new Error('a node greets first');
    this.#lastMessageMs = wallMs();
    const id = line[1] as number;
    const request = this.#requests.get(id);
    if (request === undefined) return;
    this.#hasAnswered = true;
    // The pieces of an open stream do not count: they do not show that the node answers calls.
    if (request.stream === undefined) this.#owner.onData();
    try {
      this.#handleMessage(id, request, line, body);
    } catch (error) {
      this.#cancel(id, error);
    }
  }

  /** @throws why the exchange has failed */
  #handleMessage(
    id: number,
    request: SocketRequest,
    line: NodeLine,
    body: string | Uint8Array,
  ): void {
    const [kind] = line;
    if (kind === 'unbegun') {
      this.#resend(id, request);
      this.retire();
      return;
    }
    if (kind === 'abort') throw new Error('the node has broken off its answer');
    if (kind === 'answer' || kind === 'head') {
      request.answer = new WholeReply(line[2], (name) => line[3][name]?.toString() ?? null);
      request.answer.isOnSocket = true;
    }
    const { stream, message } = request;
    const answer = request.answer as WholeReply;
    if (kind === 'head' && message.isStream && answer.ok) {
      answer.body = new ReadableStream({
        start(controller) {
          request.stream = controller;
        },
        pull: () => this.#giveCredit(id, request),
        cancel: (reason) => this.#cancel(id, reason),
      });
      request.resolve(answer);
    }
    if (kind === 'piece' || kind === 'answer') {
      request.uncreditedBytes += body.length;
      if (stream) return stream.enqueue(body as Uint8Array);
      answer.addChunk(message, body);
      this.#giveCredit(id, request);
    }
    if (kind === 'end' || kind === 'answer') {
      stream?.close();
      request.resolve(answer);
      this.#remove(id);
    }
  }

  #giveCredit(id: number, request: SocketRequest): void {
    if (request.uncreditedBytes < socketLimits.windowBytes / 2) return;
    this.#sendControl(['credit', id, request.uncreditedBytes]);
    request.uncreditedBytes = 0;
  }

  #cancel(id: number, reason: unknown): void {
    const request = this.#requests.get(id);
    if (request === undefined) return;
    this.#sendControl(['cancel', id]);
    request.reject(reason);
    request.stream?.error(reason);
    this.#remove(id);
  }

  #resend(id: number, request: SocketRequest): void {
    const other = request.sendByHttp();
    request.abort = (reason) => other.abort(reason);
    request.resolve(other.reply);
    this.#remove(id);
  }

  #remove(id: number): void {
    this.#requests.delete(id);
    if (this.#requests.size > 0) return;
    this.#handle.unref?.();
    if (this.isRetired) this.retire();
  }

  #sendControl(line: ClientLine): void {
    if (this.#socket.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify(line));
  }

  /**
   * @param isUnbegun the node has started none of the unanswered requests, so they can be resent
   */
  #fail(isUnbegun = false): void {
    // The socket counts as refused if it has never answered a request, and now breaks before the
    // node's greeting or under a request. A proxy may not let WebSockets through, for example.
    const wasNeeded = this.#lastMessageMs === 0 || this.#requests.size > 0;
    if (wasNeeded && !this.#hasAnswered && !isUnbegun) this.#owner.onRefused();
    this.retire();
    for (const [id, request] of this.#requests)
      if (isUnbegun && !request.answer) this.#resend(id, request);
      else this.#cancel(id, new Error('its WebSocket was closed'));
  }
}

/** Undefined if it is too large. */
function requestData(id: number, { method, path, headers, body = '' }: Message) {
  const { messageBytesMax } = socketLimits;
  const line = `${JSON.stringify(['request', id, method, path, headers] satisfies ClientLine)}\n`;
  const length = line.length + body.length;
  if (length > messageBytesMax) return undefined;
  // UTF-8 takes at most three bytes for a character.
  if (typeof body === 'string' && 3 * length <= messageBytesMax) return line + body;
  const bytes = joinedPieces([line, body]);
  return bytes.length > messageBytesMax ? undefined : bytes;
}
