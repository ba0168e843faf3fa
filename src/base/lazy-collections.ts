// A map and a set for collections that every partition has and few partitions use. An empty `Map`
// or `Set` takes five times as much memory.

const none: readonly never[] = [];

/** The part of `Map` that partitions need. It takes memory from the first `set` until `clear`. */
export class LazyMap<Key, Value> {
  #map: Map<Key, Value> | undefined;

  constructor(entries?: Iterable<readonly [Key, Value]>) {
    this.#map = entries && new Map(entries);
  }

  get size(): number {
    return this.#map?.size ?? 0;
  }

  has(key: Key): boolean {
    return this.#map?.has(key) ?? false;
  }

  get(key: Key): Value | undefined {
    return this.#map?.get(key);
  }

  set(key: Key, value: Value): void {
    this.#map ??= new Map();
    this.#map.set(key, value);
  }

  delete(key: Key): boolean {
    return this.#map?.delete(key) ?? false;
  }

  clear(): void {
    // Ends running iterations too.
    this.#map?.clear();
    this.#map = undefined;
  }

  keys(): Iterable<Key> {
    return this.#map?.keys() ?? none;
  }

  values(): Iterable<Value> {
    return this.#map?.values() ?? none;
  }

  [Symbol.iterator](): Iterator<[Key, Value]> {
    return (this.#map ?? none)[Symbol.iterator]();
  }
}

/** The part of `Set` that partitions need. It takes memory from the first `add` on. */
export class LazySet<Value> {
  #set: Set<Value> | undefined;

  get size(): number {
    return this.#set?.size ?? 0;
  }

  has(value: Value): boolean {
    return this.#set?.has(value) ?? false;
  }

  add(value: Value): void {
    this.#set ??= new Set();
    this.#set.add(value);
  }

  delete(value: Value): boolean {
    return this.#set?.delete(value) ?? false;
  }

  clear(): void {
    this.#set?.clear();
  }

  [Symbol.iterator](): Iterator<Value> {
    return (this.#set ?? none)[Symbol.iterator]();
  }
}
