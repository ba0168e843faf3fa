// What the client does only in Node.js, with undici, the library beneath its `fetch` and
// `WebSocket`. A bundle for a browser gets `without-undici.ts` instead.

import { withHostSources } from '../../base/sources.ts';
import { socketProtocol } from '../protocol/socket.ts';
import { type Message, type Reply, type SentRequest, WholeReply } from './replies.ts';

/**
 * Version 1 of the interface that all copies of undici in a process share. Node.js sets it at the
 * first `fetch`.
 */
const dispatcherKey = Symbol.for('undici.globalDispatcher.1');

interface Dispatcher {
  dispatch(request: object, handler: object): void;
}

/** What a request needs of its `Server`. */
interface Target {
  readonly url: string;
  readonly origin: string;
  readonly needsNewConnection: boolean;
  heardCount: number;
}

/** Sets whether the connection beneath a socket keeps the process alive. No effect in a browser. */
export interface Handle {
  ref?(): void;
  unref?(): void;
  /** Called when the socket is closed. */
  release?(): void;
}

interface SentHeaders {
  readonly headers: unknown;
  readonly socket: { ref(): void; unref(): void };
}

type Channel = Record<'subscribe' | 'unsubscribe', (listener: (sent: SentHeaders) => void) => void>;

const { process } = globalThis as {
  process?: { getBuiltinModule?(name: string): { channel(name: string): Channel } };
};

let lastFetch: unknown;
let isFetchOfNode = false;

/**
 * Whether the global `fetch` is that of Node.js. One that a test or a framework has put in its
 * place must see every call.
 */
export function hasFetchOfNode(): boolean {
  if (globalThis.fetch !== lastFetch) {
    lastFetch = globalThis.fetch;
    isFetchOfNode = String(lastFetch).includes('internal/deps/undici');
  }
  return isFetchOfNode;
}

/**
 * The web streams of `fetch` cost more than the server's whole work, so a request goes straight to
 * the dispatcher beneath it. Connections, proxies, certificates and tracing stay those that the
 * program has set up for `fetch`.
 *
 * @returns undefined if `fetch` must send the request
 */
export function tryDispatch(server: Target, message: Message): SentRequest | undefined {
  const dispatcher = Reflect.get(globalThis, dispatcherKey) as Dispatcher | undefined;
  if (!dispatcher || message.isStream || !hasFetchOfNode()) return undefined;
  const { url, origin } = server;
  const { method, body } = message;
  // The same user agent as `fetch` sends: some firewalls require the header.
  const headers = { 'user-agent': 'node', ...message.headers };
  const { promise: reply, resolve, reject } = Promise.withResolvers<Reply>();
  let answer: WholeReply;
  let abortReason: Error | undefined;
  let hangUp: SentRequest['abort'] | undefined;
  const handler = {
    onConnect(abort: SentRequest['abort']) {
      hangUp = abort;
      if (abortReason) abort(abortReason);
    },
    onHeaders(status: number, rawHeaders: readonly Uint8Array[]) {
      answer = new WholeReply(status, (name) => headerIn(rawHeaders, name));
      return true;
    },
    onData(piece: Uint8Array) {
      server.heardCount += 1;
      answer.addChunk(message, piece);
      return true;
    },
    onComplete: () => resolve(answer),
    onError: reject,
  };
  const path = url.slice(origin.length) + message.path;
  const request = { origin, path, method, headers, body, maxRedirections: 0 };
  try {
    // With `reset`, the connection closes after the answer, so that a retry gets a new one.
    dispatcher.dispatch(server.needsNewConnection ? { ...request, reset: true } : request, handler);
  } catch (error) {
    reject(error);
  }
  const abort = (reason: Error): void => {
    abortReason = reason;
    reject(reason);
    hangUp?.(reason);
  };
  return { reply, abort };
}

/** @param rawHeaders names and values in turn, as buffers of Node.js */
function headerIn(rawHeaders: readonly Uint8Array[], name: string): string | null {
  const at = rawHeaders.findIndex(
    (raw, position) =>
      position % 2 === 0 && raw.length === name.length && raw.toString().toLowerCase() === name,
  );
  return at === -1 ? null : String(rawHeaders[at + 1]);
}

/** Opens a socket that need not keep the process alive. Undefined outside Node.js. */
export function tryOpenSocket(url: string): readonly [WebSocket, Handle] | undefined {
  // The `WebSocket` of Node.js exposes its TCP connection only on a diagnostics channel, with the
  // headers that were sent. To be recognised there, it offers a second, random subprotocol, which
  // no node chooses.
  const channel = process
    ?.getBuiltinModule?.('node:diagnostics_channel')
    .channel('undici:client:sendHeaders');
  if (channel === undefined) return undefined;
  const mark = withHostSources(() => crypto.randomUUID());
  const handle: Handle = { release: () => channel.unsubscribe(find) };
  function find({ headers, socket }: SentHeaders): void {
    if (!String(headers).includes(mark)) return;
    handle.ref = () => socket.ref();
    handle.unref = () => socket.unref();
    socket.unref();
    queueMicrotask(() => handle.release?.());
  }
  const socket = new WebSocket(url, [socketProtocol, mark]);
  channel.subscribe(find);
  return [socket, handle];
}
