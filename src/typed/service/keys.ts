// Notices a command of a `keyed` machine that adds or deletes the entry of another key, in a time
// that does not depend on the size of the state.

/** The entries of all Maps of a state whose key is not `key`. A Map may have numbers as keys. */
export function countOtherKeys(state: object, key: string): number {
  let count = 0;
  for (const map of state instanceof Map ? [state] : Object.values(state))
    if (map instanceof Map) count += map.size - (map.has(key) || map.has(Number(key)) ? 1 : 0);
  return count;
}
