// What the handshake and the keep-alive need of a connection between nodes, whether it is an HTTP/2
// session or a plain socket (socket/socket-link.ts).

import type { Socket } from 'node:net';

/** One connection between two nodes. An `Http2Session` is one. */
export interface Link {
  /** For its addresses, and its certificate if it is encrypted. */
  readonly socket: Socket;
  readonly destroyed: boolean;
  /** Sends a PING. `answered` gets null once the other side has answered this very PING. */
  ping(answered: (error: Error | null) => void): void;
  destroy(error?: Error): void;
}
