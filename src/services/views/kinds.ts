// Which kind of view an object gets, if any, and how much heap that takes.

import { builtInOf } from '../../base/json-flaws.ts';
import { isObject } from '../../base/plain-object.ts';
import { wideKeyCounts } from '../data/rows.ts';

export type Kind = 'Object' | 'Array' | 'Map' | 'Set';

/** A kept view with the field that holds it. */
export const viewBytes = 72;
/** Up to this many values, looking at a frozen object is as quick as remembering it. */
const flatCountMax = 32;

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

/** The heap that the view of an object takes once it is kept. */
export function viewBytesOf(raw: object): number {
  if (Object.isExtensible(raw)) return viewBytes;
  // It has an entry in a WeakMap, and if it is frozen also a copy and a handler.
  return isFlatAndFrozen(raw) ? 0 : 4 * viewBytes;
}

/** Such an object needs no view. A wide one is not recognized, because that would take long. */
export function isFlatAndFrozen(raw: object): boolean {
  if (Array.isArray(raw) ? raw.length === 0 || raw.length > flatCountMax : wideKeyCounts.has(raw))
    return false;
  const kind = kindOf(raw);
  if ((kind !== 'Object' && kind !== 'Array') || !Object.isFrozen(raw)) return false;
  const values = Object.values(raw);
  return values.length > 0 && values.length <= flatCountMax && !values.some(isObject);
}

/** An array or object with the same properties and prototype, which is not locked. */
export function shallowCopyOf(object: object): object {
  if (Array.isArray(object))
    return Object.assign(new Array<unknown>(object.length), object) as object;
  const prototype = Object.getPrototypeOf(object) as object | null;
  const copy = { ...object };
  return prototype === Object.prototype ? copy : (Object.setPrototypeOf(copy, prototype) as object);
}
