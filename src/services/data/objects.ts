// A state that is read from a snapshot should take no more heap than it did when the program built
// it from literals. But in V8, an object that gets its properties one by one reserves space for
// more, and becomes a hash table after about a dozen. So this file makes arrays and plain objects
// of the exact size. A shape is a list of keys. Its objects come from `JSON.parse`, with `null` for
// every value, and the caller then fills in the values.

import { type Protection, protectionOf } from './rows.ts';

/** For each way in which an object can be locked against changes, the function that does it. */
export const protectors: Readonly<Record<Protection, (object: object) => unknown>> = {
  frozen: Object.freeze,
  sealed: Object.seal,
  closed: Object.preventExtensions,
};

/** Freezes, seals or closes `copy` if that was done to `original`. */
export function lockLike(original: object, copy: object): void {
  const protection = protectionOf(original);
  if (protection !== undefined) protectors[protection](copy);
}

/** With more properties, V8 makes a hash table even of a literal. */
const shapeKeysMax = 127;
const shapeKeyLengthMax = 256;
const shapesMax = 256;
/** The maximum length of the JSON from which objects of one shape are preallocated. */
const readyLengthMax = 1_024;

interface Shape {
  readonly keys: readonly string[];
  /** The JSON of such an object. Only `JSON.parse` gives the exact size for arbitrary keys. */
  readonly json: string;
  /** Preallocated objects. They are parsed in batches, to amortize the call of `JSON.parse`. */
  preallocated: object[];
  usedCount: number;
}

/** Makes objects for recently seen lists of keys. */
export class Shapes {
  readonly #byFirstKey = new Map<unknown, Shape>();

  /**
   * An object with the keys in `cells`, where keys and values alternate; undefined unless the keys
   * are few, short and distinct.
   */
  objectFor(cells: readonly unknown[]): object | undefined {
    if (cells.length === 0 || cells.length > 2 * shapeKeysMax) return undefined;
    let shape = this.#byFirstKey.get(cells[0]);
    if (shape === undefined || !fits(shape, cells)) {
      const keys = cells.filter((_, at) => at % 2 === 0);
      if (!keys.every(isShortText) || new Set(keys).size < keys.length) return undefined;
      shape = {
        keys,
        json: `{${keys.map((key) => `${JSON.stringify(key)}:null`).join()}}`,
        preallocated: [],
        usedCount: 0,
      };
      if (this.#byFirstKey.size === shapesMax) this.#byFirstKey.clear();
      this.#byFirstKey.set(cells[0], shape);
    }
    if (shape.preallocated.length === 0) {
      const moreCount = Math.min(shape.usedCount, Math.floor(readyLengthMax / shape.json.length));
      shape.preallocated = JSON.parse(
        `[${`${shape.json},`.repeat(moreCount)}${shape.json}]`,
      ) as object[];
    }
    shape.usedCount += 1;
    return shape.preallocated.pop();
  }

  /** A copy without spare capacity. */
  arrayOf(items: readonly unknown[]): unknown[] {
    if (!items.every((item) => typeof item === 'number')) return items.slice();
    // V8 stores numbers unboxed only if neither the array nor the code that creates it has ever
    // seen another kind of value.
    const numbers = new Array<number>(items.length);
    for (let at = 0; at < items.length; at++) numbers[at] = items[at] as number;
    return numbers;
  }
}

/** Adds a property, also one with the name `__proto__`. */
export function defineProperty(object: object, key: string, value: unknown): void {
  if (key !== '__proto__') (object as Record<string, unknown>)[key] = value;
  else
    Object.defineProperty(object, key, {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    });
}

/** Lengthens an array with holes. Setting the length itself would allocate them all. */
export function setLength(array: unknown[], length: number): void {
  if (array.length >= length) return;
  Reflect.set(array, length - 1, undefined);
  Reflect.deleteProperty(array, length - 1);
}

function fits({ keys }: Shape, cells: readonly unknown[]): boolean {
  if (2 * keys.length !== cells.length) return false;
  for (let at = 1; at < keys.length; at++) if (keys[at] !== cells[2 * at]) return false;
  return true;
}

function isShortText(key: unknown): key is string {
  return typeof key === 'string' && key.length <= shapeKeyLengthMax;
}
