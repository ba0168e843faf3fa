// The outcome of a command is its result or a failure. The node treats both as results, so a
// failure too is cached for retried writes and sent to other nodes. Only on the caller's side
// (`resultOf`) does a failure become a thrown error.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { recogniseCopies } from '../../base/copies.ts';
import {
  type ErrorCode,
  type ErrorDetails,
  isErrorCode,
  isErrorDetails,
  isKommanderError,
  UntypedKommanderError,
} from '../../base/errors.ts';
import type { Codec } from '../../ports/state-machine.ts';
import { jsonIn } from '../data/json-codec.ts';
import { deserializeCause, type StoredValue, serializeCause } from './kept-cause.ts';
import { errorClassOf, propertyOf, reasonOf } from './thrown.ts';

interface ErrorFacts {
  readonly code: ErrorCode;
  readonly message: string;
  readonly details: ErrorDetails;
  /** The plain data of what was thrown. Older stored outcomes lack it. */
  readonly cause?: StoredValue | undefined;
  /** The command has thrown, and has changed nothing. Older stored outcomes lack it. */
  readonly isUndone?: true;
}

/** Where a program is wrong: in `apply`, in its result, or in an entry that is no command. */
export type Bug = 'apply' | 'result' | 'entry';

/** The outcome of a failed command. Clients on the network get it as `{ "error": … }`. */
export class Failure {
  readonly error: ErrorFacts;
  /** The thrown value with its class and stack, or the value rebuilt from `error.cause`. */
  readonly #cause: unknown;

  constructor(error: ErrorFacts, cause?: unknown) {
    this.error = error;
    this.#cause = cause;
  }

  /** @param isOfBatch other commands of the call may have taken effect */
  toError(isOfBatch: boolean): Error {
    const { message, code, details } = this.error;
    const options = { code, details, cause: this.#cause };
    return new UntypedKommanderError(
      message,
      isOfBatch ? { ...options, mayHaveCommitted: true } : options,
    );
  }
}
recogniseCopies(Failure, 'Failure');

/**
 * A `KommanderError` keeps its code; anything else becomes COMMAND_FAILED. It never throws.
 *
 * @param bug undefined for a refusal
 * @param isUndone the store has rolled back what the command changed
 */
export function failureOf(what: string, thrown: unknown, bug?: Bug, isUndone = false): Failure {
  const reason = reasonOf(thrown);
  const facts: ErrorFacts = kommanderErrorFactsOf(thrown) ?? {
    code: 'COMMAND_FAILED',
    message: `${what}: ${reason}${bug === 'apply' ? bugNote(thrown, isUndone) : ''}`,
    details: bug === undefined ? { reason } : { reason, bug },
    ...(isUndone && { isUndone }),
  };
  return new Failure({ ...facts, cause: serializeCause(thrown) }, thrown);
}

/** The code of a `KommanderError`; undefined for any other value. It never throws. */
export function codeOf(thrown: unknown): ErrorCode | undefined {
  const isOwn = errorClassOf(thrown) !== undefined && isKommanderError(thrown);
  const code = isOwn ? propertyOf(thrown, 'code') : undefined;
  return isErrorCode(code) ? code : undefined;
}

function kommanderErrorFactsOf(thrown: unknown): ErrorFacts | undefined {
  const code = codeOf(thrown);
  if (code === undefined) return undefined;
  // The copy is bounded, and later changes of the state do not reach it.
  const details = deserializeCause(serializeCause(propertyOf(thrown, 'details')));
  return isErrorDetails(details) ? { code, message: reasonOf(thrown), details } : undefined;
}

function bugNote(thrown: unknown, isUndone: boolean): string {
  const changes = isUndone ? 'the command was undone' : 'what the command changed until then stays';
  return ` (a ${errorClassOf(thrown)} is a bug, not a refusal; ${changes})`;
}

/** The result of a command, or those of a batch. @throws the first failure */
export function resultOf<Result>(outcome: unknown): Result {
  // Fast path: `instanceof Failure` is slow, as it also recognises other copies of the package.
  if (typeof outcome !== 'object') return outcome as Result;
  const failure: unknown = Array.isArray(outcome)
    ? outcome.find((each) => each instanceof Failure)
    : outcome;
  if (failure instanceof Failure) throw failure.toError(failure !== outcome);
  return outcome as Result;
}

const tags = { result: 0, failure: 1 } as const;

/** Encodes a tag of one byte, then the result with `results`, or the failure as JSON. */
export function outcomeCodec(results: Codec<unknown>): Codec<unknown> {
  return {
    encode: (outcome) =>
      outcome instanceof Failure
        ? tagged(tags.failure, utf8Bytes(JSON.stringify(outcome.error)))
        : tagged(tags.result, results.encode(outcome)),
    decode(bytes) {
      const rest = new Uint8Array(bytes.subarray(1));
      if (bytes[0] === tags.result) return results.decode(rest);
      const facts = (jsonIn(rest) ?? {}) as Record<string, unknown>;
      const { code, message, details, cause, isUndone } = facts;
      if (
        bytes[0] === tags.failure &&
        isErrorCode(code) &&
        typeof message === 'string' &&
        isErrorDetails(details)
      )
        return new Failure(
          {
            code,
            message,
            details,
            cause: cause as StoredValue,
            ...(isUndone === true && { isUndone }),
          },
          deserializeCause(cause),
        );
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
