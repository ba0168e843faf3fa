// The handle of a service. It parses the input, routes the call by its key, and turns a failed
// command into a rejection. During a deployment, a call has the input of each version that its
// partition may be in.

import { must } from '../../../base/assert.ts';
import { aCallerId, isCallerId } from '../../../base/caller-id.ts';
import { invalidArgument, isKommanderError, KommanderError } from '../../../base/errors.ts';
import { sleep } from '../../../base/sleep.ts';
import { isThenable, watch } from '../../../base/thenables.ts';
import { asError } from '../../../base/thrown.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Operation } from '../../../typed/commands/operations.ts';
import { resultOf } from '../../../typed/commands/outcome.ts';
import { type Parsed, parsed } from '../../../typed/commands/schema.ts';
import type { AnyDefinition } from '../../../typed/definition.ts';
import { instanceOf } from '../../../typed/machine.ts';
import type { Answer } from '../../../typed/service/answering.ts';
import { versionFailure } from '../../../typed/service/applying.ts';
import { keyOf, refusedArgument, sameSince } from '../../../typed/service/calls.ts';
import { type Call, callType, encodeCall, encodeRequest } from '../../../typed/service/formats.ts';
import { type Versions, versionsOf } from '../../../typed/service/versions.ts';
import type {
  CallOptions,
  CommitResult,
  HandleOptions,
  ReadOptions,
  Route,
  WaitOptions,
  WriteOptions,
} from '../../shared/index.ts';
import { CallCounter, checkedOptions, copyUnknownOptions, noOptions } from '../../shared/index.ts';
import { CallTime } from './call-time.ts';
import { type Draw, drawnForRepetition, isGivenKey } from './drawn-keys.ts';
import { FirstCalls } from './first-calls.ts';
import type { MachineKeys } from './machine-keys.ts';
import { answerIn, type Owner } from './typed-handles.ts';

/** One service on one node. */
export interface ServiceAccess {
  readonly owner: Owner;
  readonly machine: object;
  readonly keys: MachineKeys;
  readonly versions: Versions;
  /** The version that each partition was last seen in. No partition goes back. */
  readonly reached: Map<PartitionId, number>;
  readonly firstCalls: FirstCalls;
}

export interface Method {
  readonly access: ServiceAccess;
  readonly kind: 'commands' | 'queries';
  readonly name: string;
  readonly operation: Operation;
  /** From this version on, the input of the newest version fits. */
  readonly sameSince: number;
  readonly counter: CallCounter;
  /** What commands get as `context.caller`. */
  readonly caller?: string;
  /** Makes the caller's result of a command's outcome, which may be a `Failure`. */
  readonly finish: (commit: CommitResult) => unknown;
  /** Checks a command again whose schema has drawn another key than at first. */
  readonly checkDraw?: (draw: Draw) => Promise<void> | undefined;
}

const accesses = new WeakMap<Owner, WeakMap<object, ServiceAccess>>();
const handles = new WeakMap<ServiceAccess, object>();
const handleAccesses = new WeakMap<object, ServiceAccess>();

/** @throws INVALID_ARGUMENT */
export function accessTo(owner: Owner, machine: unknown): ServiceAccess {
  const ofOwner = accesses.get(owner) ?? new WeakMap<object, ServiceAccess>();
  const known = ofOwner.get(machine as object);
  if (known !== undefined) return known;
  const { definition } = Object(machine) as { readonly definition?: AnyDefinition };
  if (definition?.commands === undefined)
    throw invalidArgument('machine', 'the machine must be a result of defineMachine with commands');
  const keys = owner.keysOf(machine as object);
  const versions = versionsOf(definition);
  const access = {
    owner,
    machine: machine as object,
    keys,
    versions,
    firstCalls: new FirstCalls(owner, keys, versions),
    reached: new Map<PartitionId, number>(),
  };
  accesses.set(owner, ofOwner.set(machine as object, access));
  return access;
}

/** Makes `live` of a query. It is passed in, because live queries are built on this file. */
type LiveOf = (method: Method) => unknown;

/** @throws INVALID_ARGUMENT */
export function serviceHandle(owner: Owner, machine: unknown, liveOf: LiveOf): object {
  const access = accessTo(owner, machine);
  const handle = handles.get(access) ?? newHandle(access, liveOf);
  handles.set(access, handle);
  handleAccesses.set(handle, access);
  return handle;
}

