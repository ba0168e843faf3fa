// Sends one request: over the server's socket if it has one, and otherwise over HTTP. `fetch` sends
// HTTP everywhere, but in Node.js its web streams cost more than the server's whole work. So there
// the request goes straight to the dispatcher beneath `fetch`. Connections, proxies, certificates
// and tracing thus stay those that the program has set up for `fetch`.

import type { ClientOptions } from '../api.ts';
import { timeoutHeader } from '../protocol/batch.ts';
import { offerHeader, passHeader } from '../protocol/socket.ts';
import {
  type Message,
  type Reply,
  type SentRequest,
  WholeReply,
  workingStatus,
} from './replies.ts';
import { hasFetchOfNode, tab } from './runtime.ts';
import type { Server } from './servers.ts';
import type { ClientSocket } from './socket.ts';
import { takeOffer } from './socket-offers.ts';
import { canUseSockets } from './web-socket.ts';

export type { Reply, SentRequest };

/**
 * Version 1 of the interface that all copies of undici in a process share. Node.js sets it at the
 * first `fetch`.
 */
const dispatcherKey = Symbol.for('undici.globalDispatcher.1');

interface Dispatcher {
  readonly isMockActive?: boolean;
  dispatch(request: object, handler: object): void;
}

/** With this much time, an attempt outlasts the 5 s for which a node may hold a write. */
const ampleMs = 6_000;

/** Tells the node the time limits of a request's attempts, so that it can refuse them in time. */
export function timeoutHeaders(
  { origin }: Server,
  limitsMs: readonly number[],
): Record<string, string> | undefined {
  // For a page of another origin, a proxy or an earlier release may not allow the header (CORS).
  if (Math.min(...limitsMs) >= ampleMs || (tab.location()?.origin ?? origin) !== origin)
    return undefined;
  return { [timeoutHeader]: limitsMs.map(Math.ceil).join() };
}

export function send(
  ownFetch: ClientOptions['fetch'],
  server: Server,
  message: Message,
): SentRequest {
  if (ownFetch) return sendByFetch(ownFetch, server, message);
  const byHttp = (): SentRequest => sendByHttp(server, message);
  return (canUseSockets() && server.sockets.shared?.trySend(message, byHttp)) || byHttp();
}

function sendByHttp(server: Server, message: Message): SentRequest {
  const dispatcher = Reflect.get(globalThis, dispatcherKey) as Dispatcher | undefined;
  const sending =
    dispatcher && !message.isStream && hasFetchOfNode()
      ? dispatch(dispatcher, server, message)
      : sendByFetch(fetch, server, message);
  let moved: SentRequest | undefined;
  let isAborted = false;
  // Moves a stream to a socket. Over HTTP, it would take up one of the six connections that a
  // browser has for all its tabs.
  const move = async (reply: Reply, socket: ClientSocket): Promise<Reply> => {
    await socket.settled;
    const headers = { ...message.headers, [passHeader]: reply.headers.get(passHeader) ?? '' };
    if (!isAborted) moved = socket.trySend({ ...message, headers }, () => sending);
    // A socket for this stream alone is retired, so that it closes with the stream. One that is
    // still opening is left alone, so that a refused upgrade is still detected.
    if (moved && socket !== server.sockets.shared) socket.retire();
    // A failure on the socket is ignored, because the stream over HTTP is still open.
    const other = await moved?.reply.catch(() => undefined);
    if (!other?.ok || other === reply) return reply;
    sending.abort(new Error('the stream has moved to a socket'));
    return other;
  };
  const reply = sending.reply.then(
    (reply) => {
      const stream = message.isStream && reply.ok ? message.path : undefined;
      const socket = takeOffer(server, reply.headers.get(offerHeader), stream);
      return stream && socket ? move(reply, socket) : reply;
    },
    (error: unknown) => {
      if (!isAborted) takeOffer(server, null);
      throw error;
    },
  );
  const abort = (reason: Error): void => {
    isAborted = true;
    moved?.abort(reason);
    sending.abort(reason);
  };
  return { reply, abort };
}

function sendByFetch(
  fetch: NonNullable<ClientOptions['fetch']>,
  server: Server,
  message: Message,
): SentRequest {
  const end = new AbortController();
  const { method, path, headers, body, onChunk, onWorking } = message;
  const fetchReply = async (): Promise<Reply> => {
    const response = await fetch(server.url + path, {
      method,
      headers,
      body: typeof body === 'string' ? new TextEncoder().encode(body) : (body ?? null),
      redirect: 'manual',
      // The `fetch` of a framework may keep answers whatever their headers say, as in Next.js. A
      // browser obeys the headers, and with this option it would repeat every preflight.
      ...(tab.location() === undefined && { cache: 'no-store' as const }),
      signal: end.signal,
    });
    server.heardCount += 1;
    if (onChunk && response.ok) await response.body?.pipeTo(new WritableStream({ write: onChunk }));
    if (!onWorking || response.status !== workingStatus || !response.body) return response;
    const watching = new TransformStream<Uint8Array, Uint8Array>({
      transform(piece, controller) {
        onWorking();
        controller.enqueue(piece);
      },
    });
    return new Response(response.body.pipeThrough(watching), response);
  };
  return { reply: fetchReply(), abort: (reason) => end.abort(reason) };
}

function dispatch(dispatcher: Dispatcher, server: Server, message: Message): SentRequest {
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
  // A dispatcher cannot be asked for a new connection. But it has a pool for each spelling of an
  // origin, and with `reset` the one with the slash keeps no connection. A mock knows one spelling.
  if (server.needsNewConnection && !dispatcher.isMockActive) {
    // A proxy agent sends `origin + path`, which uses `valueOf`, and must not get a second slash.
    const withSlash = Object.assign(new URL(origin), { valueOf: () => origin });
    Object.assign(request, { origin: withSlash, reset: true });
  }
  try {
    dispatcher.dispatch(request, handler);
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
