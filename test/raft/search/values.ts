// Hashes, interns and copies the plain data of which a state of the search consists. Interned
// values that are equal are one object, so they are compared by identity and hashed by their
// number.

import { LazyMap } from '../../../src/base/lazy-collections.ts';

type Fields = Record<string, unknown>;

/** Far from the small numbers of which the values themselves consist. */
const firstSerial = 1_000_000;
const endOfValue = -1;

const internedByHash = new Map<number, object>();
const numbersOfWords = new Map<unknown, number>();
let [low, high] = [0, 0];

/** A hash of 53 bits. Among ten million states, two collide in about one search of 200. */
export function hashOf(value: unknown): number {
  low = high = 1;
  mixValue(value);
  return (high >>> 11) * 2 ** 32 + (low >>> 0);
}

/**
 * The one frozen object that is equal to `value`.
 * @param derive gives further fields, and is called only for a new value
 */
export function intern<Value extends object, Derived extends object = object>(
  value: Value,
  derive?: () => Derived,
): Value & Derived {
  if ('serial' in value) return value as Value & Derived;
  const hash = hashOf(value);
  if (!internedByHash.has(hash)) {
    const serial = firstSerial + internedByHash.size;
    internedByHash.set(hash, Object.freeze({ serial, ...value, ...derive?.() }));
  }
  return internedByHash.get(hash) as Value & Derived;
}

/** A deep copy, which shares log entries and all that is frozen. */
export function copy<Value>(value: Value): Value {
  if (typeof value !== 'object' || Object.isFrozen(value)) return value;
  if ((value as Fields).bytes instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map(copy) as Value;
  if (isMap(value)) {
    const map = value instanceof Map ? new Map() : new LazyMap();
    for (const [key, item] of value) map.set(key, copy(item));
    return map as Value;
  }
  const fields = { ...value } as Fields;
  for (const key in fields) if (typeof fields[key] === 'object') fields[key] = copy(fields[key]);
  return fields as Value;
}

/** A set of hashes. It has parts, because one `Set` holds at most 2^24 values. */
export class HashSet {
  readonly #parts = Array.from({ length: 16 }, () => new Set<number>());

  has(hash: number): boolean {
    return this.#parts[hash % 16]?.has(hash) === true;
  }

  add(hash: number): void {
    this.#parts[hash % 16]?.add(hash);
  }
}

function mixValue(value: unknown): void {
  if (typeof value === 'number') return mix(value);
  if (typeof value !== 'object') return mix(numberOf(value));
  const fields = value as Fields;
  if (fields.serial !== undefined) return mix(fields.serial as number);
  if (fields.length !== undefined) {
    for (const item of value as unknown[]) mixValue(item);
  } else if (isMap(value)) {
    mixValue([...value].sort(([one], [other]) => one - other));
  } else {
    // These two fields of a core never change.
    for (const key in fields) if (key !== 'config' && key !== 'storage') mixValue(fields[key]);
  }
  mix(endOfValue);
}

function mix(number: number): void {
  low = (Math.imul(low ^ number ^ (low >>> 15), 0x85eb_ca6b) + 1) | 0;
  high = (Math.imul((high + number) ^ (high >>> 13), 0xc2b2_ae35) + low) | 0;
}

/** A negative number for each string, boolean and `undefined`. */
function numberOf(word: unknown): number {
  if (!numbersOfWords.has(word)) numbersOfWords.set(word, endOfValue - 1 - numbersOfWords.size);
  return numbersOfWords.get(word) as number;
}

function isMap(value: unknown): value is Iterable<[number, unknown]> {
  return value instanceof Map || value instanceof LazyMap;
}
