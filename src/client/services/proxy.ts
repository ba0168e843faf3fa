// `client.service`: an object that has a method for any name, because the client has only the types
// of a service. The node tells whether a name is a command, a query or neither.

import { attempted } from '../../base/attempted.ts';
import { passGuards } from '../../base/command-guards.ts';
import { invalidArgument, invalidOption } from '../../base/errors.ts';
import { aFlag, type OptionTable } from '../../base/option-table.ts';
import { messageOf } from '../../base/thrown.ts';
import type { ServiceClient } from '../api.ts';
import { whenAdmitted } from '../core/admission.ts';
import { checkOptions, getRules, transactionRules } from '../core/arguments.ts';
import { closeSockets } from '../core/servers.ts';
import type { Writer } from '../core/sessions.ts';
import { packValue } from '../protocol/values.ts';
import type { CommandOptions, QueryOptions } from '../service-api.ts';
import type { FollowOptions } from '../stream-api.ts';
import { callAlone, type Remote } from './calls.ts';
import { StreamReaders } from './stream-readers.ts';

type Options = CommandOptions & QueryOptions;

const optionRules: OptionTable<Options> = {
  ...getRules,
  ...transactionRules,
  sequence: { min: 0, max: Number.MAX_SAFE_INTEGER },
  waitForMessages: aFlag,
};

/**
 * How many services of a client are cached, and how many methods of each. The bound is needed
 * because names may come from users.
 */
export const keptNamesMax = 1_024;

/** @param equip adds to each service what only some clients have */
export function servicesOf(
  writer: Writer,
  equip = (remote: Remote): Remote => remote,
): ServiceClient {
  const readers = new StreamReaders(writer, packInput);
  const proxyOf = memoized((service) =>
    newProxy(equip({ writer, service, names: new Map(), suspectsByQuery: new Map() }), readers),
  );
  return {
    service: (name) => proxyOf(checkedName(name)) as never,
    subscribe: (name, options) => readers.subscribe(checkedName(name), options as never) as never,
    async close() {
      readers.close();
      closeSockets(writer.servers);
    },
  };
}

function checkedName(name: unknown): string {
  if (typeof name === 'string' && /^[ -~]{1,255}$/.test(name)) return name;
  throw invalidArgument('name', 'give the name that the service has in the option machines');
}

/** Promises, loggers and frameworks look for these properties, and would call what they find. */
const probedNames: ReadonlySet<string> = new Set([
  ...['then', 'toJSON'],
  // NestJS
  ...['onModuleInit', 'onApplicationBootstrap'],
  ...['onModuleDestroy', 'beforeApplicationShutdown', 'onApplicationShutdown'],
  // Angular
  'ngOnDestroy',
  // Jest and Vitest
  'asymmetricMatch',
]);

function isProbed(name: string): boolean {
  return probedNames.has(name) || /^(?:_|\$\$)/.test(name);
}

function newProxy(remote: Remote, readers: StreamReaders): object {
  const method = memoized((name) => {
    const call = methodOf(remote, name, readers);
    if (name !== 'getter') return call;
    // Fastify's `decorate` makes this method the getter of a property of its own instance.
    function getter(this: unknown, ...rawInput: unknown[]): unknown {
      return this === undefined || this === proxy ? Reflect.apply(call, proxy, rawInput) : proxy;
    }
    return Object.assign(getter, call);
  });
  const proxy: object = new Proxy(Object.freeze({}), {
    get: (target, name) =>
      typeof name === 'symbol' || name in target || isProbed(name)
        ? (Reflect.get(target, name) as unknown)
        : method(name),
  });
  return proxy;
}

/** Everything that a command or a query offers, since the name may be either. */
function methodOf(
  remote: Remote,
  name: string,
  readers: StreamReaders,
): (rawInput: unknown, options?: Options) => unknown {
  const method = (rawInput: unknown, options?: Options) => call(remote, name, rawInput, options);
  const attempt: typeof method = (rawInput, options) => attempted(method(rawInput, options));
  const live = (rawInput: unknown, options?: FollowOptions) =>
    readers.live({ service: remote.service, name }, rawInput, options);
  const follow = (rawInput: unknown) => readers.follow({ service: remote.service, name }, rawInput);
  return Object.assign(method, { attempt, live, follow });
}

async function call(
  remote: Remote,
  name: string,
  rawInput: unknown,
  options: Options | undefined,
): Promise<unknown> {
  // Private: the library's own commands have lanes of their own.
  const ownLane = (options as { _lane?: 'leases' | 'urgent' } | undefined)?._lane;
  if (options !== undefined && ownLane === undefined) checkOptions(options, optionRules);
  const { idempotencyKey, sequence, consistency, maxStalenessMs } = options ?? {};
  const waitForMessages = options?.waitForMessages || undefined;
  if (sequence !== undefined && idempotencyKey === undefined)
    throw invalidOption('sequence', 'needs idempotencyKey');
  const isCommand = (): boolean => remote.names.get(name)?.isQuery === false;
  const isKnownCommand = isCommand();
  // A guard throws if a command is not allowed here, as inside a workflow step.
  if (isKnownCommand) passGuards(name);
  const input = packInput(rawInput);
  const packed = {
    name,
    input,
    isUrgent: ownLane !== undefined,
    hash: remote.ranges?.hashOf(rawInput, remote.names.get(name)?.keyPath),
  };
  const callOptions = { idempotencyKey, sequence, consistency, maxStalenessMs, waitForMessages };
  const isPlain =
    (idempotencyKey ?? consistency ?? maxStalenessMs ?? waitForMessages) === undefined &&
    ownLane !== 'leases';
  // A new name is first sent as a query. Those that a client begins with keep their order.
  const lane =
    isKnownCommand || remote.names.size === 0 ? (`/${remote.service}` as const) : 'reads';
  const finalResult = await whenAdmitted(
    remote.writer,
    ownLane ?? lane,
    options ?? {},
    (limits) =>
      remote.callInGroup && isPlain
        ? remote.callInGroup(packed, limits)
        : callAlone(remote, packed, callOptions, limits),
    () => remote.ranges?.rangeAt(packed.hash),
  );
  if (!isKnownCommand && isCommand()) passGuards(name);
  if (finalResult.error !== undefined) throw finalResult.error;
  return finalResult.value;
}

/** @throws INVALID_ARGUMENT */
function packInput(rawInput: unknown): string {
  try {
    return packValue(rawInput);
  } catch (cause) {
    const { path = '' } = Object(cause) as { readonly path?: string };
    const problem = `the input is not data: ${messageOf(cause)}, at input${path}`;
    throw invalidArgument('input', problem, cause);
  }
}

function memoized(make: (name: string) => object): (name: string) => object {
  const made = new Map<string, object>();
  return (name) => {
    let value = made.get(name);
    if (value === undefined) {
      value = make(name);
      if (made.size < keptNamesMax) made.set(name, value);
    }
    return value;
  };
}
