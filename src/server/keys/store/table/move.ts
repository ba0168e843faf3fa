// A split or merge changes which keys a partition has. Copying them at once would hold up all
// writes, so a move copies them into a new table in the background, and stands in for that table
// meanwhile.
//
// The keys come from two former tables, which no longer change: `inside` for the keys in the range
// that changes hands, and `outside` for all others. In a merge, for example, `inside` is the other
// partition's table, and `outside` this partition's own.
//
// The move first copies those keys, in ascending order. Writes that arrive meanwhile are buffered
// in layers, which it then applies, oldest first. A read looks in the layers, and then in the new
// table or a former one, depending on how far the copy has got. The former tables free their pages
// as the move passes them, so the keys are not in memory twice.

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { KeyRange } from '../../../../index.ts';
import type { StoredValue } from '../stored-value.ts';
import { type Cursor, lowestOf } from './cursor.ts';
import { absent, KeyTable, versionOf } from './key-table.ts';
import { lengthOf, type RecordLocation } from './page.ts';

/** Keys and buffered writes that a move handles in one turn of the event loop. */
export const stepsPerTurn = 512;
/**
 * Writes must not pile up faster than the move handles them. So each write also advances the move
 * by this many steps (a step handles one record). A write adds one step of work and does eight, so
 * a move buffers at most one write for every seven keys, however busy the node is.
 */
export const stepsPerWrite = 8;
/** A long record counts as one more step for each time that it has this many bytes. */
const stepBytes = 4_096;

/**
 * The state is that of `inside` for the keys in `range`, and that of `outside` for the others.
 * Neither may change.
 */
export interface FormerTables {
  readonly range: Pick<KeyRange, 'has'>;
  readonly inside: KeyTable;
  readonly outside: KeyTable;
}

/**
 * A batch of buffered writes. A new layer begins whenever a snapshot or digest needs the table
 * exactly as of that moment.
 */
interface Layer {
  /** The last write of each key; `absent` if it was removed. */
  readonly writes: KeyTable;
  /** Called when the table has these writes and no later ones. */
  readonly onReached: (() => void)[];
}

/** Stands in for `table` until it is done. */
export class TableMove {
  readonly table: KeyTable = new KeyTable();
  readonly done: Promise<void>;
  /** Undefined once the table has all keys of the former tables. */
  #sourceTables: FormerTables | undefined;
  /** The writes that the table does not have yet, oldest first. */
  readonly #layers: Layer[] = [];
  /** The next key to copy: first from the former tables, and after those from the oldest layer. */
  readonly #progress = { from: '' };
  readonly #sourceKeyCount: number;
  #passedKeyCount = 0;

