// The rules that views enforce, and the errors that say how to follow them. The errors are bugs of
// the application, not refusals.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { call, type Fields } from './call.ts';

/** For each kind of write, what a query can do instead. */
const alternatives = {
  set: 'use a copy, such as { ...object, name: value } or list.with(index, value)',
  delete: 'use a copy, such as the rest in const { name, ...rest } = object',
  define: 'use a copy, such as structuredClone(object)',
  'sort()': 'use toSorted()',
  'reverse()': 'use toReversed()',
  'splice()': 'use slice() or toSpliced()',
  'push()': 'use [...list, item]',
  'unshift()': 'use [item, ...list]',
  'pop()': 'use at(-1)',
  'shift()': 'use at(0)',
  'fill()': 'use a copy, such as [...list]',
  'copyWithin()': 'use a copy, such as [...list]',
  'set() of a Map': 'use map.get(key) ?? fallback, or a copy such as new Map(map)',
  'delete() of a Map': 'use a copy, such as new Map(map)',
  'clear() of a Map': 'use new Map()',
  'add() of a Set': 'use a copy, such as new Set(set)',
  'delete() of a Set': 'use a copy, such as new Set(set)',
  'clear() of a Set': 'use new Set()',
  date: 'use a copy, such as new Date(date)',
  bytes: 'use a copy, such as Buffer.from(bytes)',
} as const;

export type Write = keyof typeof alternatives;

const deeds: Partial<Record<Write, string>> = {
  set: 'sets the property',
  delete: 'deletes the property',
  define: 'freezes or redefines an object',
  date: 'changes a Date',
  bytes: 'changes a byte array',
};

/** Makes the running call fail with `error`, even if its code catches it. */
export function violated(error: Error): Error {
  if (call.kind !== 'none') call.violation ??= error;
  return error;
}

/** @throws TypeError unless a command runs */
export function checkWrite(write: Write, property?: PropertyKey): void {
  if (call.kind === 'command') return;
  if (call.kind === 'query') throw violated(queryWrites(write, property));
  throw new TypeError(
    'only a command may change the state, and only until it returns. Keep no part of the state in a variable outside the command or query, and do not await in it',
  );
}

export function queryWrites(write: Write, property?: PropertyKey): Error {
  const deed = deeds[write] ?? `calls ${write}`;
  const target = property === undefined ? '' : ` ${shown(property)}`;
  return new TypeError(
    `${call.name} may only read the state, but it ${deed}${target}; ${alternatives[write]}. Nothing was changed`,
  );
}

/** @throws TypeError for a change that could not be undone */
export function refuseIrreversible(deed: string, advice: string): never {
  throw violated(new TypeError(`${call.name} ${deed}, which could not be undone; ${advice}`));
}

/** A snapshot could not store such a property, and would stop the replica. @throws TypeError */
export function refuseProperty(name: PropertyKey): never {
  checkWrite('set', name);
  throw violated(
    new TypeError(
      `${call.name} gives a Map or Set the property ${shown(name)}; use set() or add()`,
    ),
  );
}

/** @throws TypeError if `raw` is a Map of a `keyed` state, and `key` is not that of the call */
export function checkKey(raw: object, key: unknown): void {
  if (call.key !== undefined && key !== call.key && call.isKeyed(raw) && !isOwnKey(key))
    throw otherEntry(key);
}

/** @throws TypeError if a command is about to use all entries of a Map of a `keyed` state */
export function checkWhole(raw: object, use: string, isRead = true): void {
  if (call.kind !== 'command' || !call.isKeyed(raw)) return;
  if (!isRead || !call.mayReadAll) throw otherKey(`the other entries (${use})`);
  call.hasReadAll = true;
}

/**
 * Called before a field of an object is set or deleted.
 * @throws TypeError if that would drop a Map of a `keyed` state
 */
export function checkField(raw: object, name: PropertyKey): void {
  if (raw !== call.state || call.key === undefined) return;
  if (Object.hasOwn(raw, name)) throw otherKey(`the other entries (it replaces ${shown(name)})`);
  call.newFields ??= [];
  call.newFields.push(name);
}

/** A Map that the command has added to a `keyed` state has no view, so it is checked at the end. */
export function checkNewFields(): void {
  for (const name of call.newFields ?? []) {
    const map = (call.state as Fields)[name];
    if (!types.isMap(map))
      throw new TypeError(`${call.name} adds ${shown(name)} to a keyed state, but that is no Map`);
    for (const key of map.keys()) if (!isOwnKey(key)) throw otherEntry(key);
  }
}

/** A split takes a key that is a number as its text. */
export function isOwnKey(key: unknown): boolean {
  return !isObject(key) && String(key) === call.key;
}

export function otherEntry(key: unknown): Error {
  return otherKey(`the entry ${shown(key)}`);
}

function otherKey(what: string): Error {
  const advice =
    call.kind === 'command'
      ? 'Send a message to another key with context.send, keep data that changes together under one key, and keep constants in the code'
      : 'Make one call for each key, or give the query combine instead of key';
  return violated(
    new TypeError(
      `${call.name} has the key ${shown(call.key)}, and must not use ${what}, which a split may move to another partition. ${advice}`,
    ),
  );
}

function shown(key: unknown): string {
  if (typeof key === 'string') return JSON.stringify(key.slice(0, 64));
  return isObject(key) ? 'of an object' : String(key);
}
