// The one error class of this library. `error-catalogue.ts` has its codes.

import { recogniseCopies } from './copies.ts';
import { type ErrorCode, errorCatalogue } from './error-catalogue.ts';
import type { ErrorDetailsOf } from './error-details.ts';
import { errorJson } from './error-json.ts';
import { withNotes } from './error-notes.ts';

export { type ErrorCode, errorCatalogue };

/** Data about one failure, as plain JSON values. */
export type ErrorDetails = Readonly<
  Record<string, string | number | boolean | undefined | readonly (string | number)[]>
>;

/** Whether a value from outside is an error code. */
export function isErrorCode(value: unknown): value is ErrorCode {
  return typeof value === 'string' && Object.hasOwn(errorCatalogue, value);
}

/** Whether a value from outside can be the details of an error. */
export function isErrorDetails(value: unknown): value is ErrorDetails {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false;
  return Object.values(value).every((field: unknown) =>
    Array.isArray(field)
      ? field.every(isTextOrNumber)
      : typeof field === 'boolean' || isTextOrNumber(field),
  );
}

function isTextOrNumber(value: unknown): boolean {
  return typeof value === 'string' || Number.isFinite(value);
}

interface ErrorOptions<Code extends ErrorCode> {
  readonly code: Code;
  readonly cause?: unknown;
  /** Overrides what the catalogue says for the code in general. */
  readonly mayHaveCommitted?: boolean;
}

/** Each code with its details. */
type TypedErrorOptions = {
  [Code in ErrorCode]: ErrorOptions<Code> &
    ([keyof ErrorDetailsOf<Code>] extends [never]
      ? { readonly details?: never }
      : Record<never, never> extends ErrorDetailsOf<Code>
        ? { readonly details?: ErrorDetailsOf<Code> }
        : { readonly details: ErrorDetailsOf<Code> });
}[ErrorCode];

/** Every failure that this library reports to its callers. */
export class KommanderError extends Error {
  override readonly name = 'KommanderError';
  readonly code: ErrorCode;
  /** `isKommanderError(error, code)` narrows this type to the details of that code. */
  readonly details: ErrorDetails;
  /** Whether the failed write may still take effect. */
  readonly mayHaveCommitted: boolean;

  /** @param message what happened, with values, then what to do */
  constructor(message: string, options: TypedErrorOptions) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = options.code;
    this.details = options.details ?? {};
    this.mayHaveCommitted =
      options.mayHaveCommitted ?? errorCatalogue[options.code].mayHaveCommitted;
  }

  /** Whether trying the same call again can succeed. */
  get retryable(): boolean {
    return errorCatalogue[this.code].retryable;
  }
}
recogniseCopies(KommanderError, 'KommanderError');
// `toJSON` is no member of the type, because the type must also fit the errors of other copies
// of the library.
Object.defineProperty(KommanderError.prototype, 'toJSON', {
  value(this: Error) {
    return errorJson(this);
  },
  writable: true,
  configurable: true,
});

/**
 * The class of every failure that this library reports, as users get it. It is `KommanderError`
 * itself, but its constructor takes untyped details: it is free of the compile-time check that they
 * fit the code. That is needed for errors that come from peers, servers, and users' adapters and
 * state machines.
 */
export const UntypedKommanderError: Omit<typeof KommanderError, 'prototype'> & {
  readonly prototype: KommanderError;
  new (
    message: string,
    options: ErrorOptions<ErrorCode> & { readonly details?: ErrorDetails },
  ): KommanderError;
} = KommanderError as never;
export type UntypedKommanderError = KommanderError;

/** The same error for a write that certainly had no effect. */
export function withoutEffect(error: KommanderError): KommanderError {
  const { code, details, cause } = error;
  return new UntypedKommanderError(error.message, {
    code,
    details,
    cause,
    mayHaveCommitted: false,
  });
}

/** The same error for a write that may have taken effect. */
export function withUnknownEffect(error: KommanderError): KommanderError {
  if (error.mayHaveCommitted) return error;
  const { code, details, cause } = error;
  const message = `${error.message}. This write was already under way, and may have committed`;
  return new UntypedKommanderError(message, { code, details, cause, mayHaveCommitted: true });
}

/**
 * Whether `error` is a `KommanderError`, of `code` when it is given, which also types its details.
 */
export function isKommanderError<Code extends ErrorCode>(
  error: unknown,
  code: Code,
): error is KommanderError & { readonly code: Code; readonly details: ErrorDetailsOf<Code> };
export function isKommanderError(error: unknown, code?: ErrorCode): error is KommanderError;
export function isKommanderError(error: unknown, code?: ErrorCode): boolean {
  return error instanceof KommanderError && (code === undefined || error.code === code);
}

/** @param what follows the option's name in the message, for example `is missing` */
export function invalidOption(option: string, what: string): KommanderError {
  const error = new KommanderError(`option ${option} ${what}`, {
    code: 'INVALID_OPTION',
    details: { option },
  });
  return withNotes(error, { ofOption: ` ${what}` });
}

/** The error for an adapter that is opened a second time. */
export function adapterReused(option: 'transport' | 'discovery'): KommanderError {
  const what = `was given to openNode before, and serves only one node, once: make a new ${option} for every call, also for a retry`;
  return withNotes(invalidOption(option, what), { isAdapterReused: true });
}

/** The error for a call or request that its caller has to correct. */
export function invalidArgument(name: string, message: string, cause?: unknown): KommanderError {
  const details = { argument: name };
  return new KommanderError(message, { code: 'INVALID_ARGUMENT', details, cause });
}

/**
 * Whether a call needs a later version of its service, and the switch to that version is blocked
 * until the deployment proceeds.
 */
export function isBlockedSwitch(error: unknown): boolean {
  return isKommanderError(error, 'MACHINE_VERSION') && error.details.reason !== undefined;
}
