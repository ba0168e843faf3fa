// Holds a state machine's table across splits, merges and restores. After a split or merge, a move
// (`move.ts`) fills a new table in the background. This class sends reads and writes to the table
// or to that move, and copies a shared table on write.

import { KeyTable } from './key-table.ts';
import { type FormerTables, TableMove } from './move.ts';

export class MovingTable {
  #table = new KeyTable();
  #move: TableMove | undefined;
  /** Another machine reads the table, so it must not change. */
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
   * The present keys, for a write. A shared table is first copied, by a move with an empty range.
   */
  writable(): KeyTable | TableMove {
    if (this.#isShared) this.replace({ has: () => false }, new KeyTable());
    return this.state;
  }

  /** The table, which no longer changes from now on. The move must be done. */
  share(): KeyTable {
    this.#isShared = true;
    return this.#table;
  }

  /**
   * Takes the keys in `range` from `inside`. No move may be under way. Keys are filtered by the
   * range even in a merge: a program that names partitions itself may have written a key to the
   * wrong one.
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

  adopt(table: KeyTable): void {
    this.#table.abandon();
    this.#table = table;
    this.#move = undefined;
    this.#isShared = false;
  }

  /** Calls `inspect` with the present state as a whole table: at once, unless there is a move. */
  whenWhole<Result>(inspect: (table: KeyTable) => Result): Result | Promise<Result> {
    return this.#move?.whenReached(inspect) ?? inspect(this.#table);
  }
}
