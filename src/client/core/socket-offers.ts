// Decides when a client opens a WebSocket to a server. The client starts with HTTP, and upgrades
// only after a response header has offered a socket. So no call waits for the upgrade. A failed
// upgrade counts as a refusal and not as an outage, because the node has just answered over HTTP.

import { doubled } from '../../base/backoff.ts';
import { type SocketMode, socketPath } from '../protocol/socket.ts';
import { stopwatch } from './runtime.ts';
import type { Server } from './servers.ts';
import { ClientSocket } from './socket.ts';
import { canUseSockets } from './web-socket.ts';

/** Backoff in milliseconds after a refused upgrade. It doubles with each consecutive refusal. */
export const refusedMsMin = 60_000;
const refusedMsMax = 3_600_000;
/**
 * Minimum milliseconds between opening two shared sockets, so as not to flood a struggling node.
 */
export const reopeningMs = 1_000;

/**
 * Called after each HTTP request; opens a socket if the response offers one and it is worthwhile.
 * The offer `calls` means that one shared socket may carry all requests. The offer `streams` means
 * that each event stream needs a socket of its own, and that calls stay on HTTP.
 *
 * @param offer the response header `kommander-socket`; null if it is absent or no response came
 * @param streamTarget the path and query of the request, if it has opened an event stream
 * @returns the socket to which a stream can move
 */
export function takeOffer(
  server: Server,
  offer: string | null,
  streamTarget?: string,
): ClientSocket | undefined {
  const { sockets } = server;
  // No offer, or no response: an earlier failed upgrade may have been a crash of the node and not a
  // refusal, so clear the backoff.
  if (offer === null) sockets.refusal = undefined;
  if (offer !== 'calls' && offer !== 'streams') return undefined;
  const { refusal, shared, openedAgeMs } = sockets;
  if (shared?.isRetired === false) return shared;
  if ((refusal && refusal.ageMs() < refusal.forMs) || !canUseSockets()) return undefined;
  // `isForStreams`: an earlier socket's greeting said `streams`, which overrides the offer.
  const isShared = offer === 'calls' && !sockets.isForStreams;
  // Wait for the second offer, because a client that makes a single call has no use for a socket.
  sockets.offerCount += 1;
  const shouldOpenShared =
    isShared && sockets.offerCount > 1 && !(openedAgeMs && openedAgeMs() < reopeningMs);
  if (!streamTarget && !shouldOpenShared) return undefined;
  const onRefused = (): void => {
    const forMs = refusal ? doubled(refusal.forMs, 1, refusedMsMax) : refusedMsMin;
    sockets.refusal = { ageMs: stopwatch(), forMs };
  };
  const onHello = (mode: SocketMode): void => {
    if (!isShared || mode === 'calls') return;
    sockets.isForStreams = true;
    sockets.shared?.retire();
  };
  try {
    const socket = new ClientSocket(server.url + (isShared ? socketPath : streamTarget), {
      onData() {
        server.heardCount += 1;
        sockets.refusal = undefined;
      },
      onHello,
      onRefused,
    });
    if (isShared) Object.assign(sockets, { shared: socket, openedAgeMs: stopwatch() });
    return socket;
  } catch {
    // The constructor throws if the browser forbids the address, as by a Content Security Policy.
    onRefused();
    return undefined;
  }
}
