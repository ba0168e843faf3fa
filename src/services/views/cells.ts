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
  if (types.isMap(object) || types.isSet(object)) return replaceEntries(object, replace);
  if (ArrayBuffer.isView(object)) return true;
  if (types.isNativeError(object) && Object.hasOwn(object, 'cause'))
    Reflect.set(object, 'cause', replace(object.cause));
  // The key `__proto__` makes data the prototype of an object.
  const isOfClass = prototype === null || prototype.constructor?.prototype === prototype;
  const other = isOfClass ? prototype : (replace(prototype) as object);
  const hasPrototype = other === prototype || Reflect.setPrototypeOf(object, other);
  return replaceProperties(object, replace) && hasPrototype;
}

function replaceProperties(object: object, replace: Replace): boolean {
  let isDone = true;
  for (const name of Object.keys(object)) {
    replace(name);
    const value = (object as Fields)[name];
    // A getter is not data, and could make new objects without end.
    if (isObject(value) && Object.getOwnPropertyDescriptor(object, name)?.value !== value) continue;
    const other = replace(value);
    if (isObject(value) && other !== value) isDone = Reflect.set(object, name, other) && isDone;
  }
  return isDone;
}

function replaceItems(array: unknown[], replace: Replace): boolean {
  const { length } = array;
  // An array may have named properties, and billions of holes.
  const items = Object.values(array);
  if (items.length !== length || !items.every((_, at) => at in array))
    return replaceProperties(array, replace);
  let isDone = true;
  for (let at = 0; at < length; at++) {
    const item = items[at];
    const other = replace(item);
    if (isObject(item) && other !== item) isDone = Reflect.set(array, at, other) && isDone;
  }
  return isDone;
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