/** What is behind a result of `node.service`. */
export function accessOf(handle: object): ServiceAccess {
  return must(handleAccesses.get(handle), 'the handle is one of a node');
}

export function methodsOf(access: ServiceAccess, kind: Method['kind']): Method[] {
  return Array.from(access.versions.newest[kind], ([name, operation]) => {
    const since = sameSince(access.versions, kind, name);
    const counter = new CallCounter(access.owner.metering, access.machine, name);
    return { access, kind, name, operation, counter, sameSince: since, finish: resultIn };
  });
}

function newHandle(access: ServiceAccess, liveOf: LiveOf): object {
  const commands = methodsOf(access, 'commands').map((method) => {
    const call = (given: unknown, options?: CallOptions) =>
      method.counter.counted(method.counter.begin(), write(method, given, options));
    const attempt: typeof call = (given, options) => attempted(call(given, options));
    return [method.name, Object.assign(call, { attempt })];
  });
  const queries = methodsOf(access, 'queries').map((method) => [
    method.name,
    Object.assign(
      (given: unknown, options?: ReadOptions) =>
        method.counter.counted(method.counter.begin(), read(method, given, options)),
      {
        live: liveOf(method),
      },
    ),
  ]);
  return Object.freeze(Object.fromEntries([...commands, ...queries]) as object);
}

const retried: WriteOptions = { retry: true };

/** How often a call begins again because ranges or versions have changed. */
const roundsMax = 8;

/** The usual call waits for nothing before it is written, and needs no asynchronous function. */
function write(method: Method, given: unknown, callOptions?: CallOptions): Promise<unknown> {
  try {
    const options = checkedOptions<CallOptions>(callOptions);
    if (options.caller !== undefined) return writeAs(method, given, options);
    const parsing = parsedInput(method.operation, given);
    return isThenable(parsing)
      ? writeOnceParsed(method, given, parsing, options)
      : writeParsed(method, given, parsing.value, options);
  } catch (error) {
    return Promise.reject(asError(error));
  }
}

/** @throws INVALID_ARGUMENT */
function writeAs(method: Method, given: unknown, options: CallOptions): Promise<unknown> {
  const { caller, ...rest } = { ...withRetry(options), caller: options.caller };
  if (isCallerId(caller)) return write({ ...method, caller }, given, rest);
  throw invalidArgument('caller', `caller must be ${aCallerId.expected}`);
}

async function writeOnceParsed(
  method: Method,
  given: unknown,
  parsing: PromiseLike<Parsed>,
  options: CallOptions,
): Promise<unknown> {
  // The schema may still fail after a bad timeout has ended the call.
  watch(parsing, () => {});
  const time = new CallTime(method.access.owner.timing, withRetry(options));
  const { value } = await time.untilParsed(parsing);
  return await writeParsed(method, given, value, time.rest());
}

/** A command is retried by default, and so has the longer timeout during its waits too. */
function withRetry(options: CallOptions): CallOptions {
  // A spread alone would miss the getters of a class.
  const { timeoutMs, signal, retry = true, idempotencyKey, sequence } = options;
  return { ...options, timeoutMs, signal, retry, idempotencyKey, sequence } as CallOptions;
}

/** @throws INVALID_ARGUMENT */
export function writeParsed(
  method: Method,
  given: unknown,
  input: unknown,
  options: CallOptions,
): Promise<unknown> {
  const { keys } = method.access;
  const key = valid(keyOf, method.operation, input);
  if (!keys.isPlaced())
    return keys.oncePlaced(withRetry(options), (rest) => writeParsed(method, given, input, rest));
  const pending = { route: routeOf(method, key), key, given, input, options };
  const { idempotencyKey } = options;
  return typeof idempotencyKey !== 'string' || isGivenKey(method.operation, given, key)
    ? writeRouted(method, pending)
    : writeDrawn(method, pending, idempotencyKey);
}

