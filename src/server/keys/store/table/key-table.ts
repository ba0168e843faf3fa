// The keys and values of a key-value machine, in sorted pages outside V8's heap: found by key,
// listed in order, and counted. It decides when pages are split, joined and freed.
// docs/internals/state-machines.md#the-servers-keys has the design.
//
// The table is like a B+ tree of fixed height. A record is a key with its value, and a page holds
// the records of neighbouring keys, as bytes in a larger buffer (its `segment`). The index on the
// heap groups the pages into branches. A `Path` locates a page in that index, and a `Probe` is a
// key that is encoded for comparison with records.

import { assert } from '../../../../base/assert.ts';
import type { StoredValue } from '../stored-value.ts';
import { Cursor } from './cursor.ts';
import { levelOf, lowBetween } from './level.ts';
import {
  appendRecords,
  countBelow,
  emptyPage,
  entryBytes,
  findKey,
  insertRecord,
  lengthOf,
  type Page,
  pageBytes,
  pageBytesMax,
  type RecordLocation,
  recordsOf,
  removeRecord,
  resizeRecord,
  splitPage,
  startOf,
} from './page.ts';
import {
  addFirstPage,
  dividePage,
  dropAllPages,
  dropPage,
  dropPagesBefore,
  type PageIndex,
  type Path,
  pageAt,
  pathOf,
} from './page-index.ts';
import {
  type Fields,
  fieldsAt,
  keyAt,
  type Probe,
  probeOf,
  recordLength,
  storedAt,
  writeRecord,
} from './record.ts';
import { countRecord, type Totals } from './totals.ts';

/**
 * A tombstone. An overlay (a table that holds only changes to another one) stores it for a key that
 * does not exist. It is recognized by its `index` 0: a key's version is the log index of its last
 * write, and so never 0.
 */
export const absent: StoredValue = { value: new Uint8Array(0), index: 0, term: 0 };

/**
 * A snapshot or a move (the background copy after a split or merge), which reads a table in key
 * order over many turns of the event loop. It registers with the table to be told of changes, and
 * to keep the pages that it has yet to read from being freed.
 */
export interface Reader {
  /** The reader no longer needs any key before this one. */
  readonly from: string;
  /** The key is about to be written or removed. */
  noteChange?(key: string): void;
}

/**
 * Nobody tells a state machine that its node has closed, so the garbage collector frees the pages
 * of its table.
 */
const unreachableTables = new FinalizationRegistry(dropAllPages);

/** Keys must be well-formed Unicode. */
export class KeyTable {
  /** Counts, sizes and two hash sums of all records, from which replicas' digests are made. */
  readonly totals: Totals = { keyCount: 0, bytes: 0, recordBytes: 0, firstSum: 0, secondSum: 0 };
  /** Invariant: no stored version is higher. */
  lastVersion = 0;
  readonly #index: PageIndex = levelOf([], []);
  #readers: readonly Reader[] = [];
  #isAbandoned = false;

