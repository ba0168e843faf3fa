// What the routes of locks, elections, sequences and queues have in common: the name in the path,
// the permission for it, the idempotency key, and the parameters of a lease.

import { invalidArgument } from '../base/errors.ts';
import type { HttpContext, HttpRoute, Served } from '../http/group.ts';
import { parseIdempotency, scopedOptions, writeTimeoutMs } from '../http/idempotency.ts';
import { consistencyNames, parseConsistency } from '../http/parameters.ts';
import type { ReadOptions, WriteOptions } from '../index.ts';
import { jsonAnswer, parseInteger, parseQuery, percentDecoded } from '../net/index.ts';
import type { NodeContext } from '../recipes/node/partition.ts';
import type { ServedRecipes } from '../recipes/node/remote-recipes.ts';
import type { Operation } from '../recipes/operation.ts';

export interface RecipeService extends Served {
  readonly recipes: ServedRecipes;
}

export type RecipeRoute = HttpRoute<RecipeService>;

export interface RecipeRequest {
  readonly service: RecipeService;
  readonly context: HttpContext;
  readonly recipes: NodeContext;
  readonly name: string;
  readonly parameters: Readonly<Partial<Record<string, string>>>;
  /** For the one write that the request's idempotency key stands for; empty without a key. */
  readonly once: WriteOptions;
  readonly read: ReadOptions;
}

type Action = (request: RecipeRequest) => Promise<object>;

const nameCharsMax = 256;

/** @param names of its parameters, besides that of the idempotency key */
export function writing(names: readonly string[], action: Action): RecipeRoute {
  return routeOf('write', [...names, 'idempotency-age-ms'], action);
}

/** @param names of its parameters, besides those of the consistency */
export function querying(names: readonly string[], action: Action): RecipeRoute {
  return routeOf('read', [...names, ...consistencyNames], action);
}

function routeOf(access: 'read' | 'write', names: readonly string[], action: Action): RecipeRoute {
  return {
    openTo: 'key-holders',
    async answer(service, context) {
      const { caller } = context;
      const name = percentDecoded(context.captured) ?? '';
      if (name === '' || name.length > nameCharsMax)
        throw invalidArgument('name', `the name must be 1 to ${nameCharsMax} characters`);
      caller.check(access, { key: name });
      const parameters = parseQuery(context.query, names);
      const given = parseIdempotency(context, parameters['idempotency-age-ms'], service);
      const once = scopedOptions(caller, name, given);
      const read = parseConsistency(parameters);
      const recipes = service.recipes.context();
      const request = { service, context, recipes, name, parameters, once, read };
      return jsonAnswer(200, await action(request));
    },
  };
}

/**
 * Writes a command. It is not given up when the caller is gone, so that a lease that it makes can
 * be given back.
 */
export async function write<Fields, Result>(
  { recipes }: RecipeRequest,
  { kind, check }: Operation<Fields, Result>,
  fields: NoInfer<Fields>,
  once: WriteOptions = {},
): Promise<Result> {
  check(fields);
  const options = { timeoutMs: writeTimeoutMs, ...once };
  return (await recipes.write({ kind, ...fields }, options)) as Result;
}

/** @throws INVALID_ARGUMENT */
export function numberIn(
  { parameters }: RecipeRequest,
  name: string,
  { min = 0, max = Number.MAX_SAFE_INTEGER }: { readonly min?: number; readonly max?: number } = {},
): number | undefined {
  return parseInteger(name, parameters[name], { min, max });
}

/** @throws INVALID_ARGUMENT */
export function required<Value>(name: string, value: Value | undefined): Value {
  if (value === undefined) throw invalidArgument(name, `the parameter "${name}" is missing`);
  return value;
}
