// What a command has led to: its result, or a failure. To the node both are results, so a failure is kept for
// repetitions and sent to other nodes like any other. Only the typed handle turns it into a rejection.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import {
  type ErrorCode,
  type ErrorDetails,
  FreeKommanderError,
  isErrorCode,
  isErrorDetails,
  isKommanderError,
} from '../../base/errors.ts';
import type { Codec } from '../../ports/state-machine.ts';
import { jsonIn } from './json-codec.ts';

interface ErrorFacts {
  readonly code: ErrorCode;
  readonly message: string;
  readonly details: ErrorDetails;
}

/** The outcome of a command that has failed. Clients of the network get it as `{ "error": … }`. */
export class Failure {
  readonly error: ErrorFacts;
  /** What was thrown, with its stack. It is neither stored nor sent. */
  readonly #cause: unknown;

  constructor(error: ErrorFacts, cause?: unknown) {
    this.error = error;
    this.#cause = cause;
  }

  /** @param isOfBatch other commands of the call may have taken effect */
  toError(isOfBatch: boolean): Error {
    const { message, code, details } = this.error;
    const options = { code, details, cause: this.#cause };
    return new FreeKommanderError(
      message,
      isOfBatch ? { ...options, mayHaveCommitted: true } : options,
    );
  }
}

/** A `KommanderError` keeps its code; anything else becomes COMMAND_FAILED. */
export function failureOf(what: string, cause: unknown): Failure {
  if (isKommanderError(cause) && isErrorDetails(cause.details))
    return new Failure({ code: cause.code, message: cause.message, details: cause.details }, cause);
  const reason = reasonOf(cause);
  return new Failure(
    { code: 'COMMAND_FAILED', message: `${what}: ${reason}`, details: { reason } },
    cause,
  );
}

/** The message of whatever was thrown. */
export function reasonOf(thrown: unknown): string {
  const message = (thrown as Partial<Error> | undefined)?.message ?? thrown;
  return typeof message === 'string' ? message : 'an error without a message';
}

/** The result of a command, or those of a batch. @throws the first failure */
export function resultOf<Result>(outcome: unknown): Result {
  const failure: unknown = Array.isArray(outcome)
    ? outcome.find((each) => each instanceof Failure)
    : outcome;
  if (failure instanceof Failure) throw failure.toError(failure !== outcome);
  return outcome as Result;
}

const tags = { result: 0, failure: 1 } as const;

/** One byte that tells which it is, then the result in `results`, or the failure as JSON. */
export function outcomeCodec(results: Codec<unknown>): Codec<unknown> {
  return {
    encode: (outcome) =>
      outcome instanceof Failure
        ? tagged(tags.failure, utf8Bytes(JSON.stringify(outcome.error)))
        : tagged(tags.result, results.encode(outcome)),
    decode(bytes) {
      const rest = new Uint8Array(bytes.subarray(1));
      if (bytes[0] === tags.result) return results.decode(rest);
      const { code, message, details } = (jsonIn(rest) ?? {}) as Record<string, unknown>;
      if (
        bytes[0] === tags.failure &&
        isErrorCode(code) &&
        typeof message === 'string' &&
        isErrorDetails(details)
      )
        return new Failure({ code, message, details });
      throw new MalformedBytesError('neither the result nor the failure of a command');
    },
  };
}

function tagged(tag: number, rest: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(1 + rest.byteLength);
  bytes[0] = tag;
  bytes.set(rest, 1);
  return bytes;
}
