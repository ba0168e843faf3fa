// Runs a call of a service that has been validated and authorized (`access.ts`), with the very
// input that the token's check and `authorize` have seen.

import { parse } from 'devalue';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { errorFields, type HttpErrorBody } from '../../base/http-errors.ts';
import { unpackInput } from '../../client/protocol/values.ts';
import { checkJsonFits } from '../../net/index.ts';
import type { WorkOptions, WriteOptions } from '../../node/shared/api/calls.ts';
import type { RoutedCommit } from '../../node/shared/api/routing.ts';
import { writeParsed } from '../../node-services/calls/commands.ts';
import { askQuery } from '../../node-services/calls/queries.ts';
import { orInvalidInput } from '../../node-services/calls/service-access.ts';
import { ownHeapLimit } from '../../ports/process-limits.ts';
import { Failure } from '../../services/commands/outcome.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import { scopedOptions, writeTimeoutMs } from '../idempotency.ts';
import { type AuthorizedCall, checkAuthorized } from './access.ts';

/** A part that an input uses repeatedly is copied each time when the call is encoded. */
const inputValuesMax = ownHeapLimit() / 128;

/** Decodes a string that `packValue` has made. @throws INVALID_ARGUMENT, BODY_TOO_LARGE */
export function decodeInput(text: string): unknown {
  checkJsonFits(text);
  return orInvalidInput(unpackInput, text, parse, inputValuesMax);
}

/** @returns the commit, whose result may be a `Failure` @throws as `replicate` */
export function runCommand(
  authorized: AuthorizedCall,
  idempotency: WriteOptions,
  waitForMessages: boolean | undefined,
): Promise<RoutedCommit> {
  const { caller, rawInput, input, key } = authorized;
  // A schema may generate the command's key, for example as a random default. With an idempotency
  // key, the node may run that schema again, so that all retries reach the same partition
  // (`drawn-keys.ts`). Each run is a "draw". If the chosen draw has another key than the authorized
  // one, the call is authorized again.
  const method: AuthorizedCall['method'] = {
    ...authorized.method,
    checkDraw: (draw) => checkAuthorized({ ...authorized, input: draw.input, key: draw.key }),
  };
  const options = {
    timeoutMs: writeTimeoutMs,
    ...scopedOptions(caller, key, idempotency),
    ...(waitForMessages && { waitForMessages }),
  };
  const startMs = method.counter.begin();
  return (writeParsed(method, rawInput, input, options) as Promise<RoutedCommit>).then((commit) => {
    countOutcome(method, startMs, commit.result);
    return commit;
  }, method.counter.fail);
}

export function countOutcome(
  { counter }: AuthorizedCall['method'],
  startMs: number | undefined,
  outcome: unknown,
): void {
  counter.end(startMs, outcome instanceof Failure ? outcome.error : undefined);
}

/**
 * @param willBeRetried whether the client retries the call after this error; only the retry is then
 * counted
 * @throws REQUEST_REFUSED, and as `askQuery`
 */
export async function runQuery(
  { method, rawInput, input }: AuthorizedCall,
  options: WorkOptions,
  willBeRetried?: (error: unknown) => boolean,
): Promise<unknown> {
  const { counter, operation } = method;
  const startMs = counter.begin();
  try {
    const answer = await askQuery(method, rawInput, options, { value: input });
    counter.end(startMs);
    return answer;
  } catch (error) {
    if (willBeRetried?.(error) !== true) counter.noteFailure(error, startMs);
    if (isKommanderError(error) || operation.options?.combine === undefined) throw error;
    throw queryFailed(`combine has thrown: ${reasonOf(error)}`);
  }
}

/** The refusal of a query, with its details as `cause`. @throws any other error */
export function refusalIn(
  error: unknown,
  pack: (value: unknown) => string,
): HttpErrorBody & { readonly cause?: string } {
  if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
  const { cause } = error;
  return { ...errorFields(error), ...(cause !== undefined && { cause: answerText(cause, pack) }) };
}

/** The answer of a query as text. @throws REQUEST_REFUSED */
export function answerText(answer: unknown, pack: (value: unknown) => string): string {
  try {
    return pack(answer);
  } catch (error) {
    throw queryFailed(`its answer cannot be sent: ${reasonOf(error)}`);
  }
}

/**
 * Returns a command's result as an encoded string, or its error as an object. Only a refusal
 * (`context.refuse`) has its details as `cause`.
 */
export function encodeCommandOutcome(
  outcome: unknown,
  { partitionId, index }: RoutedCommit,
  pack: (value: unknown) => string,
): string | (HttpErrorBody & { readonly cause?: string }) {
  const error = outcome instanceof Failure ? (outcome.toError(false) as KommanderError) : undefined;
  try {
    if (error === undefined) return pack(outcome);
    const hasCause = error.code === 'COMMAND_REFUSED' && error.cause !== undefined;
    return { ...errorFields(error), ...(hasCause && { cause: pack(error.cause) }) };
  } catch (thrown) {
    const message = `the command took effect, but its result cannot be sent: ${reasonOf(thrown)}`;
    const details = { partitionId, index };
    return errorFields(
      error ?? new KommanderError(message, { code: 'RESULT_UNAVAILABLE', details }),
    );
  }
}

export function queryFailed(reason: string): KommanderError {
  const details = { reason };
  return new KommanderError(`the query failed: ${reason}`, { code: 'REQUEST_REFUSED', details });
}