  constructor() {
    unreachableTables.register(this, this.#index);
  }

  find(key: string): RecordLocation | undefined {
    const page = pageAt(this.#index, pathOf(this.#index, key));
    if (page === undefined) return undefined;
    const position = findKey(page, probeOf(key));
    return position === undefined ? undefined : { page, position };
  }

  cursor(from: string): Cursor {
    return new Cursor(this.#index, from);
  }

  /**
   * Visits the keys from `from` on, ascending, until `visit` returns false. It must not change the
   * table.
   */
  scan(from: string, visit: (key: string, place: RecordLocation) => boolean): void {
    const cursor = this.cursor(from);
    for (let { key } = cursor; key !== undefined && visit(key, cursor); { key } = cursor)
      cursor.skip(1);
  }

  /** All pages, ascending, in groups. */
  pageGroups(): readonly (readonly Page[])[] {
    return this.#index.items.map(({ items }) => items);
  }

  /** Copies the value. */
  put(key: string, stored: StoredValue): void {
    this.#notifyReaders(key);
    const probe = probeOf(key);
    const { page, position } = this.#allocateRecord(key, probe, recordLength(probe, stored));
    writeRecord(page.segment.bytes, startOf(page, position), { key: probe, stored });
    this.#updateTotals(page, position, 1);
    this.lastVersion = Math.max(this.lastVersion, stored.index);
  }

  /** Puts the record that `key` has in another table. */
  copy(key: string, source: RecordLocation): void {
    this.#notifyReaders(key);
    const byteLength = lengthOf(source.page, source.position);
    const { page, position } = this.#allocateRecord(key, probeOf(key), byteLength);
    const record = recordsOf(source.page, source.position, source.position + 1);
    page.segment.bytes.set(record, startOf(page, position));
    this.#updateTotals(page, position, 1);
    this.lastVersion = Math.max(this.lastVersion, versionOf(source));
  }

  /** Does nothing if there is no such key. */
  remove(key: string): void {
    this.#notifyReaders(key);
    const path = pathOf(this.#index, key);
    const page = pageAt(this.#index, path);
    const position = page && findKey(page, probeOf(key));
    if (page === undefined || position === undefined) return;
    this.#updateTotals(page, position, -1);
    if (page.count === 1) dropPage(this.#index, path);
    else {
      removeRecord({ page, position });
      this.#joinIfSmall(path);
    }
  }

  addReader(reader: Reader): void {
    assert(!this.#isAbandoned, 'only a complete table gets a reader');
    this.#readers = [...this.#readers, reader];
  }

  removeReader(reader: Reader): void {
    this.#readers = this.#readers.filter((each) => each !== reader);
    this.trim();
  }

  /**
   * Called when the owner no longer needs the table. From now on it does not change, and keeps only
   * what its readers need.
   */
  abandon(): void {
    this.#isAbandoned = true;
    this.trim();
  }

  /** Frees the pages of an abandoned table that all readers have passed. */
  trim(): void {
    if (!this.#isAbandoned) return;
    const [from] = this.#readers.map((reader) => reader.from).sort();
    if (from === undefined) dropAllPages(this.#index);
    else this.dropBefore(from);
  }

  /**
   * Frees the pages before that of `key`, for an owner that asks neither for their keys nor for the
   * totals again.
   */
  dropBefore(key: string): void {
    dropPagesBefore(this.#index, key);
  }

  #notifyReaders(key: string): void {
    assert(!this.#isAbandoned, 'an abandoned table does not change');
    for (const reader of this.#readers) reader.noteChange?.(key);
  }

  /** Gives the key a record of `byteLength` bytes, which the caller writes and counts. */
  #allocateRecord(key: string, probe: Probe, byteLength: number): RecordLocation {
    // Split pages until the record fits. This ends, because each split leaves the key in a page
    // with fewer records, and a single record always fits.
    for (;;) {
      const path = pathOf(this.#index, key);
      const page = pageAt(this.#index, path);
      if (page === undefined) {
        addFirstPage(this.#index, emptyPage());
        continue;
      }
      const existingPosition = findKey(page, probe);
      const place = { page, position: existingPosition ?? countBelow(page, probe) };
      const addedBytes =
        byteLength +
        (existingPosition === undefined ? entryBytes : -lengthOf(page, existingPosition));
      const isAlone = page.count === (existingPosition === undefined ? 0 : 1);
      if (!isAlone && pageBytes(page) + addedBytes > pageBytesMax) {
        // Normally split in the middle. For a large record, split right beside it, so that it ends
        // up on a page of its own and its small neighbours stay together.
        const isSplitBesideRecord = byteLength > pageBytesMax / 2 || page.count === 1;
        const splitPosition = isSplitBesideRecord
          ? existingPosition === 0
            ? 1
            : place.position
          : page.count >>> 1;
        this.#splitAt(path, { page, position: splitPosition }, key);
        continue;
      }
      if (existingPosition === undefined) insertRecord(place, probe, byteLength);
      else {
        this.#updateTotals(page, existingPosition, -1);
        resizeRecord(place, byteLength);
      }
      return place;
    }
  }

  /** Splits a page at a position. A split at either end makes an empty page for the new `key`. */
  #splitAt(path: Path, splitPoint: RecordLocation, key: string): void {
    const { page, position } = splitPoint;
    const keyOf = (at: number): string =>
      at < 0 || at === page.count ? key : keyAt(page.segment.bytes, startOf(page, at));
    // The separator: the lower bound of the upper page's keys.
    const low = lowBetween(keyOf(position - 1), keyOf(position));
    if (position === 0) dividePage(this.#index, path, { lower: emptyPage(), low, upper: page });
    else {
      const upper = position === page.count ? emptyPage() : splitPage(splitPoint);
      dividePage(this.#index, path, { lower: page, low, upper });
    }
  }

  /**
   * Merges small neighbouring pages. They waste no bytes, but each costs the garbage collector
   * time.
   */
  #joinIfSmall({ branchAt, pageAt: at }: Path): void {
    for (let upperAt = at + 1; upperAt >= Math.max(1, at); upperAt--) {
      const lower = pageAt(this.#index, { branchAt, pageAt: upperAt - 1 });
      const upper = pageAt(this.#index, { branchAt, pageAt: upperAt });
      if (!lower || !upper || pageBytes(lower) + pageBytes(upper) > pageBytesMax / 2) continue;
      appendRecords(lower, { page: upper, position: 0 });
      dropPage(this.#index, { branchAt, pageAt: upperAt });
    }
  }

  #updateTotals(page: Page, position: number, sign: 1 | -1): void {
    countRecord(this.totals, { bytes: page.segment.bytes, start: startOf(page, position) }, sign);
  }
}

/** What a record holds. Its value is a copy. */
export function storedOf({ page, position }: RecordLocation): StoredValue {
  return storedAt(page.segment.bytes, startOf(page, position));
}

export function versionOf(place: RecordLocation): number {
  return fieldsOf(place).index;
}

export function fieldsOf({ page, position }: RecordLocation): Fields {
  return fieldsAt(page.segment.bytes, startOf(page, position));
}
