// Holds the sorted table of a key-value state machine across splits, merges and restores.
//
// A split or merge changes which keys a partition has, and copying them at once would hold up all
// writes. So a move (`move.ts`) copies them into a new table in the background, and serves reads
// and writes until that table is complete. This class gives its callers the move while there is
// one, and otherwise the table.
//
// The partition that takes keys over may copy them straight from the table of the partition that
// gives them. That table is then shared, and must no longer change. If its own partition writes
// again, it first gets a new table (copy on write).

import { KeyTable } from './key-table.ts';
import { type FormerTables, TableMove } from './move.ts';

export class MovingTable {
  #table = new KeyTable();
  #move: TableMove | undefined;
  /** The state machine of another partition reads the table, so it must not change. */
  #isShared = false;

  /** Incomplete until the move is done. */
  get table(): KeyTable {
    return this.#table;
  }

  get move(): TableMove | undefined {
    return this.#move;
  }

  /** About the bytes that the table has when the move is done. */
  get expectedBytes(): number {
    return this.#move?.expectedBytes ?? this.#table.totals.bytes;
  }

  /** The present keys, for reading. */
  get state(): KeyTable | TableMove {
    return this.#move?.isDone === false ? this.#move : this.#table;
  }

  /**
   * The present keys, for a write. If the table is shared, this starts a move that replaces no key
   * and so merely copies the table. The write then goes to that move.
   */
  writable(): KeyTable | TableMove {
    if (this.#isShared) this.replace({ has: () => false }, new KeyTable());
    return this.state;
  }

  /**
   * Gives the table to another partition to read. It no longer changes from now on. The move must
   * be done.
   */
  share(): KeyTable {
    this.#isShared = true;
    return this.#table;
  }

  /**
   * Starts a move that replaces the keys in `range` with those that `inside` has there, and keeps
   * all other keys. No move may be under way. Keys are filtered by the range even in a merge: a
   * program that names partitions itself may have written a key to the wrong one.
   */
  replace(range: FormerTables['range'], inside: KeyTable): void {
    const move = new TableMove({ range, inside, outside: this.#table });
    this.adopt(move.table);
    this.#move = move;
    void move.done.then(() => {
      if (this.#move === move) this.#move = undefined;
    });
  }

  /** A copy of the keys in `range`. The move must be done, and no write may come meanwhile. */
  async partIn(range: FormerTables['range']): Promise<KeyTable> {
    const move = new TableMove({ range, inside: this.#table, outside: new KeyTable() });
    await move.done;
    return move.table;
  }

  /** Makes `table` the present one. The old one frees its memory as soon as nothing reads it. */
  adopt(table: KeyTable): void {
    this.#table.abandon();
    this.#table = table;
    this.#move = undefined;
    this.#isShared = false;
  }

  /** Calls `inspect` with the present state as a whole table: at once, unless there is a move. */
  whenComplete<Result>(inspect: (table: KeyTable) => Result): Result | Promise<Result> {
    return this.#move?.whenCaughtUp(inspect) ?? inspect(this.#table);
  }
}
