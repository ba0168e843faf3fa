// Lets the server of an application close although our handler is mounted in it. That server's
// `close` waits for all its connections, and a stream, or a client that repeats its waits, would
// keep one open permanently. So once the server no longer listens, streams are cut, and every other
// connection ends with its answer. Their clients continue on another node.

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { hangUp } from '../net/index.ts';
import type { Timer } from '../ports/clock.ts';
import { systemClock } from '../time/system-clock.ts';
import { serverOf } from './sockets/upgrades.ts';

/** Milliseconds between two looks at the servers, whose `close` has no event to listen to. */
const sweepMs = 250;

export class MountedAnswers {
  /**
   * The servers that were seen listening. A server that has never listened gets its connections in
   * another way, and is not closing.
   */
  readonly #listeningServers = new WeakSet<Server>();
  readonly #open = new Map<ServerResponse, Server>();
  #timer: Timer | undefined;

  track(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    const server = serverOf(socket);
    if (server?.listening) this.#listeningServers.add(server);
    if (server === undefined || !this.#listeningServers.has(server) || response.destroyed) return;
    if (!server.listening) releaseConnection(response);
    this.#open.set(response, server);
    response.once('close', () => {
      this.#open.delete(response);
      if (!server.listening && request.httpVersionMajor === 1) socket.destroySoon();
    });
    this.#timer ??= systemClock.setTimer(sweepMs, () => this.#sweep());
  }

  close(): void {
    this.#timer?.cancel();
  }

  #sweep(): void {
    for (const [response, server] of this.#open) if (!server.listening) releaseConnection(response);
    this.#timer =
      this.#open.size === 0 ? undefined : systemClock.setTimer(sweepMs, () => this.#sweep());
  }
}

function releaseConnection(response: ServerResponse): void {
  const { req: request, headersSent } = response;
  if (!headersSent && request.httpVersionMajor === 1) response.setHeader('connection', 'close');
  if (response.getHeader('content-type') === 'text/event-stream') hangUp(request);
}
