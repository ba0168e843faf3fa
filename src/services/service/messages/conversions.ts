// Finds the messages that a schema may convert a second time. A command's schema may convert its
// input, say from euros to cents. If the command sends that value on, the receiver's schema would
// convert it again. A number does not show its unit, so no message passes a schema that would
// change its own result (docs/internals/messages.md#schemas).

import { isDeepStrictEqual } from 'node:util';
import { isThenable } from '../../../base/thenables.ts';
import { type Parsed, parsed, type Schema } from '../../commands/schema.ts';
import { propertyOf } from '../../commands/thrown.ts';
import { decodeValue, encodeValue } from '../formats.ts';

/**
 * A generator that runs schemas. It yields the promise of an asynchronous schema, and is resumed
 * with that promise's result.
 */
export type Parsing<Result> = Generator<PromiseLike<Parsed>, Result, Parsed>;

/** A value of the input that its schema has replaced by another. */
interface Conversion {
  readonly path: readonly string[];
  readonly input: unknown;
  readonly output: unknown;
}

/** How many converted fields of one message are tried alone. */
const conversionsMax = 64;

/** Throws what `parsed` throws. */
export function* outputOf(schema: Schema | undefined, senderInput: unknown): Parsing<unknown> {
  const outcome = parsed(schema, senderInput);
  return (isThenable(outcome) ? yield outcome : outcome).value;
}

/** Throws what the schema throws. @param input by `encodeValue` */
export function* convertsUnrepeatably(schema: Schema | undefined, input: string): Parsing<boolean> {
  const output = encodeValue(yield* outputOf(schema, decodeValue(input)));
  return (yield* unrepeatablePath(schema, { input, output })) !== undefined;
}

/**
 * The path of a value that the schema has converted, and would change once more, unlike one that it
 * has trimmed.
 *
 * @param texts the message's input and the schema's output, by `encodeValue`
 */
export function* unrepeatablePath(
  schema: Schema | undefined,
  texts: { readonly input: string; readonly output: string },
): Parsing<readonly string[] | undefined> {
  if (texts.input === texts.output) return undefined;
  const all = conversionsBetween(decodeValue(texts.input), decodeValue(texts.output));
  if (all.length === 0) return undefined;
  const differsIn = (secondOutput: unknown, { path, output }: Conversion): boolean =>
    !isDeepStrictEqual(valueAt(secondOutput, path), output);
  const secondOutput = yield* outputIfValid(schema, texts.output);
  if (secondOutput !== undefined) return all.find((each) => differsIn(secondOutput, each))?.path;
  // The schema rejects some part of its own output, so each conversion that keeps the type is tried
  // alone. The items of a list share a schema, so one item stands for all.
  const alike = all.filter(({ input, output }) => typeOf(input) === typeOf(output));
  const byField = new Map(alike.map((each) => [each.path.join('.').replace(/\b\d+\b/g, ''), each]));
  for (const each of [...byField.values()].slice(0, conversionsMax))
    if (
      differsIn(
        yield* outputIfValid(schema, encodeValue(withConversion(decodeValue(texts.input), each))),
        each,
      )
    )
      return each.path;
  return undefined;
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
  const conversions: Conversion[] = [];
  const pairs = [{ path: [] as string[], input, output }];
  // Data may have cycles.
  const seen = new Set<object>();
  for (const { path, input: before, output: after } of pairs) {
    if (!isComparedByParts(before, after)) {
      if (!isDeepStrictEqual(before, after))
        conversions.push({ path, input: before, output: after });
    } else if (!seen.has(before)) {
      seen.add(before);
      const parts = partsOf(after);
      for (const [name, value] of Object.entries(partsOf(before)))
        pairs.push({ path: [...path, name], input: value, output: propertyOf(parts, name) });
    }
  }
  return conversions;
}

function isComparedByParts(one: unknown, other: unknown): one is object {
  if (typeOf(one) !== typeOf(other)) return false;
  const parts = partsOf(one);
  if (Array.isArray(parts)) return parts.length === (partsOf(other) as unknown[]).length;
  return typeOf(one) === typeOf({});
}

/** A Map or Set is treated as the list of its entries. */
function partsOf<Value>(value: Value): Value | unknown[] {
  return value instanceof Map || value instanceof Set ? [...value] : value;
}

function typeOf(value: unknown): string {
  return Object.prototype.toString.call(value);
}

/** The input, in which one value is converted already. It may be changed. */
function withConversion(input: unknown, conversion: Conversion, depth = 0): unknown {
  const name = conversion.path[depth];
  if (name === undefined) return conversion.output;
  const parts = partsOf(input);
  const value = withConversion(propertyOf(parts, name), conversion, depth + 1);
  Object.defineProperty(parts, name, { value });
  if (input instanceof Map) return new Map(parts as [unknown, unknown][]);
  return input instanceof Set ? new Set(parts as unknown[]) : parts;
}

function valueAt(root: unknown, path: readonly string[]): unknown {
  return path.reduce((value, name) => propertyOf(partsOf(value), name), root);
}
