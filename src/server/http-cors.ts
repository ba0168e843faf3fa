// Which web pages may use the HTTP API (CORS, Fetch standard §3.3): those of the named origins, for keys and the status. They
// authenticate like every client; only the preflight, which browsers send without credentials, is answered before that.

import type { IncomingMessage, ServerResponse } from 'node:http';
import { statedBytes } from '../transport/http/request-body.ts';

const sharedTargets = /^\/v1\/(?:kv|watch|status)(?:[/?]|$)/;

const preflightHeaders = {
  'access-control-allow-methods': 'GET, PUT, DELETE',
  'access-control-allow-headers':
    'authorization, content-type, idempotency-key, idempotency-sequence, last-event-id',
  'access-control-max-age': '600',
};

/** Lets the page that has sent a request read the answer, if it may. @returns whether it was a preflight, and is answered */
export function shareWithOrigins(
  origins: readonly string[],
  request: IncomingMessage,
  response: ServerResponse,
): boolean {
  const { headers, method, url = '' } = request;
  const origin = origins.find((each) => each === headers.origin);
  if (origin === undefined || !sharedTargets.test(url)) return false;
  response.setHeader('access-control-allow-origin', origin);
  response.setHeader('access-control-expose-headers', '*');
  response.setHeader('vary', 'origin');
  // What has a body takes the usual way, which bounds what is read from strangers.
  const hasBody = statedBytes(request) > 0 || headers['transfer-encoding'] !== undefined;
  if (method !== 'OPTIONS' || hasBody) return false;
  response.writeHead(204, preflightHeaders).end();
  return true;
}
