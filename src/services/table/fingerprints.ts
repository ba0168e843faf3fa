// A fingerprint is a hash of what an object holds directly, without the objects inside it, and
// takes bounded time. While a state does not change, an object keeps its fingerprint. So if a walk
// meets a fingerprint only once, that object is not shared.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { Hash, tags } from '../data/hash.ts';
import { ObjectTable } from '../data/long-lists.ts';
import { type KeyLists, keysOf } from '../data/rows.ts';

/** How many values of an object, and characters at each end of a string, go into a fingerprint. */
export const sampleLength = 32;

/** Gives the fingerprints of one walk. */
export class Fingerprints {
  readonly #hash = new Hash();
  readonly #keyLists: KeyLists;
  /** The fingerprints of objects with many keys, so that each reference need not list the keys. */
  readonly #cache = new ObjectTable<number>('inSteps');
  #valueCount = 0;
  #mayHoldObjects = false;

  constructor(keyLists: KeyLists) {
    this.#keyLists = keyLists;
  }

  /** A measure of the time spent so far. */
  get workCount(): number {
    return this.#valueCount + this.#cache.workCount;
  }

  /** The fingerprint of an object, an integer of 32 bits. */
  fingerprintOf(object: object): number {
    const hash = this.#hash.reset();
    this.#mayHoldObjects = false;
    this.#valueCount += 1;
    if (Array.isArray(object)) {
      hash.addWord(object.length);
      for (let at = 0; at < object.length && at < sampleLength; at++) this.#add(object[at]);
      return hash.high;
    }
    const isPlain = Object.getPrototypeOf(object) === Object.prototype;
    if (!isPlain && this.#tryAddBuiltIn(object)) return hash.high;
    const known = this.#cache.get(object);
    this.#mayHoldObjects = !isPlain || known !== undefined;
    return known ?? this.#hashProperties(object);
  }

  /**
   * Whether the object that was last passed to `fingerprintOf` certainly holds no other objects.
   */
  isLeaf(object: object): boolean {
    if (this.#mayHoldObjects) return false;
    // The values of an array include those of named properties.
    return (
      !Array.isArray(object) ||
      (object.length <= sampleLength && !Object.values(object).some(isObject))
    );
  }

  #hashProperties(object: object): number {
    const keys = keysOf(object, this.#keyLists);
    this.#valueCount += keys.length;
    this.#add(keys[keys.length - 1]);
    for (let at = 0; at < keys.length && at < sampleLength; at++)
      this.#add((object as Record<string, unknown>)[keys[at] as string]);
    if (keys.length > sampleLength) {
      this.#mayHoldObjects = true;
      this.#cache.add(object, this.#hash.high);
    }
    return this.#hash.high;
  }

  #tryAddBuiltIn(object: object): boolean {
    if (types.isMap(object)) {
      this.#hash.addWord(object.size);
      this.#addSome(object.keys());
      this.#addSome(object.values());
    } else if (types.isSet(object)) {
      this.#hash.addWord(object.size);
      this.#addSome(object);
    } else if (types.isDate(object)) this.#add(object.getTime());
    else if (types.isTypedArray(object)) {
      this.#hash.addWord(object.length);
      this.#addSome(object);
    } else return false;
    return true;
  }

  #addSome(values: Iterable<unknown>): void {
    let count = 0;
    for (const value of values) {
      if (count++ === sampleLength) {
        this.#mayHoldObjects = true;
        return;
      }
      this.#add(value);
    }
  }

  #add(value: unknown): void {
    const hash = this.#hash;
    this.#valueCount += 1;
    if (typeof value === 'string') {
      const { length } = value;
      hash.addWord(length);
      hash.addCharacters(value, 0, Math.min(length, sampleLength));
      if (length > sampleLength)
        hash.addCharacters(value, Math.max(sampleLength, length - sampleLength), length);
    } else if (typeof value === 'number') hash.addPrimitive(value);
    else if (typeof value === 'bigint') hash.addWord(Number(BigInt.asIntN(32, value)));
    else if (isObject(value)) {
      this.#mayHoldObjects = true;
      hash.addWord(tags.object);
    } else hash.addWord(value === true ? 1 : 0);
  }
}

/** Counts each fingerprint as never, once or more often, in 6 to 16 bytes outside the heap. */
export class FingerprintCounts {
  /** A measure of the time that the tables have taken to grow. */
  workCount = 0;
  /** The top 8 bits choose a table, which grows alone. A slot has the other bits and a count. */
  readonly #tables = Array.from({ length: 256 }, () => new Int32Array(256));
  readonly #sizes = new Int32Array(256);

  /** Counts a fingerprint. @returns how often it was counted before: 0, 1, or 2 for more */
  add(fingerprint: number): number {
    const tableIndex = fingerprint >>> 24;
    const slots = this.#tables[tableIndex] as Int32Array;
    const key = fingerprint & 0xff_ffff;
    const at = slotOf(slots, key);
    const count = (slots[at] as number) & 3;
    slots[at] = (key << 2) | Math.min(count + 1, 2);
    if (count > 0) return count;
    const size = (this.#sizes[tableIndex] as number) + 1;
    this.#sizes[tableIndex] = size;
    if (3 * size <= 2 * slots.length) return 0;
    this.#tables[tableIndex] = doubled(slots);
    this.workCount += size >>> 2;
    return 0;
  }
}

function slotOf(slots: Int32Array, key: number): number {
  const mask = slots.length - 1;
  let at = key & mask;
  while (slots[at] !== 0 && (slots[at] as number) >>> 2 !== key) at = (at + 1) & mask;
  return at;
}

function doubled(slots: Int32Array): Int32Array<ArrayBuffer> {
  const more = new Int32Array(2 * slots.length);
  for (const slot of slots) if (slot !== 0) more[slotOf(more, slot >>> 2)] = slot;
  return more;
}
