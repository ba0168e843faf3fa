// The keys and values of a key-value machine: found by key, listed in order, counted, and viewed by snapshots.

import { must } from '../base/assert.ts';
import { type StateView, viewState } from './key-value-snapshot.ts';
import { type SortedKeys, sortedKeys } from './sorted-keys.ts';
import type { StoredValue } from './stored-value.ts';

/** Bytes per key besides the key and its value, in a snapshot and roughly in memory. */
const recordOverheadBytes = 32;

export class KeyTable {
  readonly #values: Map<string, StoredValue>;
  readonly #keys: SortedKeys;
  /** Snapshots that are being taken. */
  readonly #views = new Set<StateView>();
  /** Invariant: no stored version is higher, and those of later commands are. */
  lastVersion = 0;
  /** Of all keys and values with their overhead. */
  bytes = 0;

  constructor(values: Map<string, StoredValue> = new Map()) {
    this.#values = values;
    this.#keys = sortedKeys([...values.keys()].sort());
    for (const [key, stored] of values) this.#count(key, stored);
  }

  get values(): ReadonlyMap<string, StoredValue> {
    return this.#values;
  }

  get(key: string): StoredValue | undefined {
    return this.#values.get(key);
  }

  /** Ascending. Do not change the table while it runs. */
  keysFrom(from: string): Iterable<string> {
    return this.#keys.from(from);
  }

  put(key: string, stored: StoredValue): void {
    const replaced = this.#values.get(key);
    if (replaced === undefined) this.#keys.add(key);
    else this.#retire(key, replaced, false);
    this.#values.set(key, stored);
    this.#count(key, stored);
  }

  remove(key: string): void {
    this.#retire(key, must(this.#values.get(key), 'only a stored key is removed'), true);
    this.#values.delete(key);
    this.#keys.remove(key);
  }

  /** The present state as a snapshot. The table may change while its pieces are taken. */
  view(versionFloor: number): StateView {
    const state = { values: this.#values, keys: this.#keys, index: this.lastVersion, versionFloor };
    const view = viewState(state, (ended) => this.#views.delete(ended));
    this.#views.add(view);
    return view;
  }

  #count(key: string, stored: StoredValue): void {
    this.bytes += recordBytes(key, stored);
    this.lastVersion = Math.max(this.lastVersion, stored.index);
  }

  #retire(key: string, present: StoredValue, isRemoved: boolean): void {
    for (const view of this.#views) view.noteChange(key, present, isRemoved);
    this.bytes -= recordBytes(key, present);
  }
}

/** What a key adds to `bytes`. */
export function recordBytes(key: string, { value }: StoredValue): number {
  return Buffer.byteLength(key) + recordOverheadBytes + value.byteLength;
}
