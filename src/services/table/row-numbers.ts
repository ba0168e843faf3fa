// For writing a snapshot, gives each object of a value one row number, however often the value
// refers to it, with little heap. The first objects are remembered by identity. For a larger value,
// a first pass (the census) counts all fingerprints, which are shallow hashes of the objects. Only
// objects whose fingerprint occurs more than once can be shared, so only they need to be
// remembered.

import { isObject } from '../../base/plain-object.ts';
import { Items, ObjectTable } from '../data/long-lists.ts';
import {
  type KeyLists,
  keysOf,
  NotDataError,
  nextBatch,
  type Protection,
  protectionOf,
  type Row,
  rowAtOnce,
  rowInSteps,
} from '../data/rows.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';
import { FingerprintCounts, Fingerprints } from './fingerprints.ts';

/** This many objects are remembered by identity. Only a larger value needs a census. */
export const firstCountMax = 32_768;

/** Where the writer gets its rows: from the value itself, or from a capture of it. */
export interface Rows {
  /** The objects in the order of their numbers. The writer takes them. */
  readonly objects: Items<object>;
  /** The number of objects that are remembered by identity. */
  readonly rememberedCount: number;
  /** A measure of the time that fingerprints and tables have taken. */
  readonly workCount: number;
  /** Work that must be done before the next `numberOf`, if there is any. */
  dueSteps?(): Steps | undefined;
  /** The number of the row that the next reference leads to. A new object gets the next number. */
  numberOf(object: object): number;
  /** These three describe the object that was taken last. `rowOf` returns as `rowAtOnce` does. */
  rowOf(object: object): Row | undefined;
  protectionOf(object: object): Protection | undefined;
  bytesOf(object: object): Uint8Array;
}

export class RowNumbers implements Rows {
  readonly objects: Items<object> = new Items();
  readonly #firstObjects = new Map<object, number>();
  readonly #sameFingerprint = new ObjectTable<number>('inSteps');
  readonly #keyLists: KeyLists;
  readonly #fingerprints: Fingerprints;
  #counts: FingerprintCounts | undefined;

  constructor(keyLists: KeyLists) {
    this.#keyLists = keyLists;
    this.#fingerprints = new Fingerprints(keyLists);
  }

  get rememberedCount(): number {
    return this.#firstObjects.size + this.#sameFingerprint.size;
  }

  get workCount(): number {
    return this.#fingerprints.workCount + this.#sameFingerprint.workCount;
  }

  dueSteps(): Steps | undefined {
    const isDue = this.#counts === undefined && this.#firstObjects.size === firstCountMax;
    return isDue ? this.#countReferences() : undefined;
  }

  rowOf(object: object): Row | undefined {
    return rowAtOnce(object, this.#keyLists);
  }

  protectionOf(object: object): Protection | undefined {
    return protectionOf(object);
  }

  bytesOf(object: object): Uint8Array {
    return object as Uint8Array;
  }

  numberOf(object: object): number {
    const first = this.#firstObjects.get(object);
    if (first !== undefined) return first;
    const next = this.objects.length;
    if (this.#counts === undefined) this.#firstObjects.set(object, next);
    else {
      const fingerprint = this.#fingerprints.fingerprintOf(object);
      // If the census has seen this fingerprint exactly once, the object is not shared, and need
      // not be remembered. The check also raises the count, so that the walk ends even in a cycle
      // that a query has wrongly created after the census.
      if (this.#counts.add(fingerprint) !== 1) {
        const known = this.#sameFingerprint.get(object, fingerprint);
        if (known !== undefined) return known;
        this.#sameFingerprint.add(object, next, fingerprint);
      }
    }
    this.objects.push(object);
    return next;
  }

  /** Counts the fingerprint of every reference to an object that has no number yet. */
  *#countReferences(): Steps {
    const census: Census = {
      counts: new FingerprintCounts(),
      waiting: new Items(),
      entered: new ObjectTable('inSteps'),
      cellCount: 0,
      pausedAt: 0,
    };
    const { waiting } = census;
    for (const object of this.#firstObjects.keys()) waiting.push(object);
    while (waiting.takenCount < waiting.length) {
      const object = waiting.take();
      try {
        const row = this.#quickRow(object) ?? (yield* rowInSteps(object, this.#keyLists));
        for (let cells: Row['cells'] | undefined = row.cells; cells; cells = nextBatch(row)) {
          census.cellCount += cells.length + (row.rest === undefined ? 1 : 256);
          for (let at = 0; at < cells.length; at++) {
            const cell = cells[at];
            if (!isObject(cell) || this.#firstObjects.has(cell)) continue;
            this.#count(census, cell);
            if (this.#isStepOver(census)) yield pause;
          }
          if (this.#isStepOver(census)) yield pause;
        }
      } catch (error) {
        // The writer will reach the same object, and report it with its path.
        if (!(error instanceof NotDataError)) throw error;
      }
    }
    this.#counts = census.counts;
  }

  #isStepOver(census: Census): boolean {
    const work =
      census.cellCount + census.counts.workCount + census.entered.workCount + this.workCount;
    if (work < census.pausedAt + 4 * stepWork) return false;
    census.pausedAt = work;
    return true;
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

  /**
   * Counts one reference, and enters its object (queues it, so that its own references are
   * counted). An object with a new fingerprint cannot have been entered before. Any other may have
   * been, so it is remembered in `entered`, which ends cycles. An object is thus entered at most
   * twice.
   */
  #count(census: Census, object: object): void {
    const fingerprint = this.#fingerprints.fingerprintOf(object);
    const isNew = census.counts.add(fingerprint) === 0;
    if (this.#fingerprints.isLeaf(object)) return;
    if (!isNew) {
      if (census.entered.get(object, fingerprint) !== undefined) return;
      census.entered.add(object, true, fingerprint);
    }
    census.waiting.push(object);
  }
}

interface Census {
  readonly counts: FingerprintCounts;
  /** Objects whose cells are still to be counted. */
  readonly waiting: Items<object>;
  /** The objects that were entered although their fingerprint was not new. */
  readonly entered: ObjectTable<true>;
  cellCount: number;
  /** The work at the end of the last step. */
  pausedAt: number;
}
