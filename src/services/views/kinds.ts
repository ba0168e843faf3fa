// Which kind of view an object gets, if any, and how much heap that takes.

import { types } from 'node:util';
import { builtInOf } from '../../base/json-flaws.ts';
import { isObject } from '../../base/plain-object.ts';
import { wideKeyCounts } from '../data/rows.ts';

export type Kind = 'Object' | 'Array' | 'Map' | 'Set';

/** A kept view with the field that holds it. */
export const viewBytes = 72;
/** That of a locked object has an entry in a WeakMap, and if it is frozen a copy and a handler. */
export const lockedViewBytes: number = 4 * viewBytes;
/** That includes a copy of so many values. */
const includedValueCount = 4;

/**
 * The largest constant. A larger object gets a view, which is small beside it. The levels keep each
 * link of a long chain from being read for all the links before it.
 */
const constantLimits = { sizeMax: 256, levelsMax: 6 } as const;
/** A primitive has the size 1. An object has this beside its values, because it takes as long. */
const innerObjectSize = 8;
/** Up to this size, looking at a constant is about as quick as remembering it. */
const forgottenSizeMax = 32;

/** Frozen objects with too many properties for a constant. Many records may refer to one. */
const wideObjects = new WeakSet<object>();

/** Undefined for a Date, for bytes, and for what is not data. */
export function kindOf(object: object): Kind | undefined {
  const prototype = Object.getPrototypeOf(object) as object | null;
  if (prototype === Object.prototype) return 'Object';
  if (prototype === Array.prototype) return Array.isArray(object) ? 'Array' : undefined;
  if (prototype === Map.prototype) return 'Map';
  if (prototype === Set.prototype) return 'Set';
  if (prototype === Date.prototype || ArrayBuffer.isView(object)) return undefined;
  // `object.__proto__` gives the prototype of a class, which is no part of the state.
  if (prototype === null) return builtInOf(object) === undefined ? 'Object' : undefined;
  // The object is of another realm, such as that of Jest, or has data as its prototype.
  const name = builtInOf(prototype);
  if (name === 'Object' || name === 'Array' || name === 'Map' || name === 'Set') return name;
  return prototype.constructor?.prototype === prototype ? undefined : 'Object';
}

/** The heap that a scan leaves behind for an object. */
export function viewBytesOf(raw: object): number {
  return Object.isExtensible(raw) ? viewBytes : lockedBytesOf(raw, constantSizeOf(raw));
}

/** `viewBytesOf` for an object that is not extensible. @param size by `constantSizeOf` */
export function lockedBytesOf(raw: object, size: number | undefined): number {
  if (size !== undefined) return size > forgottenSizeMax ? viewBytes : 0;
  return lockedViewBytes + 8 * Math.max(0, copiedCountOf(raw) - includedValueCount);
}

/** Estimates the values that the view of a locked object copies. It runs no getter. */
function copiedCountOf(raw: object): number {
  if (ArrayBuffer.isView(raw) || isKnownAsWide(raw) || !Object.isFrozen(raw)) return 0;
  if (!Array.isArray(raw)) return Object.keys(raw).length;
  // An array of primitives is not copied, and a long one may consist of holes.
  const isOfObjects = isObject(Object.getOwnPropertyDescriptor(raw, 0)?.value);
  return isOfObjects && Object.hasOwn(raw, raw.length >>> 1) ? raw.length : 0;
}

/**
 * A *constant* is frozen all the way down, and has only plain objects, arrays and primitives within
 * `constantLimits`. Nothing can write to it, so it needs no view. The answer follows from the
 * values alone, so a restored copy gets the same. It never throws.
 *
 * @returns its size; undefined if the object is no constant
 */
export function constantSizeOf(raw: object): number | undefined {
  const { sizeMax, levelsMax } = constantLimits;
  try {
    const restCount = countDown(raw, sizeMax, levelsMax);
    return restCount < 0 ? undefined : sizeMax - restCount;
  } catch {
    // A getter has thrown. Whoever reads that property gets the error.
    return undefined;
  }
}

/** @returns `count` less the size of `object`; negative if that is no constant */
function countDown(object: object, count: number, levelCount: number): number {
  const values = levelCount > 0 ? frozenValuesOf(object) : undefined;
  if (values === undefined) return -1;
  let restCount = count - values.length;
  for (let at = 0; at < values.length && restCount >= 0; at++) {
    const value = values[at];
    if (isObject(value))
      restCount = countDown(value, restCount + 1 - innerObjectSize, levelCount - 1);
  }
  return restCount;
}

/** Undefined unless `object` is a frozen plain object or array, or if it is known to be wide. */
function frozenValuesOf(object: object): readonly unknown[] | undefined {
  if (types.isProxy(object) || Object.isExtensible(object)) return undefined;
  const isArray = Array.isArray(object);
  if (isArray ? object.length > constantLimits.sizeMax : isKnownAsWide(object)) return undefined;
  // Data as a prototype could change.
  const prototype: unknown = Object.getPrototypeOf(object);
  if (prototype !== null && builtInOf(prototype) !== (isArray ? 'Array' : 'Object'))
    return undefined;
  if (!Object.isFrozen(object)) return undefined;
  const values = Object.values(object);
  if (values.length > constantLimits.sizeMax) wideObjects.add(object);
  // V8 calls a sealed array without items frozen, although its length can change.
  const mayGrow =
    isArray && values.length === 0 && Object.getOwnPropertyDescriptor(object, 'length')?.writable;
  return mayGrow ? undefined : values;
}

function isKnownAsWide(object: object): boolean {
  return wideObjects.has(object) || wideKeyCounts.has(object);
}

/** An array or object with the same properties and prototype, which is not locked. */
export function shallowCopyOf(object: object): object {
  if (Array.isArray(object))
    return Object.assign(new Array<unknown>(object.length), object) as object;
  const prototype = Object.getPrototypeOf(object) as object | null;
  const copy = { ...object };
  return prototype === Object.prototype ? copy : (Object.setPrototypeOf(copy, prototype) as object);
}
