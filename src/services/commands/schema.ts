// Checks input with any library that implements Standard Schema (https://standardschema.dev), such
// as zod, valibot and ArkType. Schemas run on the caller's node only, so they need not be
// deterministic.

import type { Schema, Verdict } from '../../base/operation-types.ts';
import { isObject } from '../../base/plain-object.ts';
import { isThenable } from '../../base/thenables.ts';
import { mayDropPromises, withRejectionsHandled } from './containment.ts';
import { issuesText } from './verdict.ts';

export type { Schema };

const anything: Schema = {
  '~standard': { version: 1, vendor: 'kommander', validate: (value) => ({ value }) },
};

/** A schema that only names a type, and accepts every value. */
export function unchecked<Value>(): Schema<Value> {
  return anything as Schema<Value>;
}

export function isSchema(value: unknown): value is Schema {
  // The schemas of ArkType are functions.
  if (!isObject(value) && typeof value !== 'function') return false;
  return typeof (value as Partial<Schema>)['~standard']?.validate === 'function';
}

/** An input that a schema has accepted. Boxed, to distinguish it from an async schema's promise. */
export interface Parsed {
  readonly value: unknown;
}

/** @throws an error with the schema's messages, and its `issues` */
export function parsed(schema: Schema | undefined, given: unknown): Parsed | Promise<Parsed> {
  if (schema === undefined) return { value: given };
  const standard = schema['~standard'];
  const verdict = mayDropPromises(schema)
    ? withRejectionsHandled(() => standard.validate(given))
    : standard.validate(given);
  return isThenable(verdict) ? Promise.resolve(verdict).then(accepted) : accepted(verdict);
}

function accepted(verdict: Verdict<unknown>): Parsed {
  if (verdict.issues === undefined) return verdict;
  const issues = [...verdict.issues];
  throw Object.assign(new Error(issuesText(issues)), { issues });
}
