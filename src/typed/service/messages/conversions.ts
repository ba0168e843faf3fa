// Finds the messages that a schema might convert a second time. A command gets its input converted,
// say from euros to cents, and may pass it on, at once or by way of a timer or the state. Nothing
// tells such a number from one in euros, so a message fails if the command that has sent it
// converts in the same way as its receiver (docs/internals/messages.md#schemas).

import { isDeepStrictEqual } from 'node:util';
import { isObject } from '../../../base/plain-object.ts';
import { isThenable } from '../../../base/thenables.ts';
import { isSchema, type Parsed, parsed, type Schema } from '../../commands/schema.ts';
import { propertyOf } from '../../commands/thrown.ts';
import { decodeValue, encodeValue } from '../formats.ts';

/**
 * Work with schemas. It yields the promise of an asynchronous one, and is resumed with its result.
 */
export type Parsing<Result> = Generator<PromiseLike<Parsed>, Result, Parsed>;

/** A value of the input that its schema has replaced by another of the same type. */
export interface Conversion {
  readonly path: readonly string[];
  readonly output: unknown;
}

const searchLimits = {
  /** The fields of one input whose conversions are looked at. */
  conversionsMax: 64,
  /** The objects within one schema that are searched for inner schemas. */
  objectsMax: 2_000,
} as const;

/** Throws what `parsed` throws. */
export function* outputOf(schema: Schema | undefined, given: unknown): Parsing<unknown> {
  const outcome = parsed(schema, given);
  return (isThenable(outcome) ? yield outcome : outcome).value;
}

/**
 * The conversions that would do harm if they were made twice, unlike trimming or a default.
 * @param texts the input and the schema's output, by `encodeValue`
 */
export function* unrepeatableConversions(
  schema: Schema | undefined,
  texts: { readonly input: string; readonly output: string },
): Parsing<Conversion[]> {
  if (texts.input === texts.output) return [];
  const all = conversionsBetween(decodeValue(texts.input), decodeValue(texts.output));
  // The items of a list have one schema, so one of them stands for all.
  const byField = new Map(all.map((each) => [each.path.join('.').replace(/\b\d+\b/g, ''), each]));
  const found: Conversion[] = [];
  for (const conversion of [...byField.values()].slice(0, searchLimits.conversionsMax)) {
    // Each is tried alone, because a schema may reject other parts of its own output.
    const again = yield* outputIfValid(schema, withConversion(texts.input, conversion));
    if (!isDeepStrictEqual(valueAt(again, conversion.path), conversion.output))
      found.push(conversion);
  }
  return found;
}

/**
 * The first of the conversions of `input` that one of these schemas, or a part of one, makes too.
 * @param schemas by the names of their commands
 */
export function* sharedConversion(
  schemas: ReadonlyMap<Schema, string>,
  input: string,
  conversions: readonly Conversion[],
): Parsing<{ readonly path: readonly string[]; readonly command: string } | undefined> {
  for (const { path, output } of conversions)
    for (let depth = 0; depth <= path.length; depth++) {
      const given = encodeValue(valueAt(decodeValue(input), path.slice(0, depth)));
      for (const [schema, command] of schemas) {
        const made = yield* outputIfValid(schema, given);
        if (isDeepStrictEqual(valueAt(made, path.slice(depth)), output)) return { path, command };
      }
    }
  return undefined;
}

/** A schema and those within it, such as the schemas of its fields. */
export function partsOf(schema: Schema): Schema[] {
  const objects = new Set<object>([schema]);
  // Zod 3 shows the fields of an object only through the inherited getter `shape`.
  for (const object of objects)
    for (const name of [...Object.keys(object), 'shape']) {
      const value = propertyOf(object, name);
      if (objects.size < searchLimits.objectsMax && (isObject(value) || isSchema(value)))
        objects.add(value);
    }
  return [...objects].filter(isSchema);
}

function* outputIfValid(schema: Schema | undefined, text: string): Parsing<unknown> {
  try {
    return yield* outputOf(schema, decodeValue(text));
  } catch {
    // The schema was not made for this value, so it may throw anything.
    return undefined;
  }
}

function conversionsBetween(input: unknown, output: unknown): Conversion[] {
  const found: Conversion[] = [];
  const pairs = [{ path: [] as string[], input, output }];
  // Data may have cycles.
  const seen = new Set<object>();
  for (const { path, input: before, output: after } of pairs) {
    if (typeOf(before) !== typeOf(after)) continue;
    if (!isComparedByParts(before, after)) {
      if (!isDeepStrictEqual(before, after)) found.push({ path, output: after });
    } else if (!seen.has(before)) {
      seen.add(before);
      for (const [name, value] of Object.entries(before))
        pairs.push({ path: [...path, name], input: value, output: propertyOf(after, name) });
    }
  }
  return found;
}

function isComparedByParts(one: unknown, other: unknown): one is object {
  if (Array.isArray(one)) return one.length === (other as unknown[]).length;
  return typeOf(one) === typeOf({});
}

function typeOf(value: unknown): string {
  return Object.prototype.toString.call(value);
}

/** An encoded input in which one value is converted already. */
function withConversion(input: string, { path, output }: Conversion): string {
  const name = path.at(-1);
  if (name === undefined) return encodeValue(output);
  const root = decodeValue(input);
  Object.defineProperty(valueAt(root, path.slice(0, -1)), name, { value: output });
  return encodeValue(root);
}

function valueAt(root: unknown, path: readonly string[]): unknown {
  return path.reduce(propertyOf, root);
}
