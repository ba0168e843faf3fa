// Authentication of the HTTP API: by token, by certificate, or by both where both are required. It
// is decided from the head of a request, before anything else is read. Health checks need no
// credentials.

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { isLoopbackHost, parseEndpoint } from '../../base/endpoint.ts';
import { KommanderError } from '../../base/errors.ts';
import type { Clock, Endpoint, Observer } from '../../index.ts';
import type { Access } from '../input/token-lines.ts';
import { usageError } from '../input/usage-error.ts';
import { type PageRules, pageProblem } from './cors.ts';
import { HttpRefusals } from './refusals.ts';
import { openTokens, type TokenSource, type Tokens } from './tokens.ts';

/**
 * Paths that need no credentials: supervisors and load balancers have none, and the dashboard must
 * load before it can ask for a token.
 */
const openPaths = /^\/(?:healthz|readyz|dashboard\/[^/]+)?$/;

/** What a read-only token may get. A new route is closed to it until it is listed. */
const readOnlyPaths =
  /^\/(?:metrics|v1\/(?:access|balance|cluster|explain|members|partitions|status|upgrade))$/;

/** What was missing or wrong, in `details.reason`. */
export type CredentialProblem = 'no-token' | 'wrong-token' | 'no-certificate' | 'wrong-certificate';

const problemTexts = {
  'no-token': 'the request has no token: send the header "authorization: Bearer TOKEN"',
  'wrong-token': 'the token of the request is not valid here',
  'no-certificate': 'the connection has no client certificate',
  'wrong-certificate': 'the client certificate of the connection is not accepted here',
  'read-only':
    'the token is read-only: it shows the state of the cluster, but no keys, and changes nothing',
  'foreign-page':
    'the request comes from a web page of another origin: --http-origins lets pages use keys; behind a proxy, pass the Host header on, or require tokens',
  'foreign-host':
    'a browser may not use this host name for a server without authentication: use localhost, or name its origin in --http-origins, or require tokens',
};

export interface HttpGuardOptions {
  readonly listen: Endpoint;
  /** Of the web pages that may use keys. */
  readonly origins?: readonly string[] | undefined;
  readonly tokens?: TokenSource | undefined;
  /**
   * What is wrong with the certificate of a request's connection. Absent: no certificate is
   * required.
   */
  readonly certificateProblem?:
    | ((request: IncomingMessage) => CredentialProblem | undefined)
    | undefined;
  readonly clock: Clock;
  readonly observer: Observer;
}

/** Authenticates the requests of one server. */
export class HttpGuard {
  readonly #tokens: Tokens | undefined;
  readonly #certificateProblem: NonNullable<HttpGuardOptions['certificateProblem']> | undefined;
  readonly #pages: PageRules;
  readonly #refusals: HttpRefusals;

  /** @throws INVALID_OPTION the tokens cannot be read */
  constructor(options: HttpGuardOptions) {
    const { listen, origins = [], tokens, certificateProblem, clock, observer } = options;
    const { host } = parseEndpoint(listen, { option: 'http', portMin: 0 });
    this.#pages = { origins, trustsLoopback: isLoopbackHost(host) && !certificateProblem };
    this.#tokens = tokens && openTokens(tokens, { clock, observer });
    this.#certificateProblem = certificateProblem;
    this.#refusals = new HttpRefusals(clock, observer);
  }

  /**
   * Accepts a request, or throws.
   *
   * @param path of the request, without its query
   * @throws NOT_AUTHENTICATED or PERMISSION_DENIED
   */
  check(request: IncomingMessage, path: string): void {
    if (openPaths.test(path)) return;
    const problem = this.#certificateProblem?.(request);
    if (problem !== undefined) throw this.#refusal(request, 'NOT_AUTHENTICATED', problem);
    const access = this.accessOf(request.headers);
    if (access === undefined) {
      const reason = tokenIn(request.headers) === undefined ? 'no-token' : 'wrong-token';
      throw this.#refusal(request, 'NOT_AUTHENTICATED', reason);
    }
    if (access === 'read-only' && !isReadOnlyRequest(request, path))
      throw this.#refusal(request, 'PERMISSION_DENIED', 'read-only');
    // A browser adds a certificate to the requests of any page, but never a token.
    const denial = this.#tokens === undefined ? pageProblem(this.#pages, request) : undefined;
    if (denial !== undefined) throw this.#refusal(request, 'PERMISSION_DENIED', denial);
  }

  /** What the token of a request permits; undefined without a valid one, where one is needed. */
  accessOf(headers: IncomingHttpHeaders): Access | undefined {
    return this.#tokens === undefined ? 'full' : this.#tokens.accessOf(tokenIn(headers) ?? '');
  }

  close(): void {
    this.#refusals.close();
  }

  #refusal(
    request: IncomingMessage,
    code: 'NOT_AUTHENTICATED' | 'PERMISSION_DENIED',
    reason: keyof typeof problemTexts,
  ): KommanderError {
    this.#refusals.count(request.socket.remoteAddress ?? 'unknown', reason);
    return new KommanderError(`${problemTexts[reason]}; nothing was done`, {
      code,
      details: { reason },
    });
  }
}

function tokenIn({ authorization = '' }: IncomingHttpHeaders): string | undefined {
  return /^bearer +(\S+)$/i.exec(authorization)?.[1];
}

function isReadOnlyRequest({ method }: IncomingMessage, path: string): boolean {
  return (method === 'GET' || method === 'HEAD') && readOnlyPaths.test(path);
}

/** The header `www-authenticate`, which HTTP requires with status 401. */
export function challengeOf(error: KommanderError): string {
  const { reason } = error.details;
  if (reason === 'wrong-token') return 'Bearer realm="kommander", error="invalid_token"';
  // There is no registered scheme for client certificates.
  return reason === 'no-token' ? 'Bearer realm="kommander"' : 'Client-Certificate';
}

/**
 * Checks that other machines cannot reach the API at `listen` without authentication.
 *
 * @throws INVALID_OPTION
 */
export function checkHttpListen(
  listen: Endpoint,
  { isGuarded, insecure }: { readonly isGuarded: boolean; readonly insecure: boolean },
): void {
  const { host } = parseEndpoint(listen, { option: 'http', portMin: 0 });
  if (isGuarded || insecure || isLoopbackHost(host)) return;
  throw usageError(
    `--http: other machines can reach ${listen}, and could read and write everything without authentication: ` +
      'give --http-token-file FILE (or KOMMANDER_HTTP_TOKEN), or --http-security mtls; or listen on 127.0.0.1; ' +
      'or give --insecure if the network is trusted',
    { option: 'http', value: listen },
  );
}
