// Converts strings in a plain JSON input to `Date` or `bigint` where the schema expects those
// types, which JSON lacks. The strings have the same form as in results: ISO 8601, or decimal
// digits. Standard Schema does not expose types, so the input is validated first: the issues that
// Zod and Valibot report say which type was expected, and where.

import { isKommanderError } from '../../base/errors.ts';
import type { AuthorizedCall } from './access.ts';

type Container = Record<PropertyKey, unknown>;

interface Issue {
  readonly expected?: unknown;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[];
}

/**
 * Validates and authorizes an input with `authorize`. If validation fails on strings that stand for
 * dates or bigints, it converts them and tries once more. @throws as `authorize`
 */
export async function authorizeJsonInput(
  given: unknown,
  authorize: (given: unknown) => AuthorizedCall | Promise<AuthorizedCall>,
): Promise<AuthorizedCall> {
  try {
    return await authorize(given);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
    const { issues = [] } = Object(error.cause) as { readonly issues?: readonly Issue[] };
    const root = { given };
    if (issues.filter((issue) => tryConvert(root, issue)).length === 0) throw error;
    return await authorize(root.given);
  }
}

function tryConvert(root: Container, { expected, path = [] }: Issue): boolean {
  let container = root;
  let key: PropertyKey = 'given';
  for (const step of path) {
    container = Object(container[key]) as Container;
    key = typeof step === 'object' ? step.key : step;
    if (!Object.hasOwn(container, key)) return false;
  }
  const text = container[key];
  const value = typeof text === 'string' ? converted(text, expected) : undefined;
  return value !== undefined && Reflect.set(container, key, value);
}

/** The length is bounded, because converting digits takes more than linear time. */
export const bigintPattern: RegExp = /^-?\d{1,1000}$/;
/** The zone is required, or the time would depend on the node's zone. */
const timePattern = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)$/;

function converted(text: string, expected: unknown): Date | bigint | undefined {
  if (expected === 'bigint') return bigintPattern.test(text) ? BigInt(text) : undefined;
  const day = expected === 'date' || expected === 'Date' ? timePattern.exec(text)?.[1] : undefined;
  // `Date` would read February 30 as a day in March.
  return day && new Date(day).toJSON()?.startsWith(day) ? new Date(text) : undefined;
}
