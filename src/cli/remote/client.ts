// `kommander/client` for the cluster of a command, for commands that retry, wait or reconnect.

import { Readable } from 'node:stream';
import { assert, must } from '../../base/assert.ts';
import type { Client, ClientOptions } from '../../client/with-recipes.ts';
import { type Credentials, closeIdleConnections, send } from './http-client.ts';
import { askedUrl, textOf } from './requests.ts';
import type { Target } from './target.ts';

/** @throws at once for a wrong address or token, with the advice that other commands give */
export async function clientOf(
  target: Target,
  options: Omit<ClientOptions, 'urls' | 'fetch' | 'token'> = {},
): Promise<Client> {
  await textOf(target, '/v1/status?limit=1');
  const urls = [...new Set([askedUrl(target), ...target.urls])];
  const { createClient } = await import('../../client/with-recipes.ts');
  return createClient({ urls, fetch: fetchWith(target.credentials), batch: true, ...options });
}

/** The global `fetch` takes no certificates. */
function fetchWith(credentials: Credentials): ClientOptions['fetch'] {
  return async (url, init) => {
    const reply = await send(url, {
      method: init.method,
      headers: init.headers as Readonly<Record<string, string>>,
      body: init.body instanceof Uint8Array ? init.body : undefined,
      signal: must(init.signal ?? undefined, 'the client limits every request'),
      credentials,
    }).catch((error: unknown) => {
      closeIdleConnections();
      throw error;
    });
    const headers = new Headers();
    for (const [name, value] of Object.entries(reply.headers)) headers.set(name, String(value));
    assert(reply.body instanceof Readable, 'a body is a stream');
    // Cancelling this stream closes the connection even while a read is waiting.
    const stream = Readable.toWeb(reply.body, {
      strategy: { highWaterMark: 1 },
    }) as ReadableStream<Uint8Array>;
    return new Response(stream, { status: reply.status, headers });
  };
}
