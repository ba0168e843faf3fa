// Finds what answers a request by its method and path. Both APIs of a node are tables of routes:
// the HTTP API in the groups of src/http, and the JSON routes of the node's own port in
// src/transport/calls/node-routes.ts.
//
// No library is used: the work lies in the shared port, signatures, limits and shutdown, which
// libraries do not offer, and neither fastify nor hono is faster.

import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';

/** Routes by request, such as `GET /v1/partitions/{partition}/log`. */
export type RouteTable<Route> = Readonly<Record<string, Route>>;

export interface FoundRoute<Route> {
  readonly route: Route;
  /** The text of the first parameter, still percent-encoded; empty when the path has none. */
  readonly captured: string;
  /** The texts of the further parameters, likewise. */
  readonly further: readonly string[];
}

/**
 * Finds the route of a request. `HEAD` is answered as `GET`.
 *
 * @throws ROUTE_NOT_FOUND    no route has this path
 * @throws METHOD_NOT_ALLOWED routes with this path have other methods, which `details.allow` names
 */
export type Router<Route> = (method: string, path: string) => FoundRoute<Route>;

interface PathRoutes<Route> {
  readonly pattern: RegExp;
  readonly byMethod: Map<string, Route>;
}

/** @param parameters a regular expression without groups for each parameter in the table */
export function openRouter<Route>(
  table: RouteTable<Route>,
  parameters: Readonly<Record<string, string>> = {},
): Router<Route> {
  const byPath = new Map<string, PathRoutes<Route>>();
  for (const [request, route] of Object.entries(table)) {
    const [method = '', path = ''] = request.split(' ');
    const routes = byPath.get(path) ?? {
      pattern: patternOf(path, parameters),
      byMethod: new Map(),
    };
    byPath.set(path, routes);
    routes.byMethod.set(method, route);
  }
  const paths = [...byPath.values()];
  return (method, path) => {
    for (const { pattern, byMethod } of paths) {
      const match = pattern.exec(path);
      if (match === null) continue;
      const route = byMethod.get(method === 'HEAD' ? 'GET' : method);
      if (route === undefined) throw methodNotAllowed(method, path, [...byMethod.keys()]);
      return { route, captured: match[1] ?? '', further: match.slice(2) };
    }
    throw new KommanderError(`there is no such path: ${path.slice(0, 200)}`, {
      code: 'ROUTE_NOT_FOUND',
      details: { path: path.slice(0, 200) },
    });
  };
}

function patternOf(path: string, parameters: Readonly<Record<string, string>>): RegExp {
  const pattern = path.replace(
    /\{(\w+)\}/g,
    (_, name: string) => `(${must(parameters[name], 'every parameter has a pattern')})`,
  );
  return new RegExp(`^${pattern}$`);
}

function methodNotAllowed(
  method: string,
  path: string,
  methods: readonly string[],
): KommanderError {
  const allow = methods.flatMap((each) => (each === 'GET' ? ['GET', 'HEAD'] : [each]));
  return new KommanderError(`${path.slice(0, 200)} does not take ${method.slice(0, 20)}`, {
    code: 'METHOD_NOT_ALLOWED',
    details: { allow },
  });
}
