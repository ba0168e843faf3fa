// A point-in-time view of a table of keys, for a snapshot. The snapshot reads it in key order, in
// chunks (pieces), while writes to the table continue.
//
// The view copies on write. The table calls `noteChange` before it changes a key, and if the
// snapshot has not read that key yet, the view saves its old record. Saving the record's whole page
// would double the table under random writes. `nextChunk` merges the saved records with the table's
// present ones; where both have a key, the saved record wins.

import { lowestOf } from './cursor.ts';
import { absent, KeyTable, type Reader, versionOf } from './key-table.ts';
import { pageBytesMax } from './page.ts';

/**
 * A piece ends when it has this many bytes, or has passed this many keys that are newer than the
 * view.
 */
const pieceBytes = 65_536;
const skippedKeysMax = 4_096;

export class TableView implements Reader {
  readonly keyCount: number;
  /** Where the next piece begins. All keys before this one are read. */
  from = '';
  readonly #table: KeyTable;
  /**
   * The original records of the keys that have changed; the tombstone `absent` for keys that were
   * added since the view was made.
   */
  readonly #originals = new KeyTable();
  /** All pieces share this buffer, so that a snapshot leaves no garbage of its own size. */
  #buffer = new Uint8Array(0);
  #isClosed = false;

  constructor(table: KeyTable) {
    this.keyCount = table.totals.keyCount;
    this.#table = table;
    table.addReader(this);
  }

  noteChange(key: string): void {
    if (key < this.from || this.#originals.find(key) !== undefined) return;
    const present = this.#table.find(key);
    if (present === undefined) this.#originals.put(key, absent);
    else this.#originals.copy(key, present);
  }

  /** The next records, which are valid until the next call. Undefined after the last ones. */
  nextChunk(): Uint8Array | undefined {
    if (this.#isClosed) return undefined;
    const present = this.#table.cursor(this.from);
    const saved = this.#originals.cursor(this.from);
    const both = [saved, present];
    let byteLength = 0;
    for (let skippedCount = 0; byteLength < pieceBytes && skippedCount < skippedKeysMax;) {
      const next = lowestOf(both);
      if (next === undefined) break;
      if (next === present) {
        byteLength = this.#append(byteLength, present.take(present.countBefore(saved.key)));
        continue;
      }
      if (present.key === saved.key) present.skip(1);
      if (versionOf(saved) !== absent.index) byteLength = this.#append(byteLength, saved.take(1));
      else {
        saved.skip(1);
        skippedCount += 1;
      }
    }
    const from = lowestOf(both)?.key;
    if (from === undefined) this.close();
    else {
      this.from = from;
      this.#originals.dropBefore(from);
      // If its owner has given the table up, this frees the pages that nobody has still to read.
      this.#table.trim();
    }
    return this.#buffer.subarray(0, byteLength);
  }

  /** Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#table.removeReader(this);
    this.#originals.abandon();
  }

  /** @returns the new length of the piece */
  #append(byteLength: number, records: Uint8Array): number {
    const end = byteLength + records.byteLength;
    if (end > this.#buffer.byteLength) {
      const grown = new Uint8Array(Math.max(end, Math.min(4 * end, pieceBytes + pageBytesMax)));
      grown.set(this.#buffer.subarray(0, byteLength));
      this.#buffer = grown;
    }
    this.#buffer.set(records, byteLength);
    return end;
  }
}