/** Writes a command whose key may be another one when the call is repeated. */
async function writeDrawn(
  method: Method,
  first: Pending<CallOptions>,
  idempotencyKey: string,
): Promise<unknown> {
  const { access, operation } = method;
  const { given } = first;
  const time = new CallTime(access.owner.timing, withRetry(first.options));
  const drawAgain = async (afterMs: number): Promise<Draw> => {
    if (afterMs > 0) await time.untilParsed(sleep(access.owner.timing.clock, afterMs));
    const { value: input } = await inTime(time, parsedInput(operation, given));
    return { input, key: valid(keyOf, operation, input) };
  };
  for (let round = 1; ; round++) {
    const draw = await drawnForRepetition(access.keys, { idempotencyKey, first }, drawAgain);
    if (draw.key !== first.key) await method.checkDraw?.(draw);
    const route = access.keys.route(draw.key);
    try {
      return await writeRouted(method, { ...draw, route, given, options: time.rest() });
    } catch (error) {
      const isOutlived =
        isKommanderError(error, 'PARTITION_MOVED') && error.details.rangeVersion !== undefined;
      if (!isOutlived || round === roundsMax) throw error;
    }
  }
}

/** @throws INVALID_ARGUMENT */
function writeRouted(method: Method, pending: Pending<CallOptions>): Promise<unknown> {
  const { route, key, input, options } = pending;
  if (isSettled(method, route, options))
    return send(method, pending, sameCall(method, key, input), options);
  return mixedCall(method, { ...pending, options: withRetry(options) }).then(([call, rest]) =>
    send(method, pending, call, rest),
  );
}

/** @throws INVALID_ARGUMENT */
function send(
  { access: { firstCalls }, finish }: Method,
  pending: Pending<CallOptions>,
  call: Call,
  options: CallOptions,
): Promise<unknown> {
  const data = valid(encodeCall, call);
  const isUsual = options === noOptions && call.caller === undefined;
  const all = isUsual ? retried : writeOptionsOf(pending, call, options);
  const { route } = pending;
  if (!firstCalls.isHeld(route)) return route.replicate(callType, data, all).then(finish);
  return firstCalls
    .afterWait(route, call.name, all, (rest) => route.replicate(callType, data, rest))
    .then(finish);
}

function writeOptionsOf(
  { given, input, ifRangeVersion }: Pending<CallOptions>,
  call: Call,
  options: HandleOptions,
): HandleOptions {
  const { timeoutMs, signal, retry = true, idempotencyKey, sequence, _ageMs } = options;
  const _fingerprint = idempotencyKey === undefined ? undefined : fingerprintOf(call, given, input);
  const all = {
    timeoutMs,
    signal,
    retry,
    idempotencyKey,
    sequence,
    ifRangeVersion,
    _fingerprint,
    _ageMs,
    _hasCaller: call.caller !== undefined,
  };
  // The node refuses a misspelt name, and warns of any other.
  copyUnknownOptions(options, all);
  return all as HandleOptions;
}

function resultIn({ result }: CommitResult): unknown {
  return resultOf(result);
}

/**
 * A repetition may reach a node with another version, or get other defaults from its schema. So
 * two calls are compared by what the caller has given.
 */
function fingerprintOf({ name, caller }: Call, given: unknown, input: unknown): Uint8Array {
  const call = { name, key: '', firstVersion: 1, lastVersion: 1, caller };
  try {
    return encodeCall({ ...call, inputs: [given] });
  } catch {
    // The schema has made data of something that is none.
    return encodeCall({ ...call, inputs: [input] });
  }
}

async function attempted(result: Promise<unknown>): Promise<unknown> {
  try {
    return { refusal: undefined, result: await result };
  } catch (error) {
    if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
    return { refusal: error.details.refusal, details: error.cause };
  }
}

