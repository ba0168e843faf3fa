// Calls a command of a service. Whatever its options, a call goes straight to the writes of its
// partition. Only one that has to wait for something goes through `waiting-commands.ts`.

import { passGuards } from '../../../base/command-guards.ts';
import { isThenable, onRejection } from '../../../base/thenables.ts';
import { asError } from '../../../base/thrown.ts';
import { resultOf } from '../../../services/commands/outcome.ts';
import type { Parsed } from '../../../services/commands/schema.ts';
import type { CallOptions, RoutedCommit } from '../../shared/index.ts';
import { checkedOptions, noOptions } from '../../shared/index.ts';
import type { ResultHandler } from '../state/sessions.ts';
import { isOvertaken } from './build-calls.ts';
import { CallTime } from './call-time.ts';
import { withRetry, writeOptionsOf } from './command-options.ts';
import { isGivenKey } from './drawn-keys.ts';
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

/** The function by which a handle calls a command. */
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
    const startMs = method.counter.begin();
    const resultHandler = startMs === undefined ? untimedHandler : resultHandlerOf(method, startMs);
    try {
      const options: CallOptions =
        callOptions === undefined ? noOptions : checkedOptions(callOptions);
      const callerMethod = options.caller === undefined ? method : asCaller(method, options.caller);
      const parsing = parsedInput(method.operation, rawInput);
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
  const { access, operation } = method;
  const { direct } = access.owner;
  const key = validKey(operation, input);
  // "Drawn": the schema may have generated the key, so a retry could get another (`drawn-keys.ts`).
  const isDrawn =
    typeof options.idempotencyKey === 'string' && !isGivenKey(operation, rawInput, key);
  const mustWait = isDrawn || options.waitForMessages !== undefined || options.retry === false;
  const to = mustWait ? undefined : directDestination(method, key, options);
  if (to === undefined || direct === undefined) {
    const writing = writeWhenReady(method, { given: rawInput, input, key, isDrawn }, options);
    return resultHandler === undefined ? writing : applyHandler(resultHandler, writing);
  }
  const call = singleInputCall(method, key, input);
  const data = encodedCall(access, to, call);
  const hasDefaultOptions = options === noOptions && call.caller === undefined;
  const writeOptions = hasDefaultOptions
    ? undefined
    : writeOptionsOf(call, { given: rawInput, input }, options);
  if (access.versions.builds === undefined)
    return direct.write(to, data, writeOptions, resultHandler);
  const time =
    options.timeoutMs === undefined ? undefined : new CallTime(access.owner.timing, options);
  const writing = direct.write(to, data, writeOptions, undefined).then((commit) => {
    // If the partition has switched to another build meanwhile, the command has changed nothing.
    // Forget the cached version (`reached`), and retry on the slow path.
    if (!isOvertaken(method, (commit as RoutedCommit).result)) return commit;
    access.reached.delete(to.partitionId);
    return writeWhenReady(
      method,
      { given: rawInput, input, key, isDrawn },
      time?.rest() ?? options,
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
  const { value } = await time.untilParsed(parsing);
  return await writeParsed(method, rawInput, value, time.rest());
}
