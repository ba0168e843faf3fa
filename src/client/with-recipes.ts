// `kommander/client`: services, keys, locks, elections, sequences, queues and schedules, for
// programs that run no node. It needs only what browsers, edge runtimes and Node.js have in common.

import type { Client, ClientOptions } from './api.ts';
import { clientParts } from './client.ts';
import { recipesOf } from './recipes.ts';
import { servicesOf } from './services/proxy.ts';

export type * from '../recipes/shared-types.ts';
export type * from './api.ts';
export { type ErrorCode, isKommanderError, KommanderError } from './index.ts';
export type { RemoteService } from './services/api.ts';
export type { RemoteItem } from './services/stream-api.ts';
export { createToken, type TokenOptions } from './services/tokens.ts';

/**
 * A client for a program that runs no node, in Node.js or a browser. `urls` are the HTTP ports of
 * the nodes. Create one and keep it: it learns where the leaders are.
 *
 * @example
 * const client = createClient({ urls: ['http://127.0.0.1:7101'], token });
 * const service = client.service<typeof wallets>('wallets');
 * await service.deposit({ id: 'ada', cents: 500 });
 * @throws INVALID_OPTION
 */
export function createClient(options: ClientOptions): Client {
  const { keys, state, owner } = clientParts(options);
  const recipes = recipesOf(state, owner);
  const services = servicesOf(state);
  async function close(): Promise<void> {
    services.close();
    try {
      await recipes.close();
    } finally {
      await keys.close();
    }
  }
  return { ...recipes, ...keys, ...services, close };
}
