// Calls a command of a service. The usual call goes straight to the writes that its partition
// gathers; any other first waits for its schema, its partition or its version.

import { aCallerId, isCallerId } from '../../../base/caller-id.ts';
import { passGuards } from '../../../base/command-guards.ts';
import { invalidArgument, isKommanderError } from '../../../base/errors.ts';
import { sleep } from '../../../base/sleep.ts';
import { isThenable, watch } from '../../../base/thenables.ts';
import { asError } from '../../../base/thrown.ts';
import type { Call } from '../../../typed/call.ts';
import { Failure } from '../../../typed/commands/outcome.ts';
import type { Parsed } from '../../../typed/commands/schema.ts';
import { keyOf } from '../../../typed/service/calls.ts';
import { callType, encodeCall } from '../../../typed/service/formats.ts';
import type {
  CallOptions,
  HandleOptions,
  RoutedCommit,
  WaitOptions,
  WriteOptions,
} from '../../shared/index.ts';
import { badArgument, checkedOptions, copyUnknownOptions, noOptions } from '../../shared/index.ts';
import type { Ending } from '../state/sessions.ts';
import { CallTime } from './call-time.ts';
import { type Draw, drawnForRepetition, isGivenKey } from './drawn-keys.ts';
import { mixedCall, type Pending } from './mixed-calls.ts';
import {
  directDestination,
  encodedCall,
  inTime,
  isSettled,
  type Method,
  parsedInput,
  roundsMax,
  routeOf,
  sameCall,
  valid,
} from './service-access.ts';

const retried: WriteOptions = { retry: true };

/** The function by which a handle calls a command. */
export function commandCaller(
  method: Method,
): (given: unknown, options?: CallOptions) => Promise<unknown> {
  const { access, counter, operation } = method;
  const { direct } = access.owner;
  const untimed = endingOf(method, undefined);
  return (given, options) => {
    try {
      passGuards(method.name);
    } catch (error) {
      return Promise.reject(asError(error));
    }
    const startMs = counter.begin();
    if (options !== undefined || direct === undefined)
      return counter.counted(startMs, write(method, given, options));
    try {
      const parsing = parsedInput(operation, given);
      if (isThenable(parsing))
        return counter.counted(startMs, writeOnceParsed(method, given, parsing, noOptions));
      const key = valid(keyOf, operation, parsing.value);
      const to = directDestination(method, key);
      if (to === undefined)
        return counter.counted(
          startMs,
          writeKeyed(method, { given, input: parsing.value, key }, noOptions),
        );
      const data = encodedCall(access, to, sameCall(method, key, parsing.value));
      return direct.write(to, data, startMs === undefined ? untimed : endingOf(method, startMs));
    } catch (error) {
      return counter.counted(startMs, Promise.reject(asError(error)));
    }
  };
}

function endingOf({ counter, finish }: Method, startMs: number | undefined): Ending {
  return {
    finish(commit) {
      const result = finish(commit);
      counter.end(startMs);
      return result;
    },
    noteFailure: (error) => counter.noteFailure(error, startMs),
  };
}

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
  if (options.waitForMessages !== undefined) return writeAndWait(method, given, input, options);
  return writeKeyed(method, { given, input, key: valid(keyOf, method.operation, input) }, options);
}

/** @throws INVALID_ARGUMENT */
function writeKeyed(
  method: Method,
  keyed: Draw & { readonly given: unknown },
  options: CallOptions,
): Promise<unknown> {
  const { keys } = method.access;
  const { given, input, key } = keyed;
  if (!keys.isPlaced())
    return keys.oncePlaced(withRetry(options), (rest) => writeKeyed(method, keyed, rest));
  const pending = { route: routeOf(method, key), key, given, input, options };
  const { idempotencyKey } = options;
  return typeof idempotencyKey !== 'string' || isGivenKey(method.operation, given, key)
    ? writeRouted(method, pending)
    : writeDrawn(method, pending, idempotencyKey);
}

/** @throws INVALID_ARGUMENT */
function writeAndWait(
  ...[method, given, input, all]: Parameters<typeof writeParsed>
): Promise<unknown> {
  const { waitForMessages: isWanted = all.waitForMessages, ...options } = withRetry(all);
  const { owner, machine, versions } = method.access;
  if (typeof isWanted !== 'boolean') throw badArgument('waitForMessages', isWanted);
  if (!isWanted || versions.newest.definition.name === undefined)
    return writeParsed(method, given, input, options);
  const time = new CallTime(owner.timing, options);
  let key = valid(keyOf, method.operation, input);
  const waiting: Method = {
    ...method,
    checkDraw(draw) {
      key = draw.key;
      return method.checkDraw?.(draw);
    },
    async finish(commit) {
      const { partitionId, index, result } = commit as RoutedCommit;
      const limits = { timeoutMs: Math.max(1, Math.ceil(time.restMs)), signal: options.signal };
      if (!(result instanceof Failure))
        await owner.awaitMessages(machine, { key, partitionId, index }, limits as WaitOptions);
      return method.finish(commit);
    },
  };
  return writeParsed(waiting, given, input, options);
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
  { access, finish }: Method,
  pending: Pending<CallOptions>,
  call: Call,
  options: CallOptions,
): Promise<unknown> {
  const { firstCalls } = access;
  const { route } = pending;
  const data = encodedCall(access, route, call);
  const isUsual = options === noOptions && call.caller === undefined;
  const all = isUsual ? retried : writeOptionsOf(pending, call, options);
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
  const { timeoutMs, signal, retry = true, idempotencyKey, sequence, _beganMs } = options;
  const _fingerprint = idempotencyKey === undefined ? undefined : fingerprintOf(call, given, input);
  const all = {
    timeoutMs,
    signal,
    retry,
    idempotencyKey,
    sequence,
    ifRangeVersion,
    _fingerprint,
    _beganMs,
    _feature: call.caller === undefined ? undefined : 'callers',
  };
  // The node refuses a misspelt name, and warns of any other.
  copyUnknownOptions(options, all);
  return all as HandleOptions;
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
