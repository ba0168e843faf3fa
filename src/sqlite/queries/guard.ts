// Runs the statements of a query on the event loop, and stops them when the query has used up its
// time budget. The caller then runs the query again with a reader, a child process that takes its
// slow statements. A query plan does not tell a slow statement from a quick one, so each is tried.
//
// node:sqlite cannot interrupt a statement. So `interrupt-points.ts` adds ticks to its loops:
// conditions that are always true, and call `#tick`, which throws once the time is over.
//
// Some statements cannot have ticks everywhere. The part without them is the statement's `gap`, and
// could block the event loop for any time. Such a statement is normally not even begun here unless
// it is trusted, that is, known to be quick, as after a quick run in a reader. `Trust` remembers
// these statements.

import type { StatementSync } from 'node:sqlite';
import { assert, must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import type { Clock } from '../../ports/clock.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import type { Connection, Prepared } from '../connection.ts';
import { planOf } from '../plans.ts';
import { bytesOf, configuredStatement, rowIn, type Select, type SelectRunner } from '../rows.ts';
import {
  type Relation,
  rowFunction,
  rowsPerTick,
  tickFunction,
  withInterruptPoints,
} from './interrupt-points.ts';
import { type Trust, trustLimits } from './known-quick-statements.ts';
import { type CheckHeap, memoryLimits, memoryShortageOf } from './memory.ts';
import { withValuesHiddenFromPlanner } from './parameters.ts';

export const guardLimits = {
  /** The time that the statements of a query may take without yielding. */
  sliceMs: 10,
  /**
   * Until a query has read this many rows, it is stopped only after `pauseMs`. Otherwise a pause of
   * the process, or of its garbage collector, would send quick queries to a reader process.
   */
  rowCountMin: 2_000,
  pauseMs: 100,
  /** Each statement adds this many to the row count, however few rows it reads. */
  statementRowCount: 20,
  /**
   * For a call without `timeoutMs`, the longest run, with the time of its JavaScript. It leaves
   * time to stop within 5 s.
   */
  blockingMs: 4_900,
};

/** The clock is read once in so many rows. */
const rowsPerClockCheck = 32;

/**
 * What a stopped statement throws. The query may catch it, so only `Guard.stop` tells reliably
 * whether this run of the query was stopped.
 */
export const queryStoppedError: Error = new Error(
  'the query is slow, and begins again in another process',
);

/** A statement of the application, prepared with its ticks. */
interface Guarded {
  /** With ticks, unless it can have none. */
  readonly prepared: Prepared;
  /**
   * The part of the statement that has no ticks, and so cannot be stopped: `none`; `pass` (one scan
   * of a table, whose time does not depend on the parameters); `search` (a lookup in a virtual
   * table's index); or `any` (the whole statement).
   */
  readonly gap: 'none' | 'pass' | 'search' | 'any';
  /** Whether its last run on the event loop was slow. */
  wasSlow?: boolean;
}

/** Guards the statements of queries on one connection. */
export class Guard implements SelectRunner {
  readonly connection: Connection;
  /**
   * Set once the present run is stopped: at a statement, or else between two. `select` is undefined
   * in the second case. `shortage` says that it was stopped for lack of memory, and not of time.
   */
  stop: { readonly select: Select | undefined; readonly shortage?: KommanderError } | undefined;
  /** Whether the present run was stopped because it has lasted for `blockingMs`. */
  hasBlocked = false;
  quickStatements: Trust;
  readonly #clock: Clock;
  readonly #checkHeap: CheckHeap;
  /** An entry goes when the connection forgets its statement. */
  readonly #guarded = new WeakMap<Prepared, Guarded>();
  #budgetMs = 0;
  #mayRefuse = true;
  #runEndMs = Infinity;
  /** The time of the statements that have ended in this run of the query. */
  #spentMs = 0;
  #rowCount = 0;
  #rowCountAtClockCheck = 0;
  #beganMs = 0;
  #isOverdue = false;
  /** The bytes of the rows since the last look at the heap. */
  #uncheckedBytes = 0;

  constructor(connection: Connection, trust: Trust, clock: Clock, checkHeap: CheckHeap) {
    this.connection = connection;
    this.quickStatements = trust;
    this.#clock = clock;
    this.#checkHeap = checkHeap;
    connection.raw.function(tickFunction, () => this.#tick(rowsPerTick));
    connection.raw.function(rowFunction, () => this.#tick(1));
  }

  /**
   * @param mayRefuse a reader process can take over the statements that cannot be stopped
   * @param isUntimed the run may last only `blockingMs`
   */
  beginRun(budgetMs: number, mayRefuse: boolean, isUntimed = false): void {
    assert(!Number.isNaN(budgetMs), 'a run has a time budget');
    this.stop = undefined;
    this.#uncheckedBytes = 0;
    this.#budgetMs = budgetMs;
    this.#mayRefuse = mayRefuse;
    this.#runEndMs = isUntimed ? this.#clock.monotonicMs() + guardLimits.blockingMs : Infinity;
    this.hasBlocked = false;
    this.#spentMs = 0;
    this.#rowCount = 0;
    this.#rowCountAtClockCheck = 0;
    this.#isOverdue = false;
  }

  first(select: Select): object | undefined {
    const guarded = this.#guardedOrStop(select);
    const cells = this.#timed(select, guarded, () =>
      configuredStatement(guarded.prepared, select).get(...select.values),
    ) as unknown[] | undefined;
    if (cells === undefined) return undefined;
    this.#noteRow(select, cells, 0);
    return rowIn(guarded.prepared, select, cells);
  }

  all(select: Select): object[] {
    const guarded = this.#guardedOrStop(select);
    return this.#timed(select, guarded, () => {
      const rows: object[] = [];
      let byteCount = 0;
      const found = configuredStatement(guarded.prepared, select).iterate(...select.values);
      // A hard time limit (`isBrief`) may terminate this loop without running `finally`.
      // Registering the iterator with the scope makes sure that the statement is still reset.
      const scope = must(this.connection.scope, 'a statement runs within its query');
      scope.iterators ??= new Set();
      scope.iterators.add(found);
      try {
        for (const cells of found as Iterable<unknown> as Iterable<unknown[]>) {
          byteCount += this.#noteRow(select, cells, byteCount);
          rows.push(rowIn(guarded.prepared, select, cells));
        }
      } finally {
        scope.iterators.delete(found);
        found.return?.();
      }
      return rows;
    });
  }

  /** Not a generator: one that a hard time limit has terminated midway could not be closed. */
  iterate(select: Select): IterableIterator<object> {
    const guarded = this.#guardedOrStop(select);
    // The same statement may be used again while this one is under way.
    const { raw } = this.connection;
    const statement = raw.prepare(guarded.prepared.statement.sourceSQL);
    const separateStatement = { ...guarded.prepared, statement, readsBigInts: undefined };
    const rows = this.#timed(select, guarded, () =>
      configuredStatement(separateStatement, select).iterate(...select.values),
    );
    let isDone = false;
    const end = (): IteratorResult<object> => {
      isDone = true;
      rows.return?.();
      return { done: true, value: undefined };
    };
    const iterator: IterableIterator<object> = {
      [Symbol.iterator]: () => iterator,
      next: () => {
        if (this.stop !== undefined) throw queryStoppedError;
        if (isDone) return end();
        // Set in advance: after a failure or the last row, another `next()` would restart the
        // statement.
        isDone = true;
        const next = this.#timed(select, guarded, () => rows.next());
        if (next.done === true) return end();
        isDone = false;
        const cells = next.value as unknown as unknown[];
        this.#noteRow(select, cells, 0);
        // This use keeps the statement from the garbage collector.
        return { value: rowIn(separateStatement, select, cells) };
      },
      return: end,
    };
    return iterator;
  }

  /** Grants or withdraws a statement's trust, by the CPU time that it has needed in a reader. */
  noteTime(select: Select, cpuMs: number): void {
    const guarded = this.#guardedFor(select.sql);
    const isQuick = cpuMs <= trustLimits.quickMs;
    if (isQuick) this.quickStatements.overrunStatements.delete(select.sql);
    if (guarded.gap === 'none') return;
    if (isQuick) this.quickStatements.grant(trustKeyOf(guarded, select));
    else this.quickStatements.withdraw(trustKeyOf(guarded, select));
  }

  /**
   * Stops the run unless the heap has space for a second copy of the statement's rows.
   * @param heldBytes its earlier rows, if the query gets them all at once
   * @returns the bytes of this row
   */
  #noteRow(select: Select, cells: readonly unknown[], heldBytes: number): number {
    const byteCount = bytesOf(cells);
    this.#uncheckedBytes += byteCount;
    if (this.#uncheckedBytes < memoryLimits.pieceBytes) return byteCount;
    this.#uncheckedBytes = 0;
    const shortage = memoryShortageOf(this.#checkHeap, heldBytes + byteCount);
    if (shortage === undefined) return byteCount;
    this.stop ??= { select, shortage };
    throw queryStoppedError;
  }

  #guardedOrStop(select: Select): Guarded {
    if (this.stop !== undefined) throw queryStoppedError;
    const guarded = this.#guardedFor(select.sql);
    if (this.#isOverBudget(this.#spentMs)) throw this.#stopAt(undefined);
    this.#rowCount += guardLimits.statementRowCount;
    if (this.#mayRefuse && !this.#mayBegin(guarded, select)) throw this.#stopAt(select);
    return guarded;
  }

  /**
   * Whether the statement may start on the event loop: it has ticks throughout, or is trusted, or
   * has some ticks and the database is small. It may not if it once ran far beyond its budget
   * without being stopped (`overrunStatements`).
   */
  #mayBegin(guarded: Guarded, select: Select): boolean {
    const { overrunStatements } = this.quickStatements;
    if (overrunStatements.size > 0 && overrunStatements.has(select.sql)) return false;
    const hasNoTicks = guarded.gap === 'any';
    if (guarded.gap === 'none' || this.quickStatements.has(trustKeyOf(guarded, select), hasNoTicks))
      return true;
    if (hasNoTicks || !this.quickStatements.isSmall()) return false;
    if (guarded.gap === 'pass') this.quickStatements.grant(select.sql);
    return true;
  }

  #timed<Result>(select: Select, guarded: Guarded, step: () => Result): Result {
    assert(this.stop === undefined, 'a run that is stopped reads no further row');
    this.#beganMs = this.#clock.monotonicMs();
    this.hasBlocked = this.#beganMs > this.#runEndMs;
    if (this.hasBlocked) throw this.#stopAt(undefined);
    try {
      return this.connection.attempt(select.sql, step);
    } catch (error) {
      throw this.#isOverdue ? this.#stopAt(select) : error;
    } finally {
      const elapsedMs = this.#clock.monotonicMs() - this.#beganMs;
      this.#spentMs += elapsedMs;
      this.connection.noteTime(select.sql, elapsedMs);
      // One slow run may be due to a pause of the process, so trust is lost only at the second.
      const isSlow = elapsedMs > 2 * trustLimits.quickMs;
      if (isSlow && guarded.wasSlow && guarded.gap !== 'none')
        this.quickStatements.withdraw(trustKeyOf(guarded, select));
      guarded.wasSlow = isSlow;
      if (elapsedMs > this.#budgetMs + guardLimits.pauseMs)
        this.quickStatements.noteOverrun(select.sql);
    }
  }

  #tick(rowCount: number): number {
    this.#rowCount += rowCount;
    if (this.#rowCount - this.#rowCountAtClockCheck < rowsPerClockCheck) return 1;
    this.#rowCountAtClockCheck = this.#rowCount;
    const nowMs = this.#clock.monotonicMs();
    this.hasBlocked = nowMs > this.#runEndMs;
    this.#isOverdue = this.hasBlocked || this.#isOverBudget(this.#spentMs + nowMs - this.#beganMs);
    if (this.#isOverdue) throw queryStoppedError;
    return 1;
  }

  #isOverBudget(spentMs: number): boolean {
    if (spentMs <= this.#budgetMs) return false;
    return this.#rowCount >= guardLimits.rowCountMin || spentMs > guardLimits.pauseMs;
  }

  #stopAt(select: Select | undefined): Error {
    this.stop ??= { select };
    return queryStoppedError;
  }

  #guardedFor(sql: string): Guarded {
    const { connection } = this;
    return connection.attempt(sql, () => {
      const original = connection.prepareCached(sql, 'query');
      let guarded = this.#guarded.get(original);
      if (guarded === undefined) {
        guarded = guardedOf(connection, original);
        this.#guarded.set(original, guarded);
      }
      return guarded;
    });
  }
}

