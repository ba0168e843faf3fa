// Finds the fields that `initial` has and another state lacks. A command that increments such a
// missing field would store NaN.

/** Where a field is, from the state down, and what `initial` gives it. */
export interface AbsentField {
  readonly path: readonly string[];
  readonly value: unknown;
}

/** How many objects are examined. The bound is needed because `initial` may return a cycle. */
export const objectsMax = 256;

/** Looks into nested objects, but not into lists and maps, whose entries are data. */
export function absentFields(initial: object, state: object): AbsentField[] {
  const absent: AbsentField[] = [];
  const pairs = [{ path: [] as string[], wanted: initial as unknown, found: state as unknown }];
  for (const { path, wanted, found } of pairs) {
    if (!hasFields(wanted) || !hasFields(found)) continue;
    for (const [name, value] of Object.entries(wanted)) {
      if (value === undefined) continue;
      if (!(name in found)) absent.push({ path: [...path, name], value });
      else if (hasFields(value) && pairs.length < objectsMax)
        pairs.push({ path: [...path, name], wanted: value, found: found[name] });
    }
  }
  return absent;
}

/** Whether it is an object whose keys are fields, unlike those of a list or a map. */
export function hasFields(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]';
}

/**
 * Moves the listed fields that `state` lacks into it from `initial`. The entries of a Map stay out
 * of a state that is divided by key, because this partition may not own them.
 *
 * @returns how many it has moved
 */
export function fillAbsent(
  initial: object,
  state: object,
  { fields, isKeyed }: { readonly fields: ReadonlySet<string>; readonly isKeyed: boolean },
): number {
  let count = 0;
  for (const { path, value } of absentFields(initial, state)) {
    if (!fields.has(path.join('.')) || (isKeyed && (value as Map<never, never>)?.size !== 0))
      continue;
    const owner = path
      .slice(0, -1)
      .reduce((object, name) => Reflect.get(object, name) as object, state);
    const field = { value, writable: true, enumerable: true, configurable: true };
    if (Reflect.defineProperty(owner, path.at(-1) as string, field)) count += 1;
  }
  return count;
}
