// Random states with every kind of data, for `src/services/views/generated.test.ts`. Copying and
// comparing are written anew here, so that the test does not rely on the code that it checks.

import assert from 'node:assert/strict';
import { inspect, types } from 'node:util';
import { crc32 } from 'node:zlib';
import type { Random } from '../../src/base/random.ts';

export type Fields = Record<string, unknown>;

/** What new objects are made of. */
export interface Source {
  readonly random: Random;
  /** A primitive, or an object that exists already. */
  value(): unknown;
}

/** Undefined if there are no items. */
export function oneOf<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length || 1)] as Item;
}

export function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}

/** Also works for a view. */
export function kindOf(object: object): 'array' | 'map' | 'set' | 'date' | 'bytes' | 'record' {
  if (Array.isArray(object)) return 'array';
  if (object instanceof Map) return 'map';
  if (object instanceof Set) return 'set';
  if (object instanceof Date) return 'date';
  return object instanceof Uint8Array ? 'bytes' : 'record';
}

/** They are few, so that keys and members meet again. */
export const primitives = [0, 1, 2, 3, -0, 0.5, Number.NaN, 'a', 'b', '', true, null, undefined];
export const names = ['a', 'b', 'c', 'd', 'size', 'length', '0', '7', '__proto__'];
const locks = [Object.freeze, Object.seal, Object.preventExtensions<object>];

/** The value of `__proto__` may become a prototype, which is data only if it is a record. */
export function valueUnder(name: string, source: Source): unknown {
  const value = source.value();
  return name === '__proto__' && isObject(value) && kindOf(value) !== 'record' ? null : value;
}

function several<Item>({ random }: Source, item: () => Item): Item[] {
  return Array.from({ length: random.below(random.below(4) === 0 ? 12 : 6) }, item);
}

function newRecord(source: Source): Fields {
  const fieldNames = several(source, () => oneOf(source.random, names));
  return Object.fromEntries(fieldNames.map((name) => [name, valueUnder(name, source)]));
}

const newArray = (source: Source): unknown[] => several(source, () => source.value());

function newLeaf({ random }: Source): object {
  return oneOf(random, [
    new Date(random.below(10_000)),
    Uint8Array.of(3, random.below(256), 1),
    Buffer.alloc(random.below(6), 'bytes'),
  ]);
}

const makers: readonly ((source: Source) => object)[] = [
  newRecord,
  newRecord,
  newArray,
  (source) => Object.setPrototypeOf(newRecord(source), null) as object,
  (source) => Object.assign(newArray(source), { [source.random.below(8)]: source.value() }),
  (source) => new Map(several(source, () => [source.value(), source.value()])),
  (source) => new Set(newArray(source)),
  newLeaf,
  (source) => Object.freeze({ a: newLeaf(source), b: newArray(source) }),
];

export function newObject(source: Source): object {
  return oneOf(source.random, makers)(source);
}

/** Locks an object in one of the three ways. Bytes cannot be frozen. */
export function lock(random: Random, object: object): object {
  return kindOf(object) === 'bytes' ? object : oneOf(random, locks)(object);
}

/** Up to 50 objects, of which some are locked, shared or part of a cycle. */
export function randomObjects(random: Random): object[] {
  const objects: object[] = random.below(50) === 0 ? [new Uint8Array(70_000)] : [];
  const value = () =>
    oneOf<unknown>(random, objects.length * random.below(2) ? objects : primitives);
  for (let count = 4 + random.below(46); count > 0; count--)
    objects.push(newObject({ random, value }));
  for (const object of objects) {
    if (Array.isArray(object) && random.below(6) === 0) object.push(oneOf(random, objects));
    if (kindOf(object) === 'record' && random.below(6) === 0) Reflect.set(object, 'd', value());
    if (random.below(7) === 0) lock(random, object);
  }
  return objects;
}

/** The prototype if it is data, and not that of a class. */
function dataPrototypeOf(object: object): object | null | undefined {
  const prototype: unknown =
    kindOf(object) === 'record' ? Object.getPrototypeOf(object) : undefined;
  return prototype === Object.prototype ? undefined : (prototype as object | null | undefined);
}

