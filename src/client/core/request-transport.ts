// Sends one request: over the server's socket if it has one, and otherwise over HTTP.

import type { ClientOptions } from '../api.ts';
import { timeoutHeader } from '../protocol/batch.ts';
import { offerHeader, passHeader } from '../protocol/socket.ts';
import { type Message, type Reply, type SentRequest, workingStatus } from './replies.ts';
import { alarm, sleep, tab } from './runtime.ts';
import type { Server } from './servers.ts';
import type { ClientSocket } from './socket.ts';
import { takeOffer } from './socket-offers.ts';
import { tryDispatch } from './undici.ts';
import { canUseSockets } from './web-socket.ts';

export type { Reply, SentRequest };

/** With this much time, an attempt outlasts the 5 s for which a node may hold a write. */
const ampleMs = 6_000;

/** Milliseconds in which an idle connection must answer a probe. */
const probeMs = 250;
const probeMessage = { method: 'GET', path: '/readyz', headers: {}, body: undefined };

/** Tells the node the time limits of a request's attempts, so that it can refuse them in time. */
export function timeoutHeaders(
  { origin }: Server,
  limitsMs: readonly number[],
): Record<string, string> | undefined {
  // For a page of another origin, a proxy may not allow the header (CORS).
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
  const sendNow = (): SentRequest =>
    tryDispatch(server, message) ?? sendByFetch(fetch, server, message);
  const isSilent = server.needsNewConnection && server.duplicateCount > 0;
  const sending = isSilent ? sendAfterProbe(server, sendNow) : sendNow();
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

/**
 * If one connection is silent, the idle ones may be dead too, and a pool cannot be asked for a new
 * one. So a probe takes the next connection first. Unless a ready node answers, that connection is
 * closed, and the pool replaces it. Aborting a write instead would make its outcome unknown.
 */
function sendAfterProbe(server: Server, sendNow: () => SentRequest): SentRequest {
  // The copy keeps a good connection open, and keeps its answer from counting as one to a call.
  const probe = tryDispatch({ ...server, needsNewConnection: false }, probeMessage);
  if (probe === undefined) return sendNow();
  let current = probe;
  let abortReason: Error | undefined;
  const cancel = alarm(probeMs, undefined, () => probe.abort(new Error('the probe has no answer')));
  const reply = Promise.allSettled([probe.reply]).then(async () => {
    cancel();
    // The pool learns only after a whole turn of the event loop that the connection is free.
    await sleep(1, undefined);
    await sleep(1, undefined);
    if (abortReason) throw abortReason;
    current = sendNow();
    return await current.reply;
  });
  const abort = (reason: Error): void => {
    abortReason = reason;
    current.abort(reason);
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
