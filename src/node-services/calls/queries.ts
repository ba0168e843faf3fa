// Calls a query of a service: validates its input, finds the partition by its key, and gets the
// answer. There are two paths. On the fast one (`directCalls`), this thread has a replica, and the
// query runs on it with a copy of the input. On the general one (`readRouted`), it is sent as
// bytes.
//
// The general path also covers what may make a query wait or repeat. The service's partitions may
// not exist yet (they are not "placed"). During a deployment, a partition may run an earlier
// version of the service than this node's newest. And a query with `combine` asks all partitions.

import { KommanderError } from '../../base/errors.ts';
import { isThenable, onRejection } from '../../base/thenables.ts';
import { asError } from '../../base/thrown.ts';
import type {
  CallCounter,
  CallOptions,
  ReadOptions,
  Route,
  WaitOptions,
} from '../../node/shared/index.ts';
import { checkedOptions } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Call } from '../../services/call.ts';
import type { Parsed } from '../../services/commands/schema.ts';
import { versionFailure } from '../../services/service/apply-entry.ts';
import { decodeCall, encodeBinaryCall, encodeCall } from '../../services/service/formats.ts';
import { CallTime, withQueryTimeLimit } from './call-time.ts';
import type { Reply } from './direct.ts';
import { sendEncodedQuery } from './encoded-queries.ts';
import { type Pending, prepareMixedVersionCall } from './mixed-calls.ts';
import {
  asCaller,
  directDestination,
  isSettled,
  type Method,
  orInvalidInput,
  parsedInput,
  roundsMax,
  routeOf,
  singleInputCall,
  validKey,
} from './service-access.ts';

/** As `askQuery`, with the options of a handle. The query's meter counts the call. */
export function countedQuery(
  method: Method,
  rawInput: unknown,
  options: (ReadOptions & Pick<CallOptions, 'caller'>) | undefined,
): Promise<unknown> {
  const reply = new QueryReply(method.counter);
  try {
    if (options?.caller === undefined) startQuery(reply, method, rawInput, options);
    else {
      // A spread alone would miss the getters of a class.
      const { caller, timeoutMs, signal, consistency, maxStalenessMs, ...others } = options;
      const rest = { ...others, timeoutMs, signal, consistency, maxStalenessMs } as ReadOptions;
      // The manual promises that an empty caller stands for nobody.
      const asker = caller === '' || caller === null ? method : asCaller(method, caller);
      startQuery(reply, asker, rawInput, rest);
    }
  } catch (error) {
    reply.reject(asError(error));
  }
  return reply.promise;
}

/** @param checked the input, if the schema has been run already */
export function askQuery(
  method: Method,
  rawInput: unknown,
  options: ReadOptions | undefined,
  checked?: Parsed,
): Promise<unknown> {
  const reply = new QueryReply(undefined);
  try {
    startQuery(reply, method, rawInput, options, checked);
  } catch (error) {
    reply.reject(asError(error));
  }
  return reply.promise;
}

/** Settles the caller's promise, and counts the outcome without a second promise. */
class QueryReply implements Reply {
  declare readonly promise: Promise<unknown>;
  declare private readonly counter: CallCounter | undefined;
  declare private readonly startMs: number | undefined;
  declare private readonly deferred: PromiseWithResolvers<unknown>;

  constructor(counter: CallCounter | undefined) {
    this.counter = counter;
    this.startMs = counter?.begin();
    this.deferred = Promise.withResolvers();
    this.promise = this.deferred.promise;
  }

  resolve(answer: unknown): void {
    this.counter?.end(this.startMs);
    this.deferred.resolve(answer);
  }

  reject(error: unknown): void {
    this.counter?.noteFailure(error, this.startMs);
    this.deferred.reject(error);
  }

  follow(reading: Promise<unknown>): void {
    reading.then(
      (answer) => this.resolve(answer),
      (error: unknown) => this.reject(error),
    );
  }
}

/** @throws INVALID_ARGUMENT, NODE_CLOSED; `reply` is then left to the caller */
function startQuery(
  reply: Reply,
  method: Method,
  rawInput: unknown,
  readOptions: ReadOptions | undefined,
  checked?: Parsed,
): void {
  const { access, operation } = method;
  const options = access.hasStorage ? withQueryTimeLimit(readOptions) : checkedOptions(readOptions);
  const parsing = checked ?? (method.parse ?? parsedInput)(operation, rawInput);
  if (isThenable(parsing)) return reply.follow(readOnceParsed(method, rawInput, parsing, options));
  const input = parsing.value;
  const key = validKey(operation, input);
  const { directCalls } = access.owner;
  const isSinglePartition = operation.options?.combine === undefined;
  const to = directCalls && isSinglePartition ? directDestination(method, key) : undefined;
  if (directCalls === undefined || to === undefined)
    return reply.follow(readRouted(method, { rawInput, input, key, options }));
  const call = detachedCall(singleInputCall(method, key, input));
  const send = (rest: ReadOptions): Promise<unknown> =>
    readRouted(method, { rawInput, input: call.inputs[0], key, options: rest });
  directCalls.read(to, { call, timeMs: access.owner.timeMs(), options, reply, send });
}

