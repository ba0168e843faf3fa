// Lets plain JSON give a `Date` or a `bigint` in the form that results have. Standard Schema does
// not expose types, but the validation issues of Zod and Valibot say which type was expected, and
// where.

import { isKommanderError } from '../../base/errors.ts';
import type { Admitted } from './access.ts';

type Holder = Record<PropertyKey, unknown>;

interface Issue {
  readonly expected?: unknown;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[];
}

/** Admits an input, if need be a second time with such texts converted. @throws as `admit` */
export async function admitPlain(
  given: unknown,
  admit: (given: unknown) => Admitted | Promise<Admitted>,
): Promise<Admitted> {
  try {
    return await admit(given);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
    const { issues = [] } = Object(error.cause) as { readonly issues?: readonly Issue[] };
    const root = { given };
    if (issues.filter((issue) => tryConvert(root, issue)).length === 0) throw error;
    return await admit(root.given);
  }
}

function tryConvert(root: Holder, { expected, path = [] }: Issue): boolean {
  let holder = root;
  let key: PropertyKey = 'given';
  for (const step of path) {
    holder = Object(holder[key]) as Holder;
    key = typeof step === 'object' ? step.key : step;
    if (!Object.hasOwn(holder, key)) return false;
  }
  const text = holder[key];
  const value = typeof text === 'string' ? converted(text, expected) : undefined;
  return value !== undefined && Reflect.set(holder, key, value);
}

/** The length is bounded, because converting digits takes more than linear time. */
export const bigintPattern: RegExp = /^-?\d{1,1000}$/;
/** The zone is required, or the time would depend on the node's zone. */
const timePattern = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)$/;

function converted(text: string, expected: unknown): Date | bigint | undefined {
  if (expected === 'bigint') return bigintPattern.test(text) ? BigInt(text) : undefined;
  const day = expected === 'date' || expected === 'Date' ? timePattern.exec(text)?.[1] : undefined;
  // `Date` would take February 30 for a day in March.
  return day && new Date(day).toJSON()?.startsWith(day) ? new Date(text) : undefined;
}
