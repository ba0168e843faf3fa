// Constructors for the objects that every write creates, and the test for an object.

/** What a constructor may set. */
export type Unfinished<Result> = { -readonly [Key in keyof Result]: Result[Key] };

/**
 * Makes `fill` a constructor of plain objects, which cannot be told from the objects of a literal.
 *
 * V8 watches how many objects of a literal survive a collection. If most survive, V8 allocates all
 * later ones in the old generation, where dead objects keep young ones alive until a full
 * collection. Entries survive because they wait for the disk: with literals a write took a quarter
 * to a third more CPU time. What `new` creates is always allocated young.
 */
export function plainConstructor<Fields extends readonly unknown[], Result extends object>(
  fill: (this: Unfinished<Result>, ...fields: Fields) => void,
): new (
  ...fields: Fields
) => Result {
  fill.prototype = Object.prototype;
  return fill as unknown as new (
    ...fields: Fields
  ) => Result;
}

const oneItem: readonly unknown[] = [undefined];

/** `[item]`, but always allocated in the young generation; see `plainConstructor`. */
export function listOf<Item>(item: Item): readonly Item[] {
  const list = oneItem.slice() as Item[];
  list[0] = item;
  return list;
}

/** Whether `value` is an object or an array, and not `null`. */
export function isObject(value: unknown): value is Readonly<Record<PropertyKey, unknown>> {
  return typeof value === 'object' && value !== null;
}
