// Finds the messages that a schema would convert a second time. A command's schema may convert its
// input, say from euros to cents. If the command sends that value on, the receiver's schema may
// convert it again. A number does not show its unit, so only the simple case is caught: the message
// has the sender's own value under the same name, and both schemas convert it alike
// (docs/internals/messages.md#schemas).

import { isDeepStrictEqual } from 'node:util';
import { isObject } from '../../../base/plain-object.ts';
import { isThenable } from '../../../base/thenables.ts';
import { type Parsed, parsed, type Schema } from '../../commands/schema.ts';
import { propertyOf } from '../../commands/thrown.ts';
import { decodeValue, encodeValue } from '../formats.ts';
import { inputOf, type Origin } from './origins.ts';

/**
 * A generator that runs schemas. It yields the promise of an asynchronous schema, and is resumed
 * with that promise's result.
 */
export type Parsing<Result> = Generator<PromiseLike<Parsed>, Result, Parsed>;

/** A value of the input that its schema has replaced by another of the same type. */
interface Conversion {
  readonly path: readonly string[];
  readonly input: unknown;
  readonly output: unknown;
}

/** How many converted fields of one message are examined. */
const conversionsMax = 64;

/** Throws what `parsed` throws. */
export function* outputOf(schema: Schema | undefined, senderInput: unknown): Parsing<unknown> {
  const outcome = parsed(schema, senderInput);
  return (isThenable(outcome) ? yield outcome : outcome).value;
}

/**
 * The path of a value that the message passes on from its sender's input, and that the receiver's
 * schema converts as the sender's does.
 *
 * @param texts the message's input and the schema's output, by `encodeValue`
 * @param origin the command that has sent the message, with the input that it was given
 */
export function* secondConversion(
  schema: Schema | undefined,
  texts: { readonly input: string; readonly output: string },
  origin: Origin,
): Parsing<readonly string[] | undefined> {
  const conversions = yield* unrepeatableConversions(schema, texts);
  if (conversions.length === 0) return undefined;
  const [sent, senderInput] = [decodeValue(texts.input), inputOf(origin)];
  const senderSchema = origin.version.commands.get(origin.command)?.options?.input;
  const senderConversions = conversionsBetween(
    senderInput,
    yield* outputIfValid(senderSchema, encodeValue(senderInput)),
  );
  for (const { path, input, output } of conversions) {
    const isSame = (other: Conversion): boolean =>
      other.path.at(-1) === path.at(-1) &&
      isDeepStrictEqual([other.input, other.output], [input, output]) &&
      agreeInSharedFields(
        valueAt(sent, path.slice(0, -1)),
        valueAt(senderInput, other.path.slice(0, -1)),
      );
    if (senderConversions.some(isSame)) return path;
  }
  return undefined;
}

/** Throws what the schema throws. @param input by `encodeValue` */
export function* convertsUnrepeatably(schema: Schema | undefined, input: string): Parsing<boolean> {
  const output = encodeValue(yield* outputOf(schema, decodeValue(input)));
  return (yield* unrepeatableConversions(schema, { input, output })).length > 0;
}

/**
 * The conversions that are not idempotent, unlike trimming or a default. Each converted value is
 * put into the input, and the schema runs again, to see whether it changes once more.
 */
function* unrepeatableConversions(
  schema: Schema | undefined,
  texts: { readonly input: string; readonly output: string },
): Parsing<Conversion[]> {
  if (texts.input === texts.output) return [];
  const all = conversionsBetween(decodeValue(texts.input), decodeValue(texts.output));
  // The items of a list share a schema, so one item stands for all.
  const byField = new Map(all.map((each) => [each.path.join('.').replace(/\b\d+\b/g, ''), each]));
  const conversions: Conversion[] = [];
  for (const conversion of [...byField.values()].slice(0, conversionsMax)) {
    // Each conversion is tried alone, because a schema may reject other parts of its own output.
    const secondOutput = yield* outputIfValid(schema, withConversion(texts.input, conversion));
    if (!isDeepStrictEqual(valueAt(secondOutput, conversion.path), conversion.output))
      conversions.push(conversion);
  }
  return conversions;
}

/**
 * Whether two objects are equal in all fields that they share. This guards against a constant that
 * equals the sender's value by chance.
 */
function agreeInSharedFields(one: unknown, other: unknown): boolean {
  if (!isObject(one) || !isObject(other)) return true;
  return Object.entries(one).every(
    ([name, value]) => !Object.hasOwn(other, name) || isDeepStrictEqual(value, other[name]),
  );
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
    if (typeOf(before) !== typeOf(after)) continue;
    if (!isComparedByParts(before, after)) {
      if (!isDeepStrictEqual(before, after))
        conversions.push({ path, input: before, output: after });
    } else if (!seen.has(before)) {
      seen.add(before);
      for (const [name, value] of Object.entries(before))
        pairs.push({ path: [...path, name], input: value, output: propertyOf(after, name) });
    }
  }
  return conversions;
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
