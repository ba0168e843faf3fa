// Answers an operator's request for the value that an in-memory state has under a key.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { isKey } from './formats.ts';
import type { ServiceStore } from './store.ts';

/** The name of the query. */
export const valueCall = '_value';

/**
 * The most values in an answer, which is encoded on the event loop. A string counts as one value
 * for every 32 characters.
 */
export const shownValuesMax = 100_000;

/**
 * If the state is a Map, its entry for the key. If it is an object, the entries for the key in each
 * of its Maps and objects, or else its own property of that name. Without a key, the whole state.
 */
export function valueAt({ state }: ServiceStore, key: unknown): unknown {
  if (key !== undefined && !isKey(key)) throw new TypeError('the key is not valid');
  const value = key === undefined ? state : entriesAt(state, key);
  const pending: unknown[] = [];
  let count = 0;
  const add = (part: unknown): void => {
    count += 1 + (typeof part === 'string' || types.isUint8Array(part) ? part.length / 32 : 0);
    if (count > shownValuesMax)
      throw new Error(`it has more than ${shownValuesMax} values; name a key, or write a query`);
    pending.push(part);
  };
  const seen = new Set<unknown>();
  add(value);
  for (const part of pending) {
    if (typeof part !== 'object' || part === null || ArrayBuffer.isView(part) || seen.has(part))
      continue;
    seen.add(part);
    if (Symbol.iterator in part) for (const item of part as Iterable<unknown>) add(item);
    else for (const name in part) add(part[name as keyof object]);
  }
  return value;
}

function entriesAt(state: object, key: string): unknown {
  if (types.isMap(state)) return entryOf(state, key);
  const found = Object.entries(state)
    .map(([name, part]) => [name, entryOf(part, key)] as const)
    .filter(([, entry]) => entry !== undefined);
  return found.length > 0 ? Object.fromEntries(found) : entryOf(state, key);
}

/** A Map may have numbers as keys. */
function entryOf(part: unknown, key: string): unknown {
  if (!types.isMap(part)) return isObject(part) && Object.hasOwn(part, key) ? part[key] : undefined;
  const isNumberKey = !part.has(key) && String(Number(key)) === key;
  return part.get(isNumberKey ? Number(key) : key);
}
