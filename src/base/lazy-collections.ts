// A map and a set for collections that every partition, or every run of a workflow, has and that
// few of them use. An empty `Map` or `Set` takes five times as much memory.

const none: readonly never[] = [];

/** The part of `Map` that partitions need. It takes memory from the first `set` until `clear`. */
export class LazyMap<Key, Value> {
  /**
   * A plain field and not a getter, since most callers only check that the map is empty. Never
   * write it.
   */
  size: number;
  #map: Map<Key, Value> | undefined;

  constructor(entries?: Iterable<readonly [Key, Value]>) {
    this.#map = entries && new Map(entries);
    this.size = this.#map?.size ?? 0;
  }

  has(key: Key): boolean {
    return this.#map?.has(key) ?? false;
  }

  get(key: Key): Value | undefined {
    return this.#map?.get(key);
  }

  set(key: Key, value: Value): void {
    this.#map ??= new Map();
    this.size = this.#map.set(key, value).size;
  }

  delete(key: Key): boolean {
    const isDeleted = this.#map?.delete(key) ?? false;
    if (isDeleted) this.size -= 1;
    return isDeleted;
  }

  clear(): void {
    // Ends running iterations too.
    this.#map?.clear();
    this.#map = undefined;
    this.size = 0;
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
  /** As in `LazyMap`. */
  size = 0;
  #set: Set<Value> | undefined;

  has(value: Value): boolean {
    return this.#set?.has(value) ?? false;
  }

  add(value: Value): void {
    this.#set ??= new Set();
    this.size = this.#set.add(value).size;
  }

  delete(value: Value): boolean {
    const isDeleted = this.#set?.delete(value) ?? false;
    if (isDeleted) this.size -= 1;
    return isDeleted;
  }

  clear(): void {
    this.#set?.clear();
    this.size = 0;
  }

  [Symbol.iterator](): Iterator<Value> {
    return (this.#set ?? none)[Symbol.iterator]();
  }
}
