// What the commands and queries of a service on one node have in common: their input is parsed, and
// their key finds the partition.
//
// A service has numbered versions, each with its own input schemas, and each partition switches to
// a later version by an entry in its log. So during a deployment, a partition may run an earlier
// version than this node's newest. A call names the versions that its input fits. It can go at once
// if the partition is known to be in one of them (`isSettled`). If the service runs "builds",
// bundles of its code that the cluster numbers as versions, an input fits only one version.

import { aCallerId, isCallerId } from '../../base/caller-id.ts';
import { invalidArgument } from '../../base/errors.ts';
import { type Parts, partOf } from '../../base/parts.ts';
import { isThenable } from '../../base/thenables.ts';
import type { Destination } from '../../node/api/index.ts';
import type { CallOptions, Route, WaitOptions } from '../../node/shared/index.ts';
import { CallCounter } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Call } from '../../services/call.ts';
import type { Operation } from '../../services/commands/operations.ts';
import { type Parsed, parsed } from '../../services/commands/schema.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { instanceOf } from '../../services/machine.ts';
import { keyOf, refusedArgument, sameSchemaSince } from '../../services/service/calls.ts';
import { encodeBinaryCall, encodeCall } from '../../services/service/formats.ts';
import { storageOf } from '../../services/service/store.ts';
import { type Versions, versionsOf } from '../../services/service/versions.ts';
import type { CallTime } from './call-time.ts';
import type { Draw } from './drawn-keys.ts';
import { FirstCalls, newWaitForBuild, type WaitForBuild } from './first-calls.ts';
import { registeredMachine } from './machine-copies.ts';
import type { MachineKeys } from './machine-keys.ts';
import type { Owner } from './typed-handles.ts';

/** One service on one node. */
export interface ServiceAccess {
  readonly owner: Owner;
  readonly machine: object;
  /** Routes keys to the service's partitions. */
  readonly keys: MachineKeys;
  readonly versions: Versions;
  /** Whether the state is in SQLite, where a query may take long without blocking its node. */
  readonly hasStorage: boolean;
  /** The version that each partition was last seen in. A partition's version never decreases. */
  readonly seenVersions: Map<PartitionId, number>;
  /** Delays this node's first calls to a partition until it has switched to the newest version. */
  readonly firstCalls: FirstCalls;
  readonly waitForBuild: WaitForBuild;
  /** The names of the queries that were found to read their caller. */
  readonly personalQueries: Set<string>;
  /** State that subscriptions and live queries share, created on first use by `partOf`. */
  readonly parts: Parts;
  /** The result of `node.service`, once it was called. */
  handle: object | undefined;
  /**
   * Whether all members are known to understand the calls of handlers (`handler-calls.ts`).
   * @owner node-services/events
   */
  passesHandlers: boolean;
}

/** One command or query of a service. */
export interface Method {
  readonly access: ServiceAccess;
  readonly kind: 'commands' | 'queries';
  readonly name: string;
  readonly operation: Operation;
  /**
   * The earliest version whose input schema is the same as the newest version's. Unused if the
   * service runs builds (bundles of its code, numbered as versions).
   */
  readonly sameSince: number;
  readonly counter: CallCounter;
  /** What the command or query gets as `context.caller`. */
  readonly caller?: string;
  /** The query runs without `context.caller`, so that several callers can share its answer. */
  readonly hidesCaller?: true;
  /** @see Call.isOfHandler */
  readonly isOfHandler?: true;
  /** Replaces `parsedInput`, for an input that comes from outside. */
  readonly parse?: typeof parsedInput;
  /** Checks a command again if its schema has generated a new key (`drawn-keys.ts`). */
  readonly checkDraw?: (draw: Draw) => Promise<void> | undefined;
}

type Partitioned = Pick<Route, 'partitionId'>;

/** @throws INVALID_ARGUMENT */
export function accessTo(owner: Owner, requestedMachine: unknown): ServiceAccess {
  const machine = registeredMachine(owner, requestedMachine);
  const accesses = partOf(owner, newAccesses);
  const cached = accesses.get(machine as object);
  if (cached !== undefined) return cached;
  const { definition } = Object(machine) as { readonly definition?: AnyDefinition };
  if (definition?.commands === undefined)
    throw invalidArgument('machine', 'the machine must be a result of defineMachine with commands');
  const keys = owner.keysOf(machine as object);
  const versions = versionsOf(keys.frozenDefinition ?? definition);
  const access: ServiceAccess = {
    owner,
    machine: machine as object,
    keys,
    versions,
    hasStorage: storageOf(definition) !== undefined,
    firstCalls: new FirstCalls(owner, keys, versions),
    waitForBuild: newWaitForBuild(owner, versions),
    seenVersions: new Map(),
    personalQueries: new Set(),
    parts: new Map(),
    handle: undefined,
    passesHandlers: false,
  };
  accesses.set(machine as object, access);
  return access;
}

