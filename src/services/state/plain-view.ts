// Turns what a `stateCodec` has decoded into data, so that it has a digest. An instance of a class
// is represented by its own enumerable properties, or by its entries if it is a Map or Set. Private
// fields do not count.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { Items, ObjectTable } from '../data/long-lists.ts';
import { defineProperty } from '../data/objects.ts';

/** Data in which all paths of `root` stay valid. Byte arrays are shared with `root`. */
export function plainViewOf(root: unknown): object {
  const views = new ObjectTable<object>('atOnce');
  const waiting = new Items<object>();
  const viewOf = (value: unknown): unknown => {
    if (typeof value === 'function' || typeof value === 'symbol') return undefined;
    if (!isObject(value)) return value;
    if (types.isDate(value)) return new Date(value.getTime());
    if (types.isAnyArrayBuffer(value)) return new Uint8Array(value);
    if (ArrayBuffer.isView(value))
      return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
    const known = views.get(value);
    if (known !== undefined) return known;
    const view = emptyView(value);
    views.add(value, view);
    waiting.push(value);
    return view;
  };
  const result = viewOf(root);
  while (waiting.takenCount < waiting.length) {
    const object = waiting.take();
    const view = views.get(object) as object;
    if (types.isMap(object))
      for (const [key, value] of object)
        (view as Map<unknown, unknown>).set(viewOf(key), viewOf(value));
    else if (types.isSet(object))
      for (const member of object) (view as Set<unknown>).add(viewOf(member));
    else
      for (const key of Object.keys(object))
        defineProperty(view, key, viewOf(Object.getOwnPropertyDescriptor(object, key)?.value));
  }
  return isObject(result) ? result : [result];
}

function emptyView(object: object): object {
  if (types.isMap(object)) return new Map();
  if (types.isSet(object)) return new Set();
  return Array.isArray(object) ? [] : {};
}
