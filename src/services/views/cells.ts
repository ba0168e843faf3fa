// Replaces the objects that one object refers to. That is the step from which views are taken out
// of new objects, and from which copies are made.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import type { Collection, Fields } from './call.ts';
import { put } from './undo-log.ts';

/** Gets each key and value, and returns it or its replacement. */
export type Replace = (cell: unknown) => unknown;

/** @returns false if the object has refused a replacement, because it is frozen */
export function replaceCells(object: object, replace: Replace): boolean {
  const prototype = Object.getPrototypeOf(object) as object | null;
  if (prototype === Object.prototype) return replaceProperties(object, replace);
  if (Array.isArray(object)) return replaceItems(object, replace);
  if (prototype === Date.prototype || ArrayBuffer.isView(object)) return true;
  if (types.isMap(object) || types.isSet(object)) return replaceEntries(object, replace);
  // The `cause` of an error is not enumerable.
  const cause = Object.getOwnPropertyDescriptor(object, 'cause');
  if (cause?.enumerable === false && cause.writable)
    Reflect.set(object, 'cause', replace(cause.value));
  // The key `__proto__` makes data the prototype of an object.
  const isOfClass = prototype === null || prototype.constructor?.prototype === prototype;
  const other = isOfClass ? prototype : (replace(prototype) as object);
  const hasPrototype = other === prototype || Reflect.setPrototypeOf(object, other);
  return replaceProperties(object, replace) && hasPrototype;
}

function replaceProperties(object: object, replace: Replace): boolean {
  let isDone = true;
  // V8 reads the values of such a loop by their position, and needs no list of the names.
  for (const name in object) {
    if (!Object.hasOwn(object, name)) continue;
    replace(name);
    const value = (object as Fields)[name];
    const property = isObject(value) ? Object.getOwnPropertyDescriptor(object, name) : undefined;
    // A getter is not data, and could make new objects without end.
    if (property?.get !== undefined) continue;
    const other = replace(value);
    if (property === undefined || other === value) continue;
    if (property.writable) (object as Fields)[name] = other;
    else isDone = false;
  }
  return isDone;
}

function replaceItems(array: unknown[], replace: Replace): boolean {
  const { length } = array;
  // An array may be frozen, and may have named properties or billions of holes.
  let isPlain = Object.isExtensible(array) && Object.values(array).length === length;
  for (let at = 0; isPlain && at < length; at++) isPlain = at in array;
  if (!isPlain) return replaceProperties(array, replace);
  for (let at = 0; at < length; at++) {
    const item = array[at];
    const other = replace(item);
    if (isObject(item) && other !== item) array[at] = other;
  }
  return true;
}

function replaceEntries(collection: Collection, replace: Replace): true {
  const isMap = types.isMap(collection);
  const cells: unknown[] = [];
  let isChanged = false;
  collection.forEach((value: unknown, key: unknown) => {
    const otherKey = replace(key);
    const other = isMap ? replace(value) : otherKey;
    isChanged ||= !Object.is(otherKey, key) || !Object.is(other, value);
    cells.push(otherKey, other);
  });
  if (!isChanged) return true;
  // A key can only be replaced by filling the collection again.
  collection.clear();
  for (let at = 0; at < cells.length; at += 2) put(collection, cells[at], cells[at + 1]);
  return true;
}
