// Remembers which statements of queries may run on the event loop although they cannot be stopped.
//
// `node:sqlite` cannot interrupt a statement. So a statement is rewritten to call a function in its
// loops (a tick, see `interrupt-points.ts`), which stops it if it takes too long. Some loops cannot
// get a tick, and could block the node for any time, so their statement normally runs in a child
// process. It may run on the event loop while it is trusted: it was quick the last time, and the
// tables have hardly changed since. A statement is remembered under a key, which is its text, or
// its text with the values of its parameters (`trustKeyOf` in `guard.ts`).

import { assert } from '../../base/assert.ts';
import type { Connection } from '../connection.ts';

export const trustLimits = {
  /** A statement that needs at most this time counts as quick. */
  quickMs: 10,
  /** A statement loses its trust if more rows than this have changed between two of its runs. */
  changeCountMax: 10_000,
  /**
   * The same for a statement without any ticks, whose time may grow with the square of the rows.
   */
  blindChangeCountMax: 1_000,
  /** In a database up to this size, one pass over any table or index is quick. */
  smallBytesMax: 4_194_304,
  /** The statements that are remembered. The oldest is evicted. */
  countMax: 1_024,
  /** The most characters of a remembered statement, with its values. */
  keyLengthMax: 16_384,
};

/** The trusted statements of one database in one version. */
export class Trust {
  /**
   * The statements that have run long without reaching a tick. They run in a process until they
   * prove quick again.
   */
  readonly overrunStatements: Set<string> = new Set();
  /** The connection that writes. */
  readonly #connection: Connection;
  /** The `total_changes()` at the last quick run, by the key of a statement. */
  readonly #changesAtQuickRun = new Map<string, number>();

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  isSmall(): boolean {
    const pragma = (name: string): number =>
      this.#connection.prepareInternal(`PRAGMA ${name}`).get()?.[name] as number;
    return pragma('page_count') * pragma('page_size') <= trustLimits.smallBytesMax;
  }

  /** @param hasNoTicks the statement has no ticks at all */
  has(key: string, hasNoTicks: boolean): boolean {
    const known = this.#changesAtQuickRun.get(key);
    if (known === undefined) return false;
    const changeCount = this.#changeCount();
    assert(known <= changeCount, 'trust is measured on one connection');
    const { changeCountMax, blindChangeCountMax } = trustLimits;
    if (changeCount - known > (hasNoTicks ? blindChangeCountMax : changeCountMax)) return false;
    this.#changesAtQuickRun.set(key, changeCount);
    return true;
  }

  grant(key: string): void {
    if (key.length > trustLimits.keyLengthMax) return;
    this.#changesAtQuickRun.delete(key);
    if (this.#changesAtQuickRun.size >= trustLimits.countMax)
      this.#changesAtQuickRun.delete(this.#changesAtQuickRun.keys().next().value as string);
    this.#changesAtQuickRun.set(key, this.#changeCount());
  }

  noteOverrun(sql: string): void {
    if (this.overrunStatements.size >= trustLimits.countMax)
      this.overrunStatements.delete(this.overrunStatements.keys().next().value as string);
    this.overrunStatements.add(sql);
  }

  withdraw(key: string): void {
    this.#changesAtQuickRun.delete(key);
  }

  #changeCount(): number {
    return this.#connection.prepareInternal('SELECT total_changes() AS count').get()
      ?.count as number;
  }
}