/** @param checked the input, if the schema has been run already */
export async function read(
  method: Method,
  given: unknown,
  readOptions: ReadOptions | undefined,
  checked?: Parsed,
): Promise<unknown> {
  const { access, name, operation } = method;
  const { keys } = access;
  const time = new CallTime(access.owner.timing, checkedOptions<ReadOptions>(readOptions));
  const { value: input } = checked ?? (await inTime(time, parsedInput(operation, given)));
  const key = valid(keyOf, operation, input);
  if (!keys.isPlaced())
    return keys.oncePlaced(time.rest(), (rest) => read(method, given, rest, { value: input }));
  const askAt = async (route: Route): Promise<unknown> => {
    const options = time.rest();
    const [call, rest] = isSettled(method, route)
      ? [sameCall(method, key, input), options]
      : await mixedCall(method, { route, key, given, input, options });
    const { partitionId, answer } = await (access.firstCalls.isHeld(route)
      ? access.firstCalls.afterWait(route, name, rest, (left) => ask(access, route, call, left))
      : ask(access, route, call, rest));
    if (answer.length > 1) return answer[1];
    throw versionFailure({ command: name, partitionId, version: answer[0] }).toError(false);
  };
  const combine = operation.options?.combine;
  if (combine === undefined) return askAt(routeOf(method, key));
  for (let round = 1; ; round++) {
    const ranges = keys.ranges();
    const parts = await Promise.all(ranges.map(({ fromHash }) => askAt(keys.routeAt(fromHash))));
    // Each part was read under the range that this node's map had for it then.
    if (JSON.stringify(keys.ranges()) === JSON.stringify(ranges)) return combine(parts, input);
    if (round === roundsMax) throw keepsMoving(ranges[0]?.partitionId ?? 0);
  }
}

/** Sends a query to the partition at the end of a route. */
export async function ask(
  { owner }: ServiceAccess,
  route: Route,
  call: Call,
  options: ReadOptions,
): Promise<{ readonly partitionId: PartitionId; readonly index: number; readonly answer: Answer }> {
  const request = valid(encodeRequest, call, owner.timeMs());
  const { partitionId, index, answer } = await route.query(request, options);
  const machine = owner.isMerged(partitionId) ? undefined : owner.machineOf(partitionId);
  return {
    partitionId,
    index,
    answer: (await answerIn(answer, instanceOf(machine)?.checkHeap)) as Answer,
  };
}

/** @throws INVALID_ARGUMENT */
export function routeOf(
  { access: { keys, versions }, name, operation }: Method,
  key: string,
): Route {
  const isPartial =
    operation.options?.key === undefined &&
    keys.ranges().length > 1 &&
    [...versions.newest.commands.values()].some(({ options }) => options?.key !== undefined);
  if (!isPartial) return keys.route(key);
  throw invalidArgument(
    'machine',
    `${name} has no key, but the state is spread over several partitions; give it a key`,
  );
}

/** Whether the input of the newest version fits every version that the partition may be in. */
export function isSettled(
  { access: { versions, reached }, sameSince }: Method,
  route: Route,
  { idempotencyKey }: CallOptions = {},
): boolean {
  // If this node's code were too old, the partition would keep its refusal as the key's result.
  if (sameSince === versions.oldest.number && idempotencyKey === undefined) return true;
  return (reached.get(route.partitionId) ?? 0) >= sameSince;
}

export function sameCall(method: Method, key: string, input: unknown): Call {
  const { access, name, sameSince, caller } = method;
  const lastVersion = access.versions.newest.number;
  return { name, key, firstVersion: sameSince, lastVersion, inputs: [input], caller };
}

interface Pending<Options> {
  readonly route: Route;
  readonly key: string;
  readonly given: unknown;
  readonly input: unknown;
  readonly options: Options;
  readonly ifRangeVersion?: number;
}

/**
 * Asks the partition for its version, and parses the input for it and for all later ones. If one of
 * them does not take the call, it waits for a switch.
 *
 * @returns the call, and the options with what is left of the timeout
 * @throws MACHINE_VERSION
 */
export async function mixedCall<Options extends CallOptions>(
  method: Method,
  pending: Pending<Options>,
): Promise<readonly [Call, Options]> {
  const { access, name: command } = method;
  const { owner, versions } = access;
  const { route, options } = pending;
  const time = new CallTime(owner.timing, options);
  const isRetried = method.kind === 'commands' && options.retry === true;
  for (let round = 1; ; round++) {
    const found = await (isRetried
      ? versionWithRetries(access, route, time)
      : versionAt(access, route, time.rest()));
    const early = { ...found, command };
    const call = await callAt(method, pending, { version: early.version, time });
    if ('inputs' in call) return [call, time.rest()];
    try {
      if (early.version > versions.newest.number || round > versions.all.length + roundsMax)
        throw versionFailure(early).toError(false);
      const { timeoutMs, signal } = time.rest();
      await owner.awaitSwitch(early, { timeoutMs, signal } as WaitOptions);
    } catch (error) {
      throw isKommanderError(error, 'MACHINE_VERSION') ? Object.assign(error, call) : error;
    }
  }
}

