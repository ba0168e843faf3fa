// Gives each object of a value one number, however often the value refers to it, with little heap. The first objects are
// remembered by identity. For a larger value a census counts fingerprints first, and then only objects that look like
// another one, or are shared, need to be remembered.

import { FingerprintCounts, Fingerprints } from './fingerprints.ts';
import { Items, ObjectTable } from './long-lists.ts';
import {
  isObject,
  type KeyLists,
  keysOf,
  NotDataError,
  nextBatch,
  type Row,
  rowAtOnce,
  rowInSteps,
} from './rows.ts';
import { pause, type Steps, stepWork } from './steps.ts';

/** A value with no more objects needs no census. */
export const firstCountMax = 16_384;

export class RowNumbers {
  /** The objects in the order of their numbers. The writer takes them. */
  readonly objects: Items<object> = new Items();
  readonly #first = new Map<object, number>();
  readonly #lookAlikes = new ObjectTable<number>();
  readonly #keyLists: KeyLists;
  readonly #fingerprints: Fingerprints;
  #counts: FingerprintCounts | undefined;

  constructor(keyLists: KeyLists) {
    this.#keyLists = keyLists;
    this.#fingerprints = new Fingerprints(keyLists);
  }

  /** Whether `takeCensus` must come before the next `numberOf`. */
  get needsCensus(): boolean {
    return this.#counts === undefined && this.#first.size === firstCountMax;
  }

  /** Of the objects that are remembered by identity. */
  get rememberedCount(): number {
    return this.#first.size + this.#lookAlikes.size;
  }

  /** Grows with the time that fingerprints have taken. */
  get work(): number {
    return this.#fingerprints.work;
  }

  /** An object that is new gets the next number. */
  numberOf(object: object): number {
    const first = this.#first.get(object);
    if (first !== undefined) return first;
    const next = this.objects.length;
    if (this.#counts === undefined) this.#first.set(object, next);
    else {
      const fingerprint = this.#fingerprints.of(object);
      // It is counted again, so that a cycle ends even if a faulty read has made it after the census.
      if (this.#counts.add(fingerprint) !== 1) {
        const known = this.#lookAlikes.get(object, fingerprint);
        if (known !== undefined) return known;
        this.#lookAlikes.add(object, next, fingerprint);
      }
    }
    this.objects.push(object);
    return next;
  }

  /** Counts the fingerprint of every reference to an object that has no number yet. */
  *takeCensus(): Steps {
    const census: Census = {
      counts: new FingerprintCounts(),
      waiting: new Items(),
      entered: new ObjectTable(),
      work: 0,
    };
    const { waiting } = census;
    for (const object of this.#first.keys()) waiting.push(object);
    let pausedAt = 0;
    while (waiting.takenCount < waiting.length) {
      const object = waiting.take();
      try {
        const row = this.#quickRow(object) ?? (yield* rowInSteps(object, this.#keyLists));
        let cells: readonly unknown[] | undefined = row.cells;
        for (; cells !== undefined; cells = nextBatch(row)) {
          census.work += 1 + cells.length;
          for (let at = 0; at <= cells.length; at++) {
            if (at < cells.length) this.#count(census, cells[at]);
            if (census.work + this.work < pausedAt + 4 * stepWork) continue;
            pausedAt = census.work + this.work;
            yield pause;
          }
        }
      } catch (error) {
        // The writer comes to the same object, and knows its path.
        if (!(error instanceof NotDataError)) throw error;
      }
    }
    this.#counts = census.counts;
  }

  /** The values of a plain object are enough here. The writer checks its properties. */
  #quickRow(object: object): Row | undefined {
    if (Object.getPrototypeOf(object) !== Object.prototype || this.#keyLists.has(object))
      return rowAtOnce(object, this.#keyLists);
    const keys = keysOf(object, this.#keyLists);
    if (this.#keyLists.has(object)) return undefined;
    const cells = keys.map((key) => (object as Record<string, unknown>)[key]);
    return { kind: 'Object', cells, rest: undefined };
  }

  /** An object is entered at most twice: when its fingerprint is new, and when it is first remembered. */
  #count(census: Census, cell: unknown): void {
    if (!isObject(cell) || this.#first.has(cell)) return;
    const fingerprint = this.#fingerprints.of(cell);
    const isNew = census.counts.add(fingerprint) === 0;
    if ((fingerprint & 1) === 0) return;
    if (!isNew) {
      census.work += 8;
      if (census.entered.get(cell, fingerprint) !== undefined) return;
      census.entered.add(cell, true, fingerprint);
    }
    census.waiting.push(cell);
  }
}

interface Census {
  readonly counts: FingerprintCounts;
  /** Objects whose cells are still to be counted. */
  readonly waiting: Items<object>;
  /** Those whose fingerprint was not new. */
  readonly entered: ObjectTable<true>;
  /** Counts cells and searches. */
  work: number;
}
