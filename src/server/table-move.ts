// Lets a split or merge take effect at once, however many keys it concerns. The former tables no longer change. A move serves
// reads from them and keeps the writes, while it fills a new table in the background: first with the keys, then with the writes.

import { setImmediate as nextTurn } from 'node:timers/promises';
import { must } from '../base/assert.ts';
import type { KeyRange } from '../ports/state-machine.ts';
import { KeyTable } from './key-table.ts';
import type { StateView } from './key-value-snapshot.ts';
import { sortedKeys, unionOf } from './sorted-keys.ts';
import type { StoredValue } from './stored-value.ts';

/** Keys and kept writes that a move handles in one turn of the event loop. */
export const stepsPerTurn = 256;
/** Those that each write adds. So a move keeps at most one write for every seven keys, however busy the node is. */
export const stepsPerWrite = 8;

/** The state is that of `inside` for the keys in `range`, and that of `outside` for the others. Neither may change. */
export interface FormerTables {
  readonly range: Pick<KeyRange, 'has'>;
  readonly inside: KeyTable;
  readonly outside: KeyTable;
}

/** Stands in for `table` until it is done. */
export class TableMove {
  readonly table: KeyTable = new KeyTable();
  isDone = false;
  readonly done: Promise<void>;
  readonly #former: FormerTables;
  /** The last write of each key; undefined if it was removed. */
  readonly #written = new Map<string, StoredValue | undefined>();
  readonly #writtenKeys = sortedKeys();
  /** The writes and snapshots, in their order. */
  readonly #postponed: (() => void)[] = [];
  readonly #steps = this.#fill();

  constructor(former: FormerTables) {
    this.#former = former;
    this.done = this.#run();
  }

  get(key: string): StoredValue | undefined {
    return this.#written.has(key) ? this.#written.get(key) : this.#formerValue(key);
  }

  /** Ascending, with keys that have no value any more. */
  keysFrom(from: string): Iterable<string> {
    return unionOf(this.#formerKeys(from), this.#writtenKeys.from(from));
  }

  put(key: string, stored: StoredValue): void {
    this.#postponed.push(() => this.table.put(key, stored));
    this.#noteWrite(key, stored);
  }

  remove(key: string): void {
    this.#postponed.push(() => this.table.remove(key));
    this.#noteWrite(key, undefined);
  }

  /** The state at the first piece, which is empty: no entries are applied while a node waits for that one. */
  async *view(versionFloor: number): AsyncIterable<Uint8Array> {
    let view: StateView | undefined;
    const begin = (): void => {
      view = this.table.view(versionFloor);
    };
    if (this.isDone) begin();
    else this.#postponed.push(begin);
    try {
      yield new Uint8Array(0);
      await this.done;
      yield* must(view, 'a move ends after all that it has postponed');
    } finally {
      await this.done;
      view?.return?.();
    }
  }

  #noteWrite(key: string, stored: StoredValue | undefined): void {
    if (!this.#written.has(key)) this.#writtenKeys.add(key);
    this.#written.set(key, stored);
    this.#advance(stepsPerWrite);
  }

  async #run(): Promise<void> {
    this.#advance(stepsPerTurn);
    while (!this.isDone) {
      await nextTurn();
      this.#advance(stepsPerTurn);
    }
  }

  #advance(stepCount: number): void {
    for (let count = 0; count < stepCount && !this.isDone; count++)
      this.isDone = this.#steps.next().done === true;
  }

  *#fill(): Generator<void> {
    for (const key of this.#formerKeys('')) {
      const stored = this.#formerValue(key);
      if (stored !== undefined) this.table.put(key, stored);
      yield;
    }
    for (const action of this.#postponed) yield action();
  }

  #formerKeys(from: string): Iterable<string> {
    return unionOf(this.#former.inside.keysFrom(from), this.#former.outside.keysFrom(from));
  }

  #formerValue(key: string): StoredValue | undefined {
    const { range, inside, outside } = this.#former;
    return (range.has(key) ? inside : outside).get(key);
  }
}
