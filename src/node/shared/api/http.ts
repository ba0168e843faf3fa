// The public types of a node's HTTP port. The folder `src/http` implements them.

import type { TlsFiles } from '../../../ports/tls-files.ts';

/** The option `http` of `openNode`. */
export interface HttpOptions {
  /**
   * Where the port listens: `':7101'` on all interfaces, `'127.0.0.1:7101'` on one; port 0 takes a
   * free one. Without it, only `node.http.handler` and `node.http.fetch` get requests.
   */
  readonly listen?: string | undefined;
  /**
   * The [tokens](docs/operate/security.md) that callers need: a list, in which limits may follow a
   * token after a space, or a file with one in each line, which is read again when it changes. A
   * port that other hosts can reach needs `tokens`, `mtls` or `insecure`. Without them, a request
   * that has come through a proxy gets only the public calls of services.
   */
  readonly tokens?: readonly string[] | { readonly file: string } | undefined;
  /** Encrypts the port. With the mode `mtls`, callers need a certificate. */
  readonly tls?: (TlsFiles & { readonly mode?: 'tls' | 'mtls' }) | undefined;
  /** The origins of web pages that may make calls, such as `'https://shop.example.com'`. */
  readonly origins?: readonly string[] | undefined;
  /** The path under which your own server gives requests to the handler, such as `'/kommander'`. */
  readonly path?: string | undefined;
  /**
   * What the [WebSocket](docs/reference/websocket.md) of a client carries. With `'calls'`, it
   * carries calls and streams, so middleware and proxies see only the upgrade request. With
   * `'streams'`, they see every call, and the start of every stream. Default: `'calls'`; but
   * `'streams'` behind the middleware of your own server, and behind a proxy if the port has no
   * `tokens`.
   */
  readonly webSocket?: 'calls' | 'streams' | undefined;
  /** Gives other hosts full access without authentication, also through a proxy. */
  readonly insecure?: boolean | undefined;
}

export interface NodeHttp {
  /** Where the port listens, such as `http://127.0.0.1:7101`; undefined without `listen`. */
  readonly url: string | undefined;
  /**
   * Answers a request that your own server has taken, and whose body it has not read: an
   * `IncomingMessage` and a `ServerResponse` of `node:http`. It needs `tokens` or `insecure`,
   * resolves when the answer is sent, and never rejects.
   */
  readonly handler: (
    request: { readonly httpVersion: string },
    response: { readonly headersSent: boolean },
  ) => Promise<void>;
  /**
   * The same as a standard handler, for the routes of a [framework](docs/build/frameworks.md). It
   * needs `tokens` or `insecure`, offers no WebSocket, and never rejects.
   */
  readonly fetch: (request: Request) => Promise<Response>;
}
