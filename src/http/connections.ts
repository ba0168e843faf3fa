// The connections of the HTTP API, and their limit. At the limit, an idle connection is evicted for
// a new one: otherwise the connections that one client keeps after a burst would lock out all other
// clients.

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

export class HttpConnections {
  readonly #connectionsMax: number;
  /**
   * All connections. The server of Node.js knows only those that have completed the TLS handshake.
   */
  readonly #open: Set<Socket> = new Set();
  /**
   * The sockets whose last request is answered, the longest idle first. With TLS, they wrap those
   * of `#open`.
   */
  readonly #idleSockets: Set<Socket> = new Set();
  /** A client may send a request before the previous one is answered. */
  readonly #lastResponses: WeakMap<Socket, ServerResponse> = new WeakMap();

  constructor(connectionsMax: number) {
    this.#connectionsMax = connectionsMax;
  }

  /** Keeps a new connection, or closes it. */
  admit(socket: Socket): void {
    if (this.#open.size >= this.#connectionsMax && !this.#tryCloseIdle()) {
      socket.destroy();
      return;
    }
    this.#open.add(socket);
    socket.once('close', () => this.#open.delete(socket));
  }

  /** The connection of the request is in use until the response is sent. */
  noteRequest({ socket }: IncomingMessage, response: ServerResponse): void {
    if (!this.#lastResponses.has(socket))
      socket.once('close', () => this.#idleSockets.delete(socket));
    this.#lastResponses.set(socket, response);
    this.#idleSockets.delete(socket);
    response.on('finish', () => {
      if (this.#lastResponses.get(socket) === response && !socket.destroyed)
        this.#idleSockets.add(socket);
    });
  }

  /** The connection of a WebSocket is idle while it carries no request. */
  noteSocket(socket: Socket, isIdle: boolean): void {
    // The connections of an application's server are not ours to close.
    if (isIdle && this.#lastResponses.has(socket)) this.#idleSockets.add(socket);
    else this.#idleSockets.delete(socket);
  }

  close(): void {
    for (const socket of this.#open) socket.destroy();
  }

  #tryCloseIdle(): boolean {
    const [oldest] = this.#idleSockets;
    oldest?.destroy();
    return oldest !== undefined && this.#idleSockets.delete(oldest);
  }
}