/**
 * The call as a replica on another node would get it, which shares nothing with its caller.
 * @throws INVALID_ARGUMENT
 */
function detachedCall(call: Call): Call {
  const [input] = call.inputs;
  if (typeof input === 'string' || input === undefined) return call;
  const { inputs } = orInvalidInput(() => decodeCall(encodeBinaryCall(call) ?? encodeCall(call)));
  return { ...call, inputs };
}

async function readOnceParsed(
  method: Method,
  rawInput: unknown,
  parsing: PromiseLike<Parsed>,
  options: ReadOptions,
): Promise<unknown> {
  // The schema may still fail after an invalid `timeoutMs` has ended the call. That must not be an
  // unhandled rejection.
  onRejection(parsing, () => {});
  const time = new CallTime(method.access.owner.timing, options);
  const checked = await time.waitForSchema(parsing);
  return await askQuery(method, rawInput, time.remainingOptions(), checked);
}

async function readRouted(
  method: Method,
  pending: Omit<Pending<ReadOptions>, 'route'>,
): Promise<unknown> {
  const { access, name, operation } = method;
  const { keys } = access;
  const { rawInput, input, key } = pending;
  const time = new CallTime(access.owner.timing, pending.options);
  if (!keys.hasPartitions())
    return keys.callWhenPartitionsExist(time.remainingOptions(), (options) =>
      readRouted(method, { ...pending, options }),
    );
  // Asks one partition, and retries if its version cannot run the query. If the partition is known
  // to accept the input of the newest version (`isSettled`), that input is sent alone. Otherwise
  // the call is prepared for the versions that the partition may be in. A node's first calls may
  // also wait for the partition to switch to the newest version (`firstCalls`).
  const askAt = async (route: Route, round = 1, isVersionAssigned = false): Promise<unknown> => {
    // `isVersionAssigned`: this is a retry after the partition has got its version. This node's
    // replica may not have applied that yet, so the retry is linearizable.
    const options: ReadOptions = isVersionAssigned
      ? { ...time.remainingOptions(), consistency: 'linearizable', maxStalenessMs: undefined }
      : time.remainingOptions();
    const [call, rest] = isSettled(method, route)
      ? [singleInputCall(method, key, input), options]
      : await prepareMixedVersionCall(method, { route, key, rawInput, input, options });
    const { partitionId, version, hasResult, result } = await (access.firstCalls.isHeld(route)
      ? access.firstCalls.afterWait(route, name, rest, (left) =>
          sendEncodedQuery(access, route, call, left),
        )
      : sendEncodedQuery(access, route, call, rest));
    if (hasResult) return result;
    // Version 0 means that the partition has no version yet.
    if (version === 0 && !isVersionAssigned) {
      const { timeoutMs, signal } = time.remainingOptions();
      const earlyCall = { partitionId, version: 0, command: name };
      await access.owner.awaitSwitch(earlyCall, { timeoutMs, signal } as WaitOptions);
      return askAt(route, round, true);
    }
    // With builds (deployed bundles of the service's code), a call fits only one version. Forget
    // the version that the partition was last seen in, so that the next round finds it out again.
    if (access.versions.builds !== undefined && round < roundsMax) {
      access.seenVersions.delete(partitionId);
      return askAt(route, round + 1, isVersionAssigned || round > 1);
    }
    throw versionFailure({ command: name, partitionId, version }).toError(false);
  };
  // A query with `combine` asks all partitions, and combines their answers.
  const combine = operation.options?.combine;
  if (combine === undefined) return askAt(routeOf(method, key));
  for (let round = 1; ; round++) {
    const ranges = keys.ranges();
    const parts = await Promise.all(ranges.map(({ fromHash }) => askAt(keys.routeAt(fromHash))));
    // Each part was read under the range that this node's map had for it then. So the parts fit
    // together only if the ranges have not changed meanwhile.
    if (JSON.stringify(keys.ranges()) === JSON.stringify(ranges)) return combine(parts, input);
    if (round === roundsMax) throw rangesKeepChangingError(ranges[0]?.partitionId ?? 0);
  }
}

function rangesKeepChangingError(partitionId: PartitionId): KommanderError {
  const reason = `its ranges changed during each of ${roundsMax} attempts to ask all partitions`;
  return new KommanderError(`the service was not read, because ${reason}; try again`, {
    code: 'PARTITION_BUSY',
    details: { partitionId, reason },
  });
}
