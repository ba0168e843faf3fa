// Reads the options of an operator's request from its JSON body. Only their shape is checked here;
// the node checks their values.

import * as v from 'valibot';
import { invalidArgument } from '../../base/errors.ts';
import { jsonOf, parseQuery, type RouteContext } from '../../net/index.ts';
import { jsonBytesMax } from '../limits.ts';

/** A field that may be left out. */
type Field<Value> = v.ExactOptionalSchema<v.GenericSchema<Value>, undefined>;

export const someNumber: Field<number> = v.exactOptional(v.number('a number'));
export const someFlag: Field<boolean> = v.exactOptional(v.boolean('true or false'));
export const someText: Field<string> = v.exactOptional(v.string('a string'));

/** For `safeParse`: the issues of all items of a long list could fill the heap. */
export const firstIssue = { abortEarly: true } as const;

/**
 * The fields of the body, which may be empty, and the signal of the request.
 * @throws INVALID_ARGUMENT
 */
export async function optionsOf<Fields extends v.ObjectEntries>(
  context: RouteContext,
  fields: Fields,
  bytesMax: number = jsonBytesMax,
): Promise<v.InferOutput<v.StrictObjectSchema<Fields, undefined>> & { signal: AbortSignal }> {
  parseQuery(context.query, []);
  const body = await context.readBody(bytesMax);
  const given = body.byteLength === 0 ? {} : jsonOf(body);
  // The schema would accept an empty list as an object.
  const parsed = v.safeParse(
    v.strictObject(fields),
    Array.isArray(given) ? undefined : given,
    firstIssue,
  );
  if (parsed.success) return { ...parsed.output, signal: context.signal };
  const [{ type, path, message }] = parsed.issues;
  throw invalidArgument(
    'body',
    type === 'strict_object'
      ? `the body must be a JSON object with no other fields than ${Object.keys(fields).join(', ')}`
      : `"${String(path?.[0].key)}" must be ${message}`,
  );
}