/** The call for a partition in this version, or else what an earlier schema has said against it. */
async function callAt(
  method: Method,
  { key, given, input }: Pending<CallOptions>,
  { version, time }: { readonly version: number; readonly time: CallTime<WaitOptions> },
): Promise<Call | { readonly cause?: unknown }> {
  const { access, kind, name } = method;
  const { all, oldest, newest } = access.versions;
  if (version < oldest.number || version > newest.number) return {};
  if (version >= method.sameSince) return sameCall(method, key, input);
  const inputs: unknown[] = [];
  for (const { number, [kind]: operations } of all.slice(version - oldest.number)) {
    const operation = operations.get(name);
    if (operation === undefined) return {};
    try {
      const isSame = number >= method.sameSince;
      const schema = operation.options?.input;
      const value = isSame ? input : (await inTime(time, parsed(schema, given))).value;
      // The call was routed by the key of the newest version.
      if (operation.options?.key !== undefined && keyOf(operation, value) !== key) return {};
      inputs.push(value);
    } catch (cause) {
      if (isKommanderError(cause, 'WAIT_TIMEOUT') || isKommanderError(cause, 'ABORTED'))
        throw cause;
      return { cause };
    }
  }
  return {
    name,
    key,
    firstVersion: version,
    lastVersion: newest.number,
    inputs,
    caller: method.caller,
  };
}

/** Asks the partition at the end of a route for its version, which is 0 until it has one. */
export async function versionAt(
  access: ServiceAccess,
  route: Route,
  { timeoutMs, signal }: CallOptions,
): Promise<{ readonly partitionId: PartitionId; readonly version: number }> {
  const call = { name: '_version', key: '', firstVersion: 1, lastVersion: 1, inputs: [] };
  const options = { timeoutMs, signal } as ReadOptions;
  const { partitionId, answer } = await ask(access, route, call, options);
  const version = answer[1] as number;
  if (version <= access.versions.newest.number) access.reached.set(partitionId, version);
  return { partitionId, version };
}

/** Pauses between two questions, per `attemptMs`. */
const pausesPerAttempt = 50;

/**
 * Asks for the version as a retried write is sent: again and again until its time is over, so that
 * neither a lost connection nor a silent leader ends the call.
 */
async function versionWithRetries(
  access: ServiceAccess,
  route: Route,
  time: CallTime<CallOptions>,
): ReturnType<typeof versionAt> {
  const { clock, attemptMs } = access.owner.timing;
  for (;;) {
    try {
      const timeoutMs = Math.max(1, Math.min(attemptMs, time.restMs));
      return await versionAt(access, route, { ...time.rest(), timeoutMs });
    } catch (error) {
      if (!isKommanderError(error) || !error.retryable || error.code === 'QUEUE_FULL') throw error;
      const pauseMs = Math.ceil(attemptMs / pausesPerAttempt);
      if (time.restMs <= pauseMs) throw error;
      await time.until(sleep(clock, pauseMs), () => error);
    }
  }
}

function inTime<Value>(
  time: CallTime<WaitOptions>,
  parsing: Value | Promise<Value>,
): Value | Promise<Value> {
  return isThenable(parsing) ? time.untilParsed(parsing) : parsing;
}

/** @throws INVALID_ARGUMENT */
export function parsedInput({ options }: Operation, given: unknown): Parsed | Promise<Parsed> {
  const parsing = valid(parsed, options?.input, given);
  return isThenable(parsing) ? Promise.resolve(parsing).catch(refuseInput) : parsing;
}

/** @throws INVALID_ARGUMENT */
export function valid<Given extends readonly unknown[], Value>(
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

function keepsMoving(partitionId: PartitionId): KommanderError {
  const reason = `its ranges changed during each of ${roundsMax} attempts to ask all partitions`;
  return new KommanderError(`the service was not read, because ${reason}; try again`, {
    code: 'PARTITION_BUSY',
    details: { partitionId, reason },
  });
}
