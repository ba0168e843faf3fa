// A pass is a one-time nonce that ties a WebSocket to a request that was authorized over HTTP. An
// upgrade is a GET without a token, so middleware and proxies may let it through although they
// would refuse the request that follows on its socket. A socket for a stream therefore only takes
// over a request that has already passed those layers over HTTP. The answer to that request gives
// the client a pass as proof.

import type { IncomingMessage, ServerResponse } from 'node:http';
import { passHeader } from '../../client/protocol/socket.ts';
import { drawNonce } from '../../time/seed.ts';
import type { RequestLine } from './connection.ts';

export class Passes {
  /** At most one for each open answer. */
  readonly #requests = new Map<string, IncomingMessage>();

  /** The pass is valid as long as the answer is open. */
  issue(request: IncomingMessage, response: ServerResponse): void {
    if (response.destroyed) return;
    const pass = drawNonce();
    this.#requests.set(pass, request);
    response.setHeader(passHeader, pass);
    response.once('close', () => this.#requests.delete(pass));
  }

  /**
   * Whether a request on a socket has a pass for its method, target and token. Uses the pass up.
   */
  redeem([, , method, target, headers]: RequestLine): boolean {
    const { [passHeader]: pass = '', authorization } = headers;
    const passed = this.#requests.get(pass);
    this.#requests.delete(pass);
    if (passed?.method !== method || passed.url !== target) return false;
    // Without a token of its own, the request gets the token that was added to its upgrade.
    return authorization === undefined || authorization === passed.headers.authorization;
  }
}
