// Assertions check the invariants of this program, in production too. A failed one is a bug of this
// program, never bad input: that gets a typed `KommanderError` (errors.ts).

import { recogniseCopies } from './copies.ts';

/** Thrown when an invariant is broken. The replica stops instead of diverging from the others. */
export class AssertionError extends Error {
  override readonly name = 'AssertionError';
}
recogniseCopies(AssertionError, 'AssertionError');

/**
 * Checks a rule.
 *
 * @param rule the rule in words, stated positively
 * @throws AssertionError when `condition` is false
 */
export function assert(condition: boolean, rule: string): asserts condition {
  if (!condition) throw new AssertionError(`broken rule: ${rule}`);
}

/**
 * Returns `value`, which cannot be undefined here.
 *
 * @param why why the value is there, in words
 */
export function must<T>(value: T | undefined, why: string): T {
  if (value === undefined) throw new AssertionError(`broken rule: ${why}`);
  return value;
}

/** Ends a switch over a closed union: the compiler proves that no case is missing. */
export function unreachable(value: never): never {
  throw new AssertionError(`broken rule: every case is handled (got ${JSON.stringify(value)})`);
}