/** Adds ticks to a statement where possible, and determines its `gap`. */
function guardedOf(connection: Connection, original: Prepared): Guarded {
  const { raw } = connection;
  const relations = new Map<string, Relation | undefined>();
  const { sourceSQL } = original.statement;
  const unmodified: Guarded = { prepared: original, gap: 'any' };
  const plan = planOf(raw, sourceSQL);
  if (plan.length === 1 && plan[0]?.endsWith('(rowid=?)')) return { ...unmodified, gap: 'none' };
  const ticked = withInterruptPoints(sourceSQL, (name) => {
    if (!relations.has(name)) relations.set(name, relationOf(connection, name));
    return relations.get(name);
  });
  if (ticked === undefined) return unmodified;
  const partial = connection.prepareInternal('SELECT 1 FROM pragma_index_list(?) WHERE partial');
  // If the planner may use the value of a parameter, SQLite prepares the statement again for each
  // run. So hide the values where they cannot improve the plan.
  const sql = withValuesHiddenFromPlanner(ticked.sql, {
    compared: [...relations.keys()].every((name) => partial.get(name) === undefined),
    limits: !plan.some((step) => step.includes('TEMP B-TREE')),
  });
  let statement: StatementSync;
  try {
    statement = raw.prepare(sql);
  } catch (error) {
    // A keyword was used as a name, which has misled the rewriting.
    if (sqliteCodeOf(error) === undefined) throw error;
    return unmodified;
  }
  // Use the rewritten statement only if its plan is unchanged: it then gives the same rows in the
  // same order, and is as fast.
  if (shapeOf(planOf(raw, sql)) !== shapeOf(plan)) return unmodified;
  const hasUntickedScan =
    ticked.hasShortcut || plan.some((step) => /AUTOMATIC|BLOOM FILTER ON/.test(step));
  const scanGap = hasUntickedScan ? 'pass' : 'none';
  assert(statement.columns().length === original.columnNames.length, 'ticks add no column');
  return {
    prepared: { ...original, statement, readsBigInts: undefined },
    gap: ticked.hasSearch ? 'search' : scanGap,
  };
}

