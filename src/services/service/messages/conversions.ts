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

/** The entries of Maps and Sets, so that each is listed once. */
type Lists = Map<Map<unknown, unknown> | Set<unknown>, unknown[]>;

/** A field that is tried alone costs a run of the schema. These limit the runs for a message. */
const trialLimits = { countMax: 64, charsMax: 524_288 } as const;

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
  const secondOutput = yield* outputIfValid(schema, texts.output);
  if (secondOutput !== undefined) return changedIn(secondOutput, all);
  // The schema rejects some part of its own output, as it may if that has another type now. So it
  // gets its input again, with only some of the conversions.
  const outputWith = (some: readonly Conversion[]): Parsing<unknown> =>
    outputIfValid(schema, encodeValue(withConversions(decodeValue(texts.input), some)));
  const { countMax, charsMax } = trialLimits;
  const trialCount = Math.min(countMax, Math.floor(charsMax / texts.input.length));
  const alike = withoutMoved(all.filter(keepsType));
  if (alike.length > 0) {
    const output = yield* outputWith(alike);
    if (output === undefined) {
      // The message fails in any case, and this only finds the value that its error names.
      for (const field of fieldsOf(alike).slice(0, trialCount)) {
        const path = changedIn(yield* outputWith(field), field);
        if (path !== undefined) return path;
      }
      return [];
    }
    const path = changedIn(output, alike);
    if (path !== undefined) return path;
  }
  for (const field of fieldsOf(all.filter((each) => !keepsType(each))).slice(0, trialCount)) {
    const output = yield* outputWith(field);
    const path = output === undefined ? undefined : changedIn(output, field);
    if (path !== undefined) return path;
  }
  return undefined;
}

/** The path of the first conversion whose value is another in a second output. */
function changedIn(
  secondOutput: unknown,
  conversions: readonly Conversion[],
): readonly string[] | undefined {
  const lists: Lists = new Map();
  const isChanged = ({ path, output }: Conversion): boolean =>
    !isDeepStrictEqual(valueAt(secondOutput, path, lists), output);
  return conversions.find(isChanged)?.path;
}

function keepsType({ input, output }: Conversion): boolean {
  return typeOf(input) === typeOf(output);
}

/** Leaves out the values that have only changed places, as in a list that the schema sorts. */
function withoutMoved(conversions: readonly Conversion[]): Conversion[] {
  const groups = Map.groupBy(conversions, ({ path }) => path.join('.').replace(/\b\d+\b/g, ''));
  const sorted = (group: readonly Conversion[], side: 'input' | 'output'): string[] =>
    group.map((each) => encodeValue(each[side])).sort();
  return [...groups.values()]
    .filter((group) => !isDeepStrictEqual(sorted(group, 'input'), sorted(group, 'output')))
    .flat();
}

/**
 * Groups the values that change alike at one place in the items of a list, which share a schema.
 * Dates come last, because a message may have many, and they are seldom converted any further.
 */
function fieldsOf(conversions: readonly Conversion[]): Conversion[][] {
  const nameOf = ({ path, input, output }: Conversion): string =>
    path.join('.').replace(/\b\d+\b/, '') + typeOf(input) + typeOf(output);
  const rankOf = ([first]: readonly Conversion[]): number => Number(first?.output instanceof Date);
  const fields = [...Map.groupBy(conversions, nameOf).values()];
  return fields.sort((one, other) => rankOf(one) - rankOf(other));
}

/** The output as a receiver would get it, and so comparable with the first. */
function* outputIfValid(schema: Schema | undefined, text: string): Parsing<unknown> {
  try {
    return decodeValue(encodeValue(yield* outputOf(schema, decodeValue(text))));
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
      // A value that the schema has removed cannot be converted again.
      if (after !== undefined && !isDeepStrictEqual(before, after))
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

/** The input, in which some values are converted already. It is changed in place. */
function withConversions(input: unknown, conversions: readonly Conversion[]): unknown {
  const root = [input];
  const lists: Lists = new Map();
  for (const { path, output } of conversions) {
    const names = ['0', ...path];
    const owner = listedParts(valueAt(root, names.slice(0, -1), lists), lists);
    Object.defineProperty(owner, names.at(-1) as string, { value: output });
  }
  for (const [collection, parts] of lists) {
    collection.clear();
    for (const part of parts)
      if (collection instanceof Set) collection.add(part);
      else collection.set(...(part as [unknown, unknown]));
  }
  return root[0];
}

function valueAt(root: unknown, path: readonly string[], lists: Lists): unknown {
  return path.reduce((value, name) => propertyOf(listedParts(value, lists), name), root);
}

function listedParts(value: unknown, lists: Lists): unknown {
  if (!(value instanceof Map || value instanceof Set)) return value;
  return lists.getOrInsertComputed(value, () => [...value]);
}
