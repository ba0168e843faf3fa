// Starts a server, and reports later errors of its listening socket: the system can refuse a single
// connection, for lack of file descriptors or memory, which does not stop the server.

import type { Server } from 'node:net';
import { listenProblem, parseEndpoint } from '../base/endpoint.ts';
import { KommanderError } from '../base/errors.ts';
import type { Observer } from '../ports/observer.ts';
import type { Endpoint } from '../ports/transport.ts';

export interface ListenOptions {
  /** With port 0 the system chooses a free one. */
  readonly endpoint: Endpoint;
  /** The option that named the endpoint, for errors. */
  readonly option: 'listen' | 'http';
  readonly observer: Observer;
}

/**
 * Starts listening. Later errors of the listening socket are reported as `listener-failed`.
 *
 * @throws TRANSPORT_FAILED the address is not available
 * @throws INVALID_OPTION   the endpoint is invalid
 */
export async function listenAt(
  server: Server,
  { endpoint, option, observer }: ListenOptions,
): Promise<void> {
  const { host, port } = parseEndpoint(endpoint, { option, portMin: 0 });
  await new Promise<void>((resolve, reject) => {
    const fail = (cause: Error): void =>
      reject(
        new KommanderError(
          `cannot listen${option === 'http' ? ' for HTTP' : ''} at ${endpoint}: ${listenProblem(cause)}`,
          { code: 'TRANSPORT_FAILED', details: { endpoint }, cause },
        ),
      );
    server.once('error', fail);
    server.listen({ host, port }, () => {
      server.off('error', fail);
      server.on('error', ({ message }) =>
        observer({ level: 'error', name: 'listener-failed', fields: { endpoint, message } }),
      );
      resolve();
    });
  });
}
