// The slow path of a service's commands (`commands.ts` has the fast one). A command waits here for
// whichever of these it needs, in this order:
//
// 1. The partitions of its service have been created (`whenPartitionsExist`).
// 2. Its key is in the partition that its retries will reach too. This matters if the schema
//    generates ("draws") the key, say as a random default (`drawn-keys.ts`).
// 3. Its partition is in a version of the service that accepts it.
// 4. After the write, with `waitForMessages`, the messages that it has sent have run.
//
// Commands without `retry`, and all commands for a node in another thread, come this way too.

import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import type {
  CallOptions,
  HandleOptions,
  RoutedCommit,
  WaitOptions,
} from '../../node/shared/index.ts';
import { badArgument } from '../../node/shared/index.ts';
import { Failure } from '../../services/commands/outcome.ts';
import { callType } from '../../services/service/formats.ts';
import { afterRefusal, isOvertaken } from './build-calls.ts';
import { CallTime } from './call-time.ts';
import { withRetry, writeOptionsOf } from './command-options.ts';
import { type Draw, drawKeyForRetries } from './drawn-keys.ts';
import { type Pending, prepareMixedVersionCall } from './mixed-calls.ts';
import {
  encodedCall,
  isSettled,
  type Method,
  parsedInput,
  parsedInTime,
  roundsMax,
  routeOf,
  singleInputCall,
  validKey,
} from './service-access.ts';

interface Command extends Draw {
  /** The caller's raw input. `input` and `key` come from one run of the schema (a "draw"). */
  readonly rawInput: unknown;
  /** It has an idempotency key, and its schema may give a retry another key. */
  readonly mayChangeKey: boolean;
}

/** @throws as `replicate`, and MACHINE_VERSION */
export async function writeWhenReady(
  method: Method,
  command: Command,
  callOptions: CallOptions,
): Promise<RoutedCommit> {
  const { owner, keys, machine, versions } = method.access;
  const options = withRetry(callOptions);
  const { waitForMessages = false } = options;
  if (typeof waitForMessages !== 'boolean') throw badArgument('waitForMessages', waitForMessages);
  const time = new CallTime(owner.timing, options);
  const placing = keys.whenPartitionsExist(options);
  if (placing !== undefined) await placing;
  const first = {
    ...command,
    route: routeOf(method, command.key),
    options: time.remainingOptions(),
  };
  const { key, commit } = command.mayChangeKey
    ? await writeDrawn(method, first, time)
    : { key: command.key, commit: await writeRouted(method, first) };
  const { partitionId, index, result } = commit;
  // Only a service with a name sends messages.
  const maySend = versions.newest.definition.name !== undefined && !(result instanceof Failure);
  if (waitForMessages && maySend) {
    const limits = { timeoutMs: Math.max(1, Math.ceil(time.restMs)), signal: options.signal };
    await owner.awaitMessages(machine, { key, partitionId, index }, limits as WaitOptions);
  }
  return commit;
}

/** Runs the schema until it gives a key in the partition that all retries go to. */
async function writeDrawn(
  method: Method,
  first: Pending<CallOptions>,
  time: CallTime<CallOptions>,
): Promise<{ readonly key: string; readonly commit: RoutedCommit }> {
  const { access, operation } = method;
  const { rawInput } = first;
  const idempotencyKey = first.options.idempotencyKey as string;
  const drawAgain = async (afterMs: number): Promise<Draw> => {
    if (afterMs > 0) await time.waitForSchema(sleep(access.owner.timing.clock, afterMs));
    const { value: input } = await parsedInTime(time, parsedInput(operation, rawInput));
    return { input, key: validKey(operation, input) };
  };
  for (let round = 1; ; round++) {
    const draw = await drawKeyForRetries(access.keys, { idempotencyKey, first }, drawAgain);
    if (draw.key !== first.key) await method.checkDraw?.(draw);
    const pending = {
      ...draw,
      route: access.keys.route(draw.key),
      rawInput,
      options: time.remainingOptions(),
    };
    try {
      return { key: draw.key, commit: await writeRouted(method, pending) };
    } catch (error) {
      const hasRangeChanged =
        isKommanderError(error, 'PARTITION_MOVED') && error.details.rangeVersion !== undefined;
      if (!hasRangeChanged || round === roundsMax) throw error;
    }
  }
}

/**
 * With builds (frozen bundles of the service's code), a call is made for one version only, and a
 * partition that has switched to another meanwhile refuses it (`isOvertaken`). This then forgets
 * the cached version and retries. The refusal is cached under the call's idempotency key, so the
 * retry uses a key that is derived from it (`afterRefusal`).
 */
async function writeRouted(method: Method, first: Pending<CallOptions>): Promise<RoutedCommit> {
  const { access } = method;
  if (access.versions.builds === undefined) return await writeInVersion(method, first);
  const time = new CallTime(access.owner.timing, first.options);
  let keyedOptions = first.options;
  for (let round = 1; ; round++) {
    const options = {
      ...time.remainingOptions(),
      idempotencyKey: keyedOptions.idempotencyKey,
    } as CallOptions;
    const commit = await writeInVersion(method, { ...first, options });
    if (!isOvertaken(method, commit.result) || round === roundsMax) return commit;
    access.seenVersions.delete(commit.partitionId);
    keyedOptions = afterRefusal(keyedOptions);
  }
}

/**
 * Writes the command. If the newest schema's input may not fit the partition's version (`isSettled`
 * is false), first asks for that version. During a deployment, `firstCalls` may also delay the
 * write until the partition has switched.
 */
async function writeInVersion(
  method: Method,
  pending: Pending<CallOptions>,
): Promise<RoutedCommit> {
  const { access } = method;
  const { route, key, input } = pending;
  const [call, options] = isSettled(method, route, pending.options)
    ? [singleInputCall(method, key, input), pending.options]
    : await prepareMixedVersionCall(method, pending);
  const data = encodedCall(access, route, call);
  const writeOptions = writeOptionsOf(call, pending, options);
  const write = (rest: HandleOptions): Promise<RoutedCommit> =>
    route.replicate(callType, data, rest);
  return await (access.firstCalls.isHeld(route)
    ? access.firstCalls.afterWait(route, call.name, writeOptions, write)
    : write(writeOptions));
}
