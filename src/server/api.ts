// The HTTP API of `kommander serve`: the port of any node, with the routes of keys and recipes,
// or with those of the machines of a file.

import { type HttpApi, type HttpApiOptions, openHttpApi } from '../http/api.ts';
import type { RouteGroup } from '../http/group.ts';
import { routesOf } from '../http/option.ts';
import type { MachineFactory } from '../index.ts';
import { recipeGroup } from '../recipe-routes/group.ts';
import { keyRoutes } from './keys/routes/group.ts';
import type { KeyStore } from './keys/routes/state.ts';

export type ServerApi = HttpApi<KeyStore>;
export type ServerApiOptions = Omit<HttpApiOptions, 'groups' | 'optionNames'>;

export const serverGroups: readonly RouteGroup<unknown, KeyStore>[] = [keyRoutes, recipeGroup];

export const flagNames = {
  listen: '--http',
  origins: '--http-origins',
  guards: '--http-token-file FILE (or KOMMANDER_HTTP_TOKEN), or --http-security mtls',
  insecure: '--insecure',
};

/** As `openHttpApi`. */
export function openServerApi(options: ServerApiOptions): Promise<ServerApi> {
  return openHttpApi({ ...options, groups: serverGroups, optionNames: flagNames });
}

/** As `openHttpApi`. */
export async function openServicesApi(
  options: ServerApiOptions,
  machines: Readonly<Record<string, MachineFactory>>,
): Promise<HttpApi> {
  return openHttpApi({ ...options, ...(await routesOf(machines)), optionNames: flagNames });
}