/** The keys and values of an object, in their order. */
export function contentsOf(object: object): unknown[] {
  if (object instanceof Map) return [...object.keys(), ...object.values()];
  if (object instanceof Set) return [...object];
  if (object instanceof Date) return [object.getTime()];
  if (object instanceof Uint8Array) return [Buffer.isBuffer(object), object.length, crc32(object)];
  const length = Array.isArray(object) ? object.length : undefined;
  return [length, ...Object.keys(object), ...Object.values<unknown>(object as never)];
}

/** Also the prototype. Fails at a view. */
function partsOf(object: object): unknown[] {
  if (types.isProxy(object)) assert.fail(`a view is left: ${inspect(object)}`);
  const prototype = dataPrototypeOf(object);
  return prototype === undefined ? contentsOf(object) : [...contentsOf(object), prototype];
}

/** All objects that a value reaches. Equal values list theirs in the same order. */
export function objectsOf(value: unknown, partsIn = partsOf): object[] {
  const objects = new Set(isObject(value) ? [value] : []);
  for (const object of objects)
    for (const part of partsIn(object)) if (isObject(part)) objects.add(part);
  return [...objects];
}

/** The same within a call. It leaves out prototypes, for which `getPrototypeOf` has no views. */
export function scan(value: unknown): object[] {
  return objectsOf(value, contentsOf);
}

/** 0 for an open object, up to 3 for a frozen one. */
function lockLevelOf(object: object): number {
  if (Object.isExtensible(object)) return 0;
  return 1 + Number(Object.isSealed(object)) + Number(Object.isFrozen(object));
}

export function primitiveText(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value);
  return Object.is(value, -0) ? '-0' : String(value);
}

/** A line for each object, with its order, sharing, holes and lock. Fails at a view. */
export function linesOf(value: unknown): string[] {
  const numbers = new Map(objectsOf(value).map((object, at) => [object, at]));
  const textOf = (part: unknown) =>
    isObject(part) ? `#${numbers.get(part)}` : primitiveText(part);
  const lines = [...numbers.keys()].map((object) => {
    const parts = partsOf(object).map(textOf).join(' ');
    return `${textOf(object)} ${kindOf(object)}, lock ${lockLevelOf(object)}: ${parts}`;
  });
  return [textOf(value), ...lines];
}

function emptyCopyOf(object: object): object {
  if (object instanceof Map) return new Map();
  if (object instanceof Set) return new Set();
  if (object instanceof Date) return new Date(object);
  if (Buffer.isBuffer(object)) return Buffer.alloc(object.length, object);
  if (object instanceof Uint8Array) return object.slice();
  return Array.isArray(object) ? new Array(object.length) : {};
}

/** Adds a property as the last one, even if its name is `__proto__`. */
export function append(object: object, name: string, value: unknown): void {
  Reflect.deleteProperty(object, name);
  const flags = { writable: true, enumerable: true, configurable: true };
  Object.defineProperty(object, name, { value, ...flags });
}

/** A copy with the same `linesOf`. */
export function cloneOf(state: object): object {
  const copies = new Map<unknown, object>(objectsOf(state).map((one) => [one, emptyCopyOf(one)]));
  const copyOf = (part: unknown): unknown => copies.get(part) ?? part;
  for (const [object, copy] of copies as Map<object, object>) {
    if (object instanceof Map)
      for (const [key, value] of object) (copy as typeof object).set(copyOf(key), copyOf(value));
    else if (object instanceof Set)
      for (const member of object) (copy as typeof object).add(copyOf(member));
    else if (kindOf(object) !== 'bytes')
      for (const [name, value] of Object.entries(object)) append(copy, name, copyOf(value));
    const prototype = dataPrototypeOf(object);
    if (prototype !== undefined) Object.setPrototypeOf(copy, copyOf(prototype) as object | null);
    locks[3 - lockLevelOf(object)]?.(copy);
  }
  return copyOf(state) as object;
}
