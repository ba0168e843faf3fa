// Lists and tables that grow to any length in bounded steps, because they are made of parts. An
// array or Map of V8 copies all its content when it grows, needs the old and the new storage at
// once, and has a maximum size.

const partBits = 13;
const partLength = 2 ** partBits;
const partMask = partLength - 1;

/** A list of 32-bit integers, outside the heap. */
export class Integers {
  length = 0;
  /** The first part starts small, because most values have few objects. */
  readonly #parts = [new Int32Array(16)];

  push(value: number): void {
    const at = this.length++;
    let part = this.#parts[at >>> partBits];
    if (part === undefined || part.length === (at & partMask)) {
      const longer = new Int32Array(part === undefined ? partLength : 8 * part.length);
      if (part !== undefined) longer.set(part);
      part = longer;
      this.#parts[at >>> partBits] = longer;
    }
    part[at & partMask] = value;
  }

  at(at: number): number {
    return (this.#parts[at >>> partBits] as Int32Array)[at & partMask] as number;
  }

  set(at: number, value: number): void {
    (this.#parts[at >>> partBits] as Int32Array)[at & partMask] = value;
  }
}

/** A list at 8 bytes of heap per item. It is also a queue, which frees the items taken from it. */
export class Items<Item> {
  /** The number of items ever pushed, including those that were taken. */
  length = 0;
  /** Invariant: takenCount <= length. */
  takenCount = 0;
  #lastPart: Item[] = [];
  readonly #parts: Item[][] = [this.#lastPart];

  push(item: Item): void {
    const at = this.length++;
    if ((at & partMask) === 0 && at > 0) {
      this.#lastPart = new Array<Item>(partLength);
      this.#parts.push(this.#lastPart);
    }
    this.#lastPart[at & partMask] = item;
  }

  /** @param at takenCount … length - 1 */
  at(at: number): Item {
    return (this.#parts[at >>> partBits] as Item[])[at & partMask] as Item;
  }

  /** @param from takenCount … end @param end at most `length` */
  slice(from: number, end: number): Item[] {
    const items = new Array<Item>(end - from);
    for (let at = from; at < end; at++) items[at - from] = this.at(at);
    return items;
  }

  /** Takes the oldest item that has not been taken yet. There must be one. */
  take(): Item {
    const at = this.takenCount++;
    const item = this.at(at);
    if ((at & partMask) === partMask) this.#parts[at >>> partBits] = [];
    return item;
  }
}

const bucketCount = 256;

/**
 * A table keyed by the identity of objects, at 28 to 56 bytes of heap per entry. It consists of
 * many small Maps. A program cannot see V8's hash of an object, so the caller passes a hash of its
 * own, which selects a bucket. A bucket is a list of Maps, which are filled one after the other,
 * and all searched in a lookup.
 */
export class ObjectTable<Value> {
  size = 0;
  /** Counts the Maps searched and the entries that V8 has moved, for callers that bound steps. */
  workCount = 0;
  readonly #buckets: (Map<object, Value>[] | undefined)[] = [];
  readonly #growsInSteps: boolean;

  /** @param pace `atOnce`, for work without pauses, makes the Maps as large as V8 allows */
  constructor(pace: 'inSteps' | 'atOnce') {
    this.#growsInSteps = pace === 'inSteps';
  }

  get(object: object, hash = 0): Value | undefined {
    const maps = this.#buckets[bucketOf(hash)];
    if (maps === undefined) return undefined;
    this.workCount += 2 * maps.length;
    for (const map of maps) {
      const value = map.get(object);
      if (value !== undefined) return value;
    }
    return undefined;
  }

  /** The object must be new to the table. */
  add(object: object, value: Value, hash = 0): void {
    this.size += 1;
    this.#buckets[bucketOf(hash)] ??= [];
    const maps = this.#buckets[bucketOf(hash)] as Map<object, Value>[];
    const sizeMax = this.#growsInSteps ? mapSizeMax(maps.length - 1) : 16_777_216;
    if (maps.length === 0 || maps[maps.length - 1]?.size === sizeMax) maps.push(new Map());
    const map = maps[maps.length - 1] as Map<object, Value>;
    if ((map.size & (map.size - 1)) === 0) this.workCount += map.size;
    map.set(object, value);
  }
}

function bucketOf(hash: number): number {
  return (hash >>> 8) & (bucketCount - 1);
}

/** A size that is a power of two wastes no space. The largest Map's last doubling takes 20 ms. */
function mapSizeMax(mapIndex: number): number {
  return 1 << Math.min(17 + (mapIndex >>> 1), 20);
}
