// Tells whether a state is so small that it cannot be what fills a heap. The estimates in
// `heap-needs.ts` come from samples, and may miss a large part; this walk sees all or gives up.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { keysOf, wideKeyCounts } from '../data/rows.ts';

/** The values of a tiny state, and the bytes of its strings and buffers. */
export const tinyLimits = { valuesMax: 1_024, bytesMax: 1_048_576 } as const;

/** Takes bounded time. */
export function isTiny(state: object): boolean {
  const objects = new Set([state]);
  let [count, bytes] = [0, 0];
  for (const object of objects) {
    if (ArrayBuffer.isView(object)) bytes += object.byteLength;
    else {
      const values = valuesOf(object, tinyLimits.valuesMax - count);
      if (values === undefined) return false;
      count += values.length;
      for (const value of values) {
        if (typeof value === 'string') bytes += value.length;
        else if (isObject(value)) objects.add(value);
      }
    }
    if (bytes > tinyLimits.bytesMax) return false;
  }
  return true;
}

/** The keys and values of an object; undefined if there are more than `countMax`. */
function valuesOf(object: object, countMax: number): readonly unknown[] | undefined {
  if (Array.isArray(object)) return object.length > countMax ? undefined : (object as unknown[]);
  if (types.isSet(object)) return object.size > countMax ? undefined : [...object];
  if (types.isMap(object))
    return 2 * object.size > countMax ? undefined : [...object.keys(), ...object.values()];
  if (wideKeyCounts.has(object)) return undefined;
  const keys = keysOf(object, new Map());
  if (2 * keys.length > countMax) return undefined;
  // A getter is the application's code, and is not run here.
  const valueAt = (key: string): unknown => Object.getOwnPropertyDescriptor(object, key)?.value;
  return [...keys, ...keys.map(valueAt)];
}
