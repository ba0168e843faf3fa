// Walks over the records of a table in the order of their keys. A cursor is valid until its table
// changes, so a caller that takes longer remembers a key and makes a new cursor.

import { countBelow, emptyPage, type Page, recordsOf, startOf } from './page.ts';
import { nextPath, type PageIndex, type Path, pageAt, pathOf } from './page-index.ts';
import { keyAt, probeOf } from './record.ts';

const endPage = emptyPage();

export class Cursor {
  page: Page;
  position: number;
  readonly #index: PageIndex;
  #path: Path;
  #key: string | undefined;

  /** Begins at the first key that is not before `from`. */
  constructor(index: PageIndex, from: string) {
    this.#index = index;
    this.#path = pathOf(index, from);
    this.page = pageAt(index, this.#path) ?? endPage;
    this.position = 0;
    this.skip(countBelow(this.page, probeOf(from)));
  }

  /** Undefined at the end. */
  get key(): string | undefined {
    const { page } = this;
    if (page !== endPage) this.#key ??= keyAt(page.segment.bytes, startOf(page, this.position));
    return this.#key;
  }

  /** Advances by `count` records, at most to the beginning of the next page. */
  skip(count: number): void {
    this.#key = undefined;
    this.position += count;
    if (this.position < this.page.count) return;
    this.#path = nextPath(this.#index, this.#path);
    this.page = pageAt(this.#index, this.#path) ?? endPage;
    this.position = 0;
  }

  /**
   * Passes `count` records of this page.
   * @returns their bytes, which are valid until any table changes
   */
  take(count: number): Uint8Array {
    const records = recordsOf(this.page, this.position, this.position + count);
    this.skip(count);
    return records;
  }

  /** How many records of this page, from here on, are before `key`; all of them without one. */
  countBefore(key: string | undefined): number {
    const end = key === undefined ? this.page.count : countBelow(this.page, probeOf(key));
    return end - this.position;
  }
}

/** The first of the cursors that stand at the lowest key. Undefined if all are at their end. */
export function lowestOf(cursors: readonly Cursor[]): Cursor | undefined {
  let lowest: Cursor | undefined;
  for (const cursor of cursors) {
    const { key } = cursor;
    if (key !== undefined && (lowest?.key === undefined || key < lowest.key)) lowest = cursor;
  }
  return lowest;
}
