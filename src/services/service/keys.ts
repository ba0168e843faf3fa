// Notices a command of a `keyed` machine that adds or deletes the entry of another key, in a time
// that does not depend on the size of the state. It serves the commands that are no transactions.

import { types } from 'node:util';

/** Counts the entries, in all Maps of a state, whose key is not `key`. Runs twice per command. */
export function countOtherKeys(state: object, key: string): number {
  if (types.isMap(state)) return countOthers(state, key);
  let count = 0;
  for (const name in state) {
    const map: unknown = state[name as keyof object];
    if (types.isMap(map)) count += countOthers(map, key);
  }
  return count;
}

/** A Map may have numbers as keys. As strings, they begin with a digit or a minus sign. */
function countOthers(map: ReadonlyMap<unknown, unknown>, key: string): number {
  const hasOwn = map.has(key) || (key.charCodeAt(0) <= 0x39 && map.has(Number(key)));
  return map.size - (hasOwn ? 1 : 0);
}
