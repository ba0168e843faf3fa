// Calls a command of a service. Whatever its options, a call goes straight to the writes of its
// partition. Only one that has to wait for something goes through `waiting-commands.ts`.

import { passGuards } from '../../../base/command-guards.ts';
import { isThenable, watch } from '../../../base/thenables.ts';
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
  sameCall,
  validKey,
} from './service-access.ts';
import { writeWhenReady } from './waiting-commands.ts';

/** The function by which a handle calls a command. */
export function commandCaller(
  method: Method,
): (given: unknown, options?: CallOptions) => Promise<unknown> {
  const untimed = endingOf(method, undefined);
  return (given, callOptions) => {
    try {
      passGuards(method.name);
    } catch (error) {
      return Promise.reject(asError(error));
    }
    const startMs = method.counter.begin();
    const ending = startMs === undefined ? untimed : endingOf(method, startMs);
    try {
      const options: CallOptions =
        callOptions === undefined ? noOptions : checkedOptions(callOptions);
      const own = options.caller === undefined ? method : asCaller(method, options.caller);
      const parsing = parsedInput(method.operation, given);
      if (isThenable(parsing)) return ended(ending, writeOnceParsed(own, given, parsing, options));
      return writeParsed(own, given, parsing.value, options, ending);
    } catch (error) {
      ending.noteFailure(error);
      return Promise.reject(asError(error));
    }
  };
}

/**
 * Writes a command whose input the schema has accepted.
 *
 * @returns what `ending` makes of the commit; without `ending`, the commit itself, whose result may
 *   be a `Failure`
 * @throws as `replicate`
 */
export function writeParsed(
  method: Method,
  given: unknown,
  input: unknown,
  options: CallOptions,
  ending?: ResultHandler,
): Promise<unknown> {
  const { access, operation } = method;
  const { direct } = access.owner;
  const key = validKey(operation, input);
  const isDrawn = typeof options.idempotencyKey === 'string' && !isGivenKey(operation, given, key);
  const mustWait = isDrawn || options.waitForMessages !== undefined || options.retry === false;
  const to = mustWait ? undefined : directDestination(method, key, options);
  if (to === undefined || direct === undefined) {
    const writing = writeWhenReady(method, { given, input, key, isDrawn }, options);
    return ending === undefined ? writing : ended(ending, writing);
  }
  const call = sameCall(method, key, input);
  const data = encodedCall(access, to, call);
  const isUsual = options === noOptions && call.caller === undefined;
  const all = isUsual ? undefined : writeOptionsOf(call, { given, input }, options);
  if (access.versions.builds === undefined) return direct.write(to, data, all, ending);
  const time =
    options.timeoutMs === undefined ? undefined : new CallTime(access.owner.timing, options);
  const writing = direct.write(to, data, all, undefined).then((commit) => {
    if (!isOvertaken(method, (commit as RoutedCommit).result)) return commit;
    access.reached.delete(to.partitionId);
    return writeWhenReady(method, { given, input, key, isDrawn }, time?.rest() ?? options);
  });
  return ending === undefined ? writing : ended(ending, writing);
}

/** Counts the call, and gives its caller the result or the refusal. */
function endingOf({ counter }: Method, startMs: number | undefined): ResultHandler {
  return {
    finish(commit) {
      const result = resultOf(commit.result);
      counter.end(startMs);
      return result;
    },
    noteFailure: (error) => counter.noteFailure(error, startMs),
  };
}

async function ended(ending: ResultHandler, writing: Promise<unknown>): Promise<unknown> {
  try {
    return ending.finish((await writing) as Parameters<ResultHandler['finish']>[0]);
  } catch (error) {
    ending.noteFailure(error);
    throw error;
  }
}

async function writeOnceParsed(
  method: Method,
  given: unknown,
  parsing: PromiseLike<Parsed>,
  options: CallOptions,
): Promise<unknown> {
  // The schema may still fail after an invalid `timeoutMs` has ended the call. That must not be an
  // unhandled rejection.
  watch(parsing, () => {});
  const time = new CallTime(method.access.owner.timing, withRetry(options));
  const { value } = await time.untilParsed(parsing);
  return await writeParsed(method, given, value, time.rest());
}
