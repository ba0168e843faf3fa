// Calls a command of a service, as in `node.service(wallet).deposit(input)`. The command's schema
// parses the input, the key in that input chooses the partition, and the encoded call is written to
// its log. A `Method` is one command, with `access` to its service on this node.
//
// Most calls take the fast path (`directCalls.write`), straight to the pending writes of their
// partition. The slow path (`writeWhenReady` in `waiting-commands.ts`) is for a call that has to
// wait for something, such as its partition's version, for one with `retry: false`, and for a node
// in another thread.

import { passGuards } from '../../base/command-guards.ts';
import { rejectSoon } from '../../base/sleep.ts';
import { isThenable, onRejection } from '../../base/thenables.ts';
import { asError } from '../../base/thrown.ts';
import type { ResultHandler } from '../../node/api/index.ts';
import type { CallOptions, RoutedCommit } from '../../node/shared/index.ts';
import { checkedOptions, noOptions } from '../../node/shared/index.ts';
import { resultOf } from '../../services/commands/outcome.ts';
import type { Parsed } from '../../services/commands/schema.ts';
import { isOvertaken } from './build-calls.ts';
import { CallTime } from './call-time.ts';
import { withRetry, writeOptionsOf } from './command-options.ts';
import { isGivenKey } from './drawn-keys.ts';
import { isCallOfHandler } from './handler-calls.ts';
import { keyedCallOf, replacingOptions } from './repeated-failures.ts';
import {
  asCaller,
  directDestination,
  encodedCall,
  type Method,
  parsedInput,
  singleInputCall,
  validKey,
} from './service-access.ts';
import { writeWhenReady } from './waiting-commands.ts';

/** The function that the result of `node.service` has for this command. */
export function commandCaller(
  method: Method,
): (rawInput: unknown, options?: CallOptions) => Promise<unknown> {
  const untimedHandler = resultHandlerOf(method, undefined);
  return (rawInput, callOptions) => {
    try {
      passGuards(method.name);
    } catch (error) {
      return Promise.reject(asError(error));
    }
    // Undefined if the metrics do not time this call.
    const startMs = method.counter.begin();
    const resultHandler = startMs === undefined ? untimedHandler : resultHandlerOf(method, startMs);
    try {
      const options: CallOptions =
        callOptions === undefined ? noOptions : checkedOptions(callOptions);
      const { access } = method;
      const isOfHandler = access.passesHandlers && isCallOfHandler(access);
      const ownMethod = isOfHandler ? { ...method, isOfHandler } : method;
      const callerMethod =
        options.caller === undefined ? ownMethod : asCaller(ownMethod, options.caller);
      const parsing = (method.parse ?? parsedInput)(method.operation, rawInput);
      if (isThenable(parsing))
        return applyHandler(
          resultHandler,
          writeOnceParsed(callerMethod, rawInput, parsing, options),
        );
      return writeParsed(callerMethod, rawInput, parsing.value, options, resultHandler);
    } catch (error) {
      resultHandler.noteFailure(error);
      return Promise.reject(asError(error));
    }
  };
}

/**
 * Writes a command whose input the schema has accepted.
 *
 * @returns the commit as converted by `resultHandler`; without a handler, the commit itself, whose
 *   result may be a `Failure`
 * @throws as `replicate`
 */
export function writeParsed(
  method: Method,
  rawInput: unknown,
  input: unknown,
  options: CallOptions,
  resultHandler?: ResultHandler,
): Promise<unknown> {
  const keyed = keyedCallOf(method.access.owner.timing.clock, options);
  if (keyed === undefined) return writeOnPath(method, rawInput, input, options, resultHandler);
  return writeOnPath(method, rawInput, input, options, {
    finish(commit) {
      const again = replacingOptions(keyed, commit);
      if (again !== undefined) return writeOnPath(method, rawInput, input, again, resultHandler);
      return resultHandler === undefined ? commit : resultHandler.finish(commit);
    },
    noteFailure: (error) => resultHandler?.noteFailure(error),
  });
}

/** Writes a command on the fast path if it can, and otherwise on the slow one. */
function writeOnPath(
  method: Method,
  rawInput: unknown,
  input: unknown,
  given: CallOptions,
  resultHandler?: ResultHandler,
): Promise<unknown> {
  const { access, operation } = method;
  const { _isUrgent } = operation;
  const options = _isUrgent ? { ...given, _isUrgent } : given;
  const { directCalls } = access.owner;
  const key = validKey(operation, input);
  // A key is "drawn" if the schema may have generated it, say as a random default. A retry with the
  // same idempotency key could then get another key, and so another partition (`drawn-keys.ts`).
  const mayChangeKey =
    typeof options.idempotencyKey === 'string' && !isGivenKey(operation, rawInput, key);
  const mustWait = mayChangeKey || options.waitForMessages !== undefined || options.retry === false;
  const to = mustWait ? undefined : directDestination(method, key, options);
  if (to === undefined || directCalls === undefined) {
    const writing = writeWhenReady(method, { rawInput, input, key, mayChangeKey }, options);
    return resultHandler === undefined ? writing : applyHandler(resultHandler, writing);
  }
  const refusal = directCalls.refusalOf(to, options);
  if (refusal !== undefined) {
    resultHandler?.noteFailure(refusal);
    return rejectSoon(refusal);
  }
  const call = singleInputCall(method, key, input);
  const data = encodedCall(access, to, call);
  const hasDefaultOptions = options === noOptions && call.caller === undefined;
  const writeOptions = hasDefaultOptions
    ? undefined
    : writeOptionsOf(call, { rawInput, input }, options);
  if (access.versions.builds === undefined)
    return directCalls.write(to, data, writeOptions, resultHandler);
  const time =
    options.timeoutMs === undefined ? undefined : new CallTime(access.owner.timing, options);
  const writing = directCalls.write(to, data, writeOptions, undefined).then((commit) => {
    // The service runs builds (frozen bundles of its code), so the call was made for one version
    // only. If the partition has switched to another meanwhile, it has refused the command
    // (`isOvertaken`), which has changed nothing. Forget the cached version, and retry
    // on the slow path.
    if (!isOvertaken(method, (commit as RoutedCommit).result)) return commit;
    access.seenVersions.delete(to.partitionId);
    return writeWhenReady(
      method,
      { rawInput, input, key, mayChangeKey },
      time?.remainingOptions() ?? options,
    );
  });
  return resultHandler === undefined ? writing : applyHandler(resultHandler, writing);
}

/** Counts the call, and gives its caller the result or the refusal. */
function resultHandlerOf({ counter }: Method, startMs: number | undefined): ResultHandler {
  return {
    finish(commit) {
      const result = resultOf(commit.result);
      counter.end(startMs);
      return result;
    },
    noteFailure: (error) => counter.noteFailure(error, startMs),
  };
}

async function applyHandler(
  resultHandler: ResultHandler,
  writing: Promise<unknown>,
): Promise<unknown> {
  try {
    return resultHandler.finish((await writing) as Parameters<ResultHandler['finish']>[0]);
  } catch (error) {
    resultHandler.noteFailure(error);
    throw error;
  }
}

async function writeOnceParsed(
  method: Method,
  rawInput: unknown,
  parsing: PromiseLike<Parsed>,
  options: CallOptions,
): Promise<unknown> {
  // The schema may still fail after an invalid `timeoutMs` has ended the call. That must not be an
  // unhandled rejection.
  onRejection(parsing, () => {});
  const time = new CallTime(method.access.owner.timing, withRetry(options));
  const { value } = await time.waitForSchema(parsing);
  return await writeParsed(method, rawInput, value, time.remainingOptions());
}
