// The view of a plain object. That of an array writes its named properties in the same way.

import { types } from 'node:util';
import { call, type Fields } from './call.ts';
import { checkField, checkWrite, refuseIrreversible } from './rules.ts';
import { isRecentlyNoted, noteUndo, undos } from './undo-log.ts';
import { rawKey, rawOf, stored, viewOf } from './views.ts';
import { hashValue } from './write-hash.ts';

/** The trap `set`. */
export function setProperty(
  raw: Fields,
  name: PropertyKey,
  value: unknown,
  target: object,
): boolean {
  // The write is to an object of the application that has this view as its prototype.
  if (target !== viewOf(raw) && !types.isProxy(target))
    return Reflect.set(raw, name, value, target);
  checkWrite('set', name);
  const isOwn = Object.hasOwn(raw, name);
  const old = raw[name];
  if (raw === call.state && !(isOwn && old === rawOf(value))) checkField(raw, name);
  if (!isOwn && name === '__proto__') noteUndo(undos.prototype, raw, 0, Object.getPrototypeOf(raw));
  if (!isOwn) noteUndo(undos.remove, raw, name, 0);
  else if (!isRecentlyNoted(raw, name)) noteUndo(undos.assign, raw, name, old);
  hashValue(name);
  raw[name] = stored(value, raw, name);
  return true;
}

/** Called before a command removes a property or item. @throws TypeError */
export function checkRemovable(raw: object): void {
  if (!Object.isExtensible(raw))
    refuseIrreversible('removes from an object that is not extensible', 'store a copy without it');
}

function refuseLock(): never {
  checkWrite('define');
  return refuseIrreversible(
    'freezes, seals or redefines an object of the state',
    'do that with a copy, such as structuredClone(object), before you store it',
  );
}

export const writeTraps: ProxyHandler<Fields> = {
  set: setProperty,
  deleteProperty(raw, name) {
    if (!Object.hasOwn(raw, name)) return true;
    checkWrite('delete', name);
    checkField(raw, name);
    checkRemovable(raw);
    noteUndo(undos.define, raw, name, raw[name]);
    hashValue('delete');
    hashValue(name);
    return Reflect.deleteProperty(raw, name);
  },
  // Libraries add a property in this way, so that the name `__proto__` does no harm.
  defineProperty(raw, name, { value, writable, enumerable, configurable }) {
    if (!(writable && enumerable && configurable) || Array.isArray(raw)) refuseLock();
    checkWrite('set', name);
    checkField(raw, name);
    noteUndo(Object.hasOwn(raw, name) ? undos.assign : undos.remove, raw, name, raw[name]);
    hashValue(name);
    return undos.define(raw, name, stored(value, raw, name));
  },
  preventExtensions: (raw) => !Object.isExtensible(raw) || refuseLock(),
  setPrototypeOf: refuseLock,
};

export const objectHandler: ProxyHandler<Fields> = {
  get(raw, name) {
    const value = raw[name];
    if (typeof value === 'object') return viewOf(value);
    return value === undefined && name === rawKey ? raw : value;
  },
  ...writeTraps,
};
