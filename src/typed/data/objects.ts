// Makes arrays and plain objects that take no more heap than those of a program's literals. An object that gets its
// properties one by one has room for more, and becomes a hash table after about a dozen.

import type { Protection } from './rows.ts';

/** Gives an object its protection. */
export const protectors: Readonly<Record<Protection, (object: object) => unknown>> = {
  frozen: Object.freeze,
  sealed: Object.seal,
  closed: Object.preventExtensions,
};

/** V8 makes a hash table of a literal with more properties too. */
const shapeKeysMax = 127;
const shapeKeyLengthMax = 256;
const shapesMax = 256;
/** Of the JSON of the objects that are made ahead for one shape. */
const readyLengthMax = 1_024;

interface Shape {
  readonly keys: readonly string[];
  /** An object with these keys. `JSON.parse` is the one way to an object of just the right size for any keys. */
  readonly json: string;
  /** Objects that were made ahead, because a call of `JSON.parse` takes longer than an object. */
  ready: object[];
  usedCount: number;
}

/** Remembers recent lists of keys. */
export class Shapes {
  readonly #byFirstKey = new Map<unknown, Shape>();

  /** An object with the keys of these keys and values, or undefined if they are not a few different texts. */
  objectFor(cells: readonly unknown[]): object | undefined {
    if (cells.length === 0 || cells.length > 2 * shapeKeysMax) return undefined;
    let shape = this.#byFirstKey.get(cells[0]);
    if (shape === undefined || !fits(shape, cells)) {
      const keys = cells.filter((_, at) => at % 2 === 0);
      if (!keys.every(isShortText) || new Set(keys).size < keys.length) return undefined;
      shape = {
        keys,
        json: `{${keys.map((key) => `${JSON.stringify(key)}:null`).join()}}`,
        ready: [],
        usedCount: 0,
      };
      if (this.#byFirstKey.size === shapesMax) this.#byFirstKey.clear();
      this.#byFirstKey.set(cells[0], shape);
    }
    if (shape.ready.length === 0) {
      const moreCount = Math.min(shape.usedCount, Math.floor(readyLengthMax / shape.json.length));
      shape.ready = JSON.parse(`[${`${shape.json},`.repeat(moreCount)}${shape.json}]`) as object[];
    }
    shape.usedCount += 1;
    return shape.ready.pop();
  }

  /** A copy without spare room. */
  arrayOf(items: readonly unknown[]): unknown[] {
    if (!items.every((item) => typeof item === 'number')) return items.slice();
    // V8 keeps numbers in an array itself only if the array, and the place that makes it, never saw anything else.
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