  constructor(former: FormerTables) {
    this.#sourceTables = former;
    this.#sourceKeyCount = former.inside.totals.keyCount + former.outside.totals.keyCount;
    former.inside.addReader(this.#progress);
    former.outside.addReader(this.#progress);
    this.done = this.#run();
  }

  get isDone(): boolean {
    return this.#sourceTables === undefined && this.#layers.length === 0;
  }

  /** The keys of the former tables that are not moved yet. */
  get restKeyCount(): number {
    return this.#sourceTables === undefined ? 0 : this.#sourceKeyCount - this.#passedKeyCount;
  }

  /** About the bytes that the table will have, if the keys still to come are like those so far. */
  get expectedBytes(): number {
    const scale = this.#sourceKeyCount / Math.max(1, this.#passedKeyCount);
    return Math.round(this.table.totals.bytes * (this.#sourceTables === undefined ? 1 : scale));
  }

  find(key: string): RecordLocation | undefined {
    for (let at = this.#layers.length - 1; at >= 0; at--) {
      const written = this.#layers[at]?.writes.find(key);
      if (written !== undefined) return versionOf(written) === absent.index ? undefined : written;
    }
    const former = this.#sourceTables;
    if (former === undefined || key < this.#progress.from) return this.table.find(key);
    return (former.range.has(key) ? former.inside : former.outside).find(key);
  }

  /** Works like `KeyTable.scan`. */
  scan(from: string, visit: (key: string, place: RecordLocation) => boolean): void {
    const written = this.#layers.map(({ writes }) => writes.cursor(from)).reverse();
    const moved = this.table.cursor(from);
    const former = this.#sourceTables;
    const formerFrom = from < this.#progress.from ? this.#progress.from : from;
    const inside = former?.inside.cursor(formerFrom);
    const outside = former?.outside.cursor(formerFrom);
    // In order of precedence: newest writes first. Of the two former tables, only the one that
    // `range` selects for a key counts.
    const cursors = [...written, moved, ...(inside && outside ? [inside, outside] : [])];
    for (let key = lowestOf(cursors)?.key; key !== undefined; key = lowestOf(cursors)?.key) {
      const ignoredCursor = former?.range.has(key) === true ? outside : inside;
      const found = cursors.find((cursor) => cursor.key === key && cursor !== ignoredCursor);
      if (found !== undefined && versionOf(found) !== absent.index && !visit(key, found)) return;
      for (const cursor of cursors) if (cursor.key === key) cursor.skip(1);
    }
  }

  put(key: string, stored: StoredValue): void {
    this.#openLayer().writes.put(key, stored);
    this.#advance(stepsPerWrite * stepsOf(stored.value.byteLength));
  }

  remove(key: string): void {
    this.put(key, absent);
  }

  /**
   * Calls `inspect` with the table once the table has the present state. Later writes stay in the
   * move until `inspect` has returned.
   */
  async whenCaughtUp<Result>(inspect: (table: KeyTable) => Result): Promise<Result> {
    if (this.isDone) return inspect(this.table);
    const last = this.#layers.at(-1) ?? this.#openLayer();
    return new Promise((resolve) => last.onReached.push(() => resolve(inspect(this.table))));
  }

  /**
   * The layer for new writes. It is never a layer that a caller waits for, or the layer that is
   * being copied into the table.
   */
  #openLayer(): Layer {
    const last = this.#layers.at(-1);
    const isBeingCopied = this.#sourceTables === undefined && this.#layers.length === 1;
    if (last !== undefined && last.onReached.length === 0 && !isBeingCopied) return last;
    const layer = { writes: new KeyTable(), onReached: [] };
    this.#layers.push(layer);
    return layer;
  }

  async #run(): Promise<void> {
    this.#advance(stepsPerTurn);
    while (!this.isDone) {
      await nextTurn();
      this.#advance(stepsPerTurn);
    }
  }

  #advance(stepCount: number): void {
    let stepsLeft = stepCount;
    if (this.#sourceTables !== undefined) stepsLeft = this.#copyKeys(this.#sourceTables, stepsLeft);
    while (stepsLeft > 0 && this.#layers[0] !== undefined)
      stepsLeft = this.#applyWrites(this.#layers[0], stepsLeft);
  }

  /** @returns the steps that are left */
  #copyKeys({ range, inside, outside }: FormerTables, stepCount: number): number {
    const cursors = [inside.cursor(this.#progress.from), outside.cursor(this.#progress.from)];
    const stepsLeft = this.#visitRecords(cursors, stepCount, (key, cursor) => {
      this.#passedKeyCount += 1;
      if (range.has(key) === (cursor === cursors[0])) this.table.copy(key, cursor);
    });
    for (const table of [inside, outside]) {
      if (stepsLeft === undefined) table.trim();
      else table.removeReader(this.#progress);
    }
    if (stepsLeft !== undefined) this.#sourceTables = undefined;
    return stepsLeft ?? 0;
  }

  /** @returns the steps that are left */
  #applyWrites({ writes, onReached }: Layer, stepCount: number): number {
    const stepsLeft = this.#visitRecords(
      [writes.cursor(this.#progress.from)],
      stepCount,
      (key, cursor) => {
        if (versionOf(cursor) === absent.index) this.table.remove(key);
        else this.table.copy(key, cursor);
      },
    );
    if (stepsLeft === undefined) return 0;
    this.#layers.shift();
    writes.abandon();
    for (const inspect of onReached) inspect();
    return stepsLeft;
  }

  /**
   * Visits the next records in key order. Returns the unused steps if the cursors have reached
   * their end, and undefined if the steps ran out first.
   */
  #visitRecords(
    cursors: readonly Cursor[],
    stepCount: number,
    visit: (key: string, cursor: Cursor) => void,
  ): number | undefined {
    let stepsLeft = stepCount;
    let passed: string | undefined;
    for (let cursor = lowestOf(cursors); cursor?.key !== undefined; cursor = lowestOf(cursors)) {
      const { key } = cursor;
      // Both former tables may have the key. The next call resumes by key, so never stop between
      // those two records.
      if (stepsLeft <= 0 && key !== passed) {
        this.#progress.from = key;
        return undefined;
      }
      stepsLeft -= stepsOf(lengthOf(cursor.page, cursor.position));
      visit(key, cursor);
      cursor.skip(1);
      passed = key;
    }
    this.#progress.from = '';
    return Math.max(0, stepsLeft);
  }
}

function stepsOf(byteLength: number): number {
  return 1 + Math.floor(byteLength / stepBytes);
}
