// Decides when a client opens a socket to a server. It begins with HTTP, and opens a socket only
// after an answer has offered one. So no call waits for the upgrade to a WebSocket, and a node of
// an earlier release is never asked for one. An upgrade that fails counts as refused and not as an
// outage, because the node has just answered.

import { doubled } from '../../base/backoff.ts';
import { type SocketMode, socketPath } from '../protocol/socket.ts';
import { stopwatch } from './runtime.ts';
import type { Server } from './servers.ts';
import { ClientSocket } from './socket.ts';
import { canUseSockets } from './web-socket.ts';

/** Milliseconds without an upgrade after a refusal: doubled with each one in a row. */
export const refusedMsMin = 60_000;
const refusedMsMax = 3_600_000;
/** Milliseconds between two sockets for calls, so that a node in trouble gets no flood of them. */
export const reopeningMs = 1_000;

/**
 * Learns from a request over HTTP.
 *
 * @param offer the header of its answer; null without one, or without an answer
 * @param streamTarget the path and query of the stream that it has opened
 * @returns the socket to which a stream can move
 */
export function takeOffer(
  server: Server,
  offer: string | null,
  streamTarget?: string,
): ClientSocket | undefined {
  const { sockets } = server;
  // What looked like a refusal may have been the end of the node.
  if (offer === null) sockets.refusal = undefined;
  if (offer !== 'calls' && offer !== 'streams') return undefined;
  const { refusal, shared, openedAgeMs } = sockets;
  if (shared?.isRetired === false) return shared;
  if ((refusal && refusal.ageMs() < refusal.forMs) || !canUseSockets()) return undefined;
  const isShared = offer === 'calls' && !sockets.isForStreams;
  // A client that is made for a single call has no use for a socket.
  sockets.offerCount += 1;
  const isDue = isShared && sockets.offerCount > 1 && !(openedAgeMs && openedAgeMs() < reopeningMs);
  if (!streamTarget && !isDue) return undefined;
  const onRefused = (): void => {
    const forMs = refusal ? doubled(refusal.forMs, 1, refusedMsMax) : refusedMsMin;
    sockets.refusal = { ageMs: stopwatch(), forMs };
  };
  const onHello = (carried: SocketMode): void => {
    if (!isShared || carried === 'calls') return;
    sockets.isForStreams = true;
    sockets.shared?.retire();
  };
  try {
    const socket = new ClientSocket(server.url + (isShared ? socketPath : streamTarget), {
      onHeard() {
        server.heardCount += 1;
        sockets.refusal = undefined;
      },
      onHello,
      onRefused,
    });
    if (isShared) Object.assign(sockets, { shared: socket, openedAgeMs: stopwatch() });
    return socket;
  } catch {
    // The policy of the page forbids it.
    onRefused();
    return undefined;
  }
}