function newAccesses(): WeakMap<object, ServiceAccess> {
  return new WeakMap();
}

export function methodsOf(access: ServiceAccess, kind: Method['kind']): Method[] {
  return Array.from(access.versions.newest[kind], ([name, operation]) => {
    const since = sameSchemaSince(access.versions, kind, name);
    const counter = new CallCounter(access.owner.metering, access.machine, name);
    return { access, kind, name, operation, counter, sameSince: since };
  });
}

/** @throws INVALID_ARGUMENT */
export function asCaller(method: Method, caller: unknown): Method {
  if (isCallerId(caller)) return { ...method, caller };
  throw invalidArgument('caller', `caller must be ${aCallerId.expected}`);
}

/** How often a call begins again because ranges or versions have changed. */
export const roundsMax = 8;

/** @throws INVALID_ARGUMENT */
export function routeOf(
  { access: { keys, versions }, name, operation }: Method,
  key: string,
): Route {
  const wouldMissPartitions =
    operation.options?.key === undefined &&
    keys.ranges().length > 1 &&
    [...versions.newest.commands.values()].some(({ options }) => options?.key !== undefined);
  if (!wouldMissPartitions) return keys.route(key);
  throw invalidArgument(
    'machine',
    `${name} has no key, but the state is spread over several partitions; give it a key`,
  );
}

/** Whether the input of the newest version fits every version that the partition may be in. */
export function isSettled(
  { access: { versions, seenVersions }, sameSince }: Method,
  { partitionId }: Partitioned,
  options?: CallOptions,
): boolean {
  if (versions.builds !== undefined)
    return seenVersions.get(partitionId) === versions.newest.number;
  // A call with an idempotency key always learns the version first. If this node's code were too
  // old, the partition would keep the refusal of the call as the result for that key.
  if (sameSince === versions.oldest.number && options?.idempotencyKey === undefined) return true;
  return (seenVersions.get(partitionId) ?? 0) >= sameSince;
}

/** A call with a single input, for all versions that share the newest version's input schema. */
export function singleInputCall(method: Method, key: string, input: unknown): Call {
  const { access, name, sameSince, caller, hidesCaller, isOfHandler } = method;
  const lastVersion = access.versions.newest.number;
  const firstVersion = access.versions.builds === undefined ? sameSince : lastVersion;
  return {
    name,
    key,
    firstVersion,
    lastVersion,
    inputs: [input],
    caller,
    hidesCaller,
    isOfHandler,
  };
}

/**
 * Where a call can go at once: its partition exists, and has a version that takes the newest input.
 * Undefined for any other call.
 */
export function directDestination(
  method: Method,
  key: string,
  options?: CallOptions,
): Destination | undefined {
  const { keys, firstCalls } = method.access;
  if (method.operation.options?.key === undefined && keys.ranges().length > 1) return undefined;
  const to = keys.destinationOf(key);
  if (to === undefined || !isSettled(method, to, options)) return undefined;
  return firstCalls.isHeld(to) ? undefined : to;
}

/**
 * Encodes the entry of a command. The binary form belongs to the later format of the journal (the
 * partition's stored events), so a partition with the first format gets the text form.
 *
 * @throws INVALID_ARGUMENT
 */
export function encodedCall({ owner }: ServiceAccess, to: Partitioned, call: Call): Uint8Array {
  try {
    const isUpgraded = instanceOf(owner.machineOf(to.partitionId))?.isUpgraded === true;
    return (isUpgraded ? encodeBinaryCall(call) : undefined) ?? encodeCall(call);
  } catch (cause) {
    return refuseInput(cause);
  }
}

export function parsedInTime<Value>(
  time: CallTime<WaitOptions>,
  parsing: Value | Promise<Value>,
): Value | Promise<Value> {
  return isThenable(parsing) ? time.waitForSchema(parsing) : parsing;
}

/** @throws INVALID_ARGUMENT */
export function parsedInput({ options }: Operation, rawInput: unknown): Parsed | Promise<Parsed> {
  try {
    const parsing = parsed(options?.input, rawInput);
    return isThenable(parsing) ? Promise.resolve(parsing).catch(refuseInput) : parsing;
  } catch (cause) {
    return refuseInput(cause);
  }
}

/** @throws INVALID_ARGUMENT */
export function validKey(operation: Operation, input: unknown): string {
  try {
    return keyOf(operation, input);
  } catch (cause) {
    return refuseInput(cause);
  }
}

/** Calls `make`, and reports any error as invalid input. @throws INVALID_ARGUMENT */
export function orInvalidInput<Given extends readonly unknown[], Value>(
  make: (...given: Given) => Value,
  ...given: Given
): Value {
  try {
    return make(...given);
  } catch (cause) {
    return refuseInput(cause);
  }
}

function refuseInput(cause: unknown): never {
  throw refusedArgument('input', cause);
}