/**
 * A plan without names and numbers. The rewriting turns a view into a subquery, which has another
 * name and shifts the numbers of the other subqueries.
 */
function shapeOf(plan: readonly string[]): string {
  const nameless = /^(SCAN|SEARCH|MATERIALIZE|CO-ROUTINE) \S+|(SUBQUERY) \d+/;
  return plan.map((step) => step.replace(nameless, '$1$2')).join('\n');
}

function relationOf(connection: Connection, name: string): Relation | undefined {
  const row = connection
    .prepareInternal('SELECT name, type, wr FROM pragma_table_list(?)')
    .get(name);
  if (row === undefined) return undefined;
  const textOf = (sql: string): string =>
    String(connection.prepareInternal(sql).get(row.name ?? '')?.value);
  if (row.type === 'virtual') return { kind: 'virtual' };
  if (row.type === 'view') {
    const sql = "SELECT sql AS value FROM sqlite_schema WHERE type = 'view' AND name = ?";
    return { kind: 'view', definition: textOf(sql) };
  }
  if (row.wr === 0) return { kind: 'table' };
  const keyColumn = textOf('SELECT name AS value FROM pragma_table_info(?) WHERE pk = 1');
  return { kind: 'tableWithoutRowid', keyColumn };
}

/**
 * The key under which a statement is trusted. Unless its `gap` is `pass`, the key includes the
 * values of the parameters: a quick search for a rare word says nothing about one for a common
 * word.
 */
function trustKeyOf({ gap }: Guarded, { sql, values }: Select): string {
  if (gap === 'pass') return sql;
  return JSON.stringify([sql, values], (_, value: unknown) =>
    typeof value === 'bigint' ? [String(value)] : value,
  );
}
