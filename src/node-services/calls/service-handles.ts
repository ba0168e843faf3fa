// The handle of a service: a function for each of its commands and queries.

import { must } from '../../base/assert.ts';
import { attempted } from '../../base/attempted.ts';
import type { ReadOptions } from '../../node/shared/index.ts';
import { dueFilesKey } from '../../services/service/versions.ts';
import { commandCaller } from './commands.ts';
import { countedQuery } from './queries.ts';
import { accessTo, type Method, methodsOf, type ServiceAccess } from './service-access.ts';
import type { Owner } from './typed-handles.ts';

/** A hidden field of a handle. It is a symbol, because any name could be that of a command. */
const accessKey = Symbol('access');

/** Makes `live` of a query. It is passed in, because live queries are built on this file. */
type LiveOf = (method: Method) => unknown;

/** @throws INVALID_ARGUMENT */
export function serviceHandle(owner: Owner, machine: unknown, liveOf: LiveOf): object {
  const access = accessTo(owner, machine);
  access.handle ??= newHandle(access, liveOf);
  return access.handle;
}

/** What is behind a result of `node.service`. */
export function accessOf(handle: object): ServiceAccess {
  const { [accessKey]: access } = handle as { readonly [accessKey]?: ServiceAccess };
  return must(access, 'the handle is one of a node');
}

function newHandle(access: ServiceAccess, liveOf: LiveOf): object {
  const commands = methodsOf(access, 'commands').map((method) => {
    const call = commandCaller(method);
    const attempt: typeof call = (given, options) => attempted(call(given, options));
    return [method.name, Object.assign(call, { attempt })];
  });
  const queries = methodsOf(access, 'queries').map((method) => {
    const call = (given: unknown, options?: ReadOptions): Promise<unknown> =>
      countedQuery(method, given, options);
    const attempt: typeof call = (given, options) => attempted(call(given, options));
    return [method.name, Object.assign(call, { attempt, live: liveOf(method) })];
  });
  const handle = Object.fromEntries([...commands, ...queries]) as object;
  const dueFiles = (): readonly string[] => access.versions.builds?.facts().dueFiles ?? [];
  Object.defineProperty(handle, dueFilesKey, { value: dueFiles });
  return Object.freeze(Object.defineProperty(handle, accessKey, { value: access }));
}
