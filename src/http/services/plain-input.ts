// Converts strings in a plain JSON input to `Date` or `bigint` where the schema expects those
// types, which JSON lacks. The strings have the same form as in results: ISO 8601, or decimal
// digits. Standard Schema does not expose types, so the input is validated first: the issues that
// Zod and Valibot report say which type was expected, and where.

import { isKommanderError } from '../../base/errors.ts';

type Container = Record<PropertyKey, unknown>;

interface Issue {
  readonly expected?: unknown;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[];
}

/**
 * Validates and authorizes an input with `authorize`. If validation fails on strings that stand for
 * dates or bigints, it converts them and tries once more.
 *
 * @param decode makes a new input each time, because a schema may change it in place
 * @throws as `authorize`
 */
export async function authorizeJsonInput<AuthorizedCall>(
  decode: () => unknown,
  authorize: (given: unknown) => AuthorizedCall | Promise<AuthorizedCall>,
): Promise<AuthorizedCall> {
  try {
    return await authorize(decode());
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
    const { issues = [] } = Object(error.cause) as { readonly issues?: readonly Issue[] };
    if (issues.length === 0) throw error;
    const root = { given: decode() };
    if (issues.filter((issue) => tryConvert(root, issue)).length === 0) throw error;
    return await authorize(root.given);
  }
}

export function isConvertible(given: unknown, issue: Issue): boolean {
  return tryConvert({ given }, issue, () => true);
}

function tryConvert(root: Container, { expected, path = [] }: Issue, set = Reflect.set): boolean {
  let container = root;
  let key: PropertyKey = 'given';
  for (const step of path) {
    container = Object(container[key]) as Container;
    key = typeof step === 'object' ? step.key : step;
    if (!Object.hasOwn(container, key)) return false;
  }
  const text = container[key];
  const value = typeof text === 'string' ? converted(text, expected) : undefined;
  return value !== undefined && set(container, key, value);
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
