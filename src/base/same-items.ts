// Compares two lists, such as the names of the columns of two rows.

/** Whether `other` exists, and has the identical items in the same order. */
export function hasSameItems<Item>(
  one: readonly Item[],
  other: readonly Item[] | undefined,
): boolean {
  return one.length === other?.length && one.every((item, at) => item === other[at]);
}
