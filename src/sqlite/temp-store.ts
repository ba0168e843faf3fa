// Decides whether SQLite keeps a connection's temporary data in files or in memory
// (`PRAGMA temp_store`). That data is what a statement sorts, and the undo data: a copy of each
// page that a command changes, by which the command can be rolled back alone.
//
// With files, a busy database writes more undo data than anything else. With memory, SQLite puts no
// bound on undo data or sorts. So memory is used only while all commands are small: they change few
// pages (`tryAdd`), and run no statement that may need much temporary data (`isSmall`). The setting
// cannot change within a transaction, so if a command proves large, its transaction is rolled back
// and runs again with files. Outcomes do not depend on the setting, so each replica decides alone.

import type { DatabaseSync } from 'node:sqlite';
import { doubled } from '../base/backoff.ts';
import { planOf } from './plans.ts';
import { statementsOf, wordOf } from './sql.ts';

/** Pages are estimated: each changed row counts as one, and one more for every 4 KiB of values. */
export const tempStoreLimits = {
  /** The undo data of a command with fewer pages stays in SQLite's buffer of 64 KiB anyway. */
  commandPagesMin: 12,
  /** A command that changes more pages is large. */
  commandPagesMax: 4_096,
  /** Memory is used after a transaction with so many commands of at least `commandPagesMin`. */
  commandCountMin: 4,
  /**
   * How many statements `isSmall` examines in one transaction, since each costs two preparations.
   * Further ones count as large.
   */
  examinedCountMax: 256,
  /**
   * How many transactions use files after a large command or read. The number doubles each time
   * that memory has to be given up.
   */
  fileCountMin: 4,
  fileCountMax: 4_096,
};

/** The instructions that open a sorter, a temporary table or a virtual table. */
const temporaryOpcodes = /^(?:SorterOpen|OpenAutoindex|OpenEphemeral|VOpen|VUpdate)$/;
/** A step of a plan that finds rows by equal values, or in the statement's text. */
const equalityLookupStep = /^SEARCH [^<>]*$|^SCAN (?:\d+ )?CONSTANT ROW|^SCAN \d+-ROW VALUES/;

export class TempStore {
  /** What `PRAGMA temp_store` is set to. */
  isInMemory = false;
  #commandPageCount = 0;
  #examinedCount = 0;
  /** The commands since the last choice that would have gained from memory. */
  #commandCount = 0;
  /** The transactions that must still use files. */
  #fileTransactionsLeft: number = tempStoreLimits.fileCountMin;
  #fallbackCount = 0;

  /** Called before each transaction of entries. @returns whether it should use memory */
  shouldUseMemory(): boolean {
    const isUseful = this.isInMemory || this.#commandCount >= tempStoreLimits.commandCountMin;
    const isWanted = isUseful && this.#fileTransactionsLeft === 0;
    this.#fileTransactionsLeft = Math.max(0, this.#fileTransactionsLeft - 1);
    this.#commandCount = 0;
    this.#examinedCount = 0;
    return isWanted;
  }

  beginCommand(): void {
    this.#commandPageCount = 0;
  }

  /** Counts the pages that the command has changed. @returns whether it is still small */
  tryAdd(pageCount: number): boolean {
    const { commandPagesMin, commandPagesMax } = tempStoreLimits;
    const wasBelow = this.#commandPageCount < commandPagesMin;
    this.#commandPageCount += pageCount;
    if (wasBelow && this.#commandPageCount >= commandPagesMin) this.#commandCount += 1;
    return this.#commandPageCount <= commandPagesMax;
  }

  /** Keeps the next transactions in files, for longer each time that memory has to be given up. */
  noteLargeWork(): void {
    const { fileCountMin, fileCountMax } = tempStoreLimits;
    if (this.isInMemory && this.#fileTransactionsLeft === 0) this.#fallbackCount += 1;
    this.#fileTransactionsLeft = doubled(fileCountMin, this.#fallbackCount, fileCountMax);
  }

  /**
   * Whether a statement needs no temporary data but the values in its text, the rows that it has
   * changed, and the keys of the rows that it finds by equal values.
   */
  isSmall(database: DatabaseSync, sql: string): boolean {
    if (++this.#examinedCount > tempStoreLimits.examinedCountMax) return false;
    const program = database.prepare(`EXPLAIN ${sql}`).all();
    // `EXPLAIN` lists the instructions of triggers after those of the statement, with addresses
    // that begin at 0 again. The query plan omits triggers, so it cannot show that their temporary
    // tables are small.
    const isOwn = (at: number): boolean => program[at]?.addr === at;
    let hasEphemeralTable = false;
    for (const [at, { opcode }] of program.entries()) {
      if (!temporaryOpcodes.test(String(opcode))) continue;
      if (opcode !== 'OpenEphemeral' || !isOwn(at)) return false;
      hasEphemeralTable = true;
    }
    if (!hasEphemeralTable) return true;
    return !copiesRows(sql) && planOf(database, sql).every((step) => equalityLookupStep.test(step));
  }
}

/** A write may copy all rows that it reads before it changes the first. Its plan does not tell. */
function copiesRows(sql: string): boolean {
  const [statement] = statementsOf(sql);
  const words = statement?.tokens.map(wordOf) ?? [];
  const isSource = (word: string, at: number): boolean =>
    word === 'from' && words[at - 1] !== 'delete';
  return statement?.effect === 'write' && words.some(isSource);
}
