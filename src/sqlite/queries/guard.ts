// Runs the statements of a query on the event loop, and stops them when the query has had its time.
// A query plan does not tell a slow statement from a quick one, so each is tried. It runs with
// ticks: conditions that `ticks.ts` adds, at which it can be stopped. A statement that cannot be
// stopped is not even begun, unless it is known to be quick.

import type { StatementSync } from 'node:sqlite';
import type { Clock } from '../../ports/clock.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import type { Connection, Prepared } from '../connection.ts';
import { planOf } from '../plans.ts';
import { plain, rowMaker, type Select, type SelectRunner, setTo } from '../rows.ts';
import { type Relation, rowFunction, rowsPerTick, tickFunction, withTicks } from './ticks.ts';
import { type Trust, trustLimits } from './trust.ts';

export const guardLimits = {
  /** The time that the statements of a query may take in one piece. */
  sliceMs: 10,
  /**
   * Until a query has read this many rows, it is stopped only after `pauseMs`. Otherwise a pause of
   * the process, or of its garbage collector, would send quick queries to a reader process.
   */
  rowCountMin: 2_000,
  pauseMs: 100,
  /** The rows that a statement counts as, however few it reads. */
  statementRowCount: 20,
};

/** The clock is read once in so many rows. */
const rowsPerLook = 32;

/**
 * What a stopped statement throws. The query may catch it, so only `Guard.stop` tells reliably
 * whether this run of the query was stopped.
 */
export const stopped: Error = new Error('the query is slow, and begins again in another process');

/** A statement of the application as the guard runs it. */
interface Guarded {
  /** With ticks, unless it can have none. */
  readonly prepared: Prepared;
  /**
   * Which part of the statement cannot be stopped: none, one pass over a table, the search in an
   * index of a virtual table, or any part. The time of one pass does not depend on the values of
   * parameters.
   */
  readonly gap: 'none' | 'pass' | 'search' | 'any';
  /** Present if the ticks have changed the names of its columns. */
  readonly rowOf: ((cells: readonly unknown[]) => object) | undefined;
  /** Whether its last run on the event loop was slow. */
  wasSlow?: boolean;
}

/** Guards the statements of queries on one connection. */
export class Guard implements SelectRunner {
  readonly connection: Connection;
  /** Set once the present run is stopped: at a statement, or else between two. */
  stop: { readonly select: Select | undefined } | undefined;
  trust: Trust;
  readonly #clock: Clock;
  /** An entry goes when the connection forgets its statement. */
  readonly #guarded = new WeakMap<Prepared, Guarded>();
  #budgetMs = 0;
  #mayRefuse = true;
  /** The time of the statements that have ended in this run of the query. */
  #spentMs = 0;
  #rowCount = 0;
  #lookedAtRowCount = 0;
  #beganMs = 0;
  #isOverdue = false;

  constructor(connection: Connection, trust: Trust, clock: Clock) {
    this.connection = connection;
    this.trust = trust;
    this.#clock = clock;
    connection.raw.function(tickFunction, () => this.#tick(rowsPerTick));
    connection.raw.function(rowFunction, () => this.#tick(1));
  }

  /** @param mayRefuse a reader process can take over the statements that cannot be stopped */
  beginRun(budgetMs: number, mayRefuse: boolean): void {
    this.stop = undefined;
    this.#budgetMs = budgetMs;
    this.#mayRefuse = mayRefuse;
    this.#spentMs = 0;
    this.#rowCount = 0;
    this.#lookedAtRowCount = 0;
    this.#isOverdue = false;
  }

  first(select: Select): object | undefined {
    const guarded = this.#admitted(select);
    const row = this.#timed(select, guarded, () =>
      statementOf(guarded, select).get(...select.values),
    );
    return row && rowIn(guarded, select, row);
  }

  all(select: Select): object[] {
    const guarded = this.#admitted(select);
    const rows = this.#timed(select, guarded, () =>
      statementOf(guarded, select).all(...select.values),
    );
    return rows.map((row) => rowIn(guarded, select, row));
  }

  *iterate(select: Select): Generator<object> {
    const kept = this.#admitted(select);
    // The same statement may be used again while this one is under way.
    const { raw } = this.connection;
    const statement = raw.prepare(kept.prepared.statement.sourceSQL);
    const prepared = { ...kept.prepared, statement, readsBigInts: false, returnsArrays: false };
    const rows = this.#timed(select, kept, () =>
      statementOf({ ...kept, prepared }, select).iterate(...select.values),
    );
    try {
      for (;;) {
        if (this.stop !== undefined) throw stopped;
        const next = this.#timed(select, kept, () => rows.next());
        // This use of the statement keeps it from the garbage collector.
        if (next.done === true) return statement;
        yield rowIn(kept, select, next.value);
      }
    } finally {
      rows.return?.();
    }
  }

  /** Grants or withdraws a statement's trust, by the CPU time that it has needed in a reader. */
  noteTime(select: Select, cpuMs: number): void {
    const guarded = this.#guardedFor(select.sql);
    const isQuick = cpuMs <= trustLimits.quickMs;
    if (isQuick) this.trust.overruns.delete(select.sql);
    if (guarded.gap === 'none') return;
    if (isQuick) this.trust.grant(keyOf(guarded, select));
    else this.trust.withdraw(keyOf(guarded, select));
  }

  #admitted(select: Select): Guarded {
    if (this.stop !== undefined) throw stopped;
    const guarded = this.#guardedFor(select.sql);
    if (this.#isOver(this.#spentMs)) throw this.#stopAt(undefined);
    this.#rowCount += guardLimits.statementRowCount;
    if (this.#mayRefuse && !this.#mayBegin(guarded, select)) throw this.#stopAt(select);
    return guarded;
  }

  #mayBegin(guarded: Guarded, select: Select): boolean {
    const { overruns } = this.trust;
    if (overruns.size > 0 && overruns.has(select.sql)) return false;
    const isBlind = guarded.gap === 'any';
    if (guarded.gap === 'none' || this.trust.has(keyOf(guarded, select), isBlind)) return true;
    if (isBlind || !this.trust.isSmall()) return false;
    if (guarded.gap === 'pass') this.trust.grant(select.sql);
    return true;
  }

  #timed<Result>(select: Select, guarded: Guarded, step: () => Result): Result {
    this.#beganMs = this.#clock.monotonicMs();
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
        this.trust.withdraw(keyOf(guarded, select));
      guarded.wasSlow = isSlow;
      if (elapsedMs > this.#budgetMs + guardLimits.pauseMs) this.trust.noteOverrun(select.sql);
    }
  }

  #tick(rowCount: number): number {
    this.#rowCount += rowCount;
    if (this.#rowCount - this.#lookedAtRowCount < rowsPerLook) return 1;
    this.#lookedAtRowCount = this.#rowCount;
    this.#isOverdue = this.#isOver(this.#spentMs + this.#clock.monotonicMs() - this.#beganMs);
    if (this.#isOverdue) throw stopped;
    return 1;
  }

  #isOver(spentMs: number): boolean {
    if (spentMs <= this.#budgetMs) return false;
    return this.#rowCount >= guardLimits.rowCountMin || spentMs > guardLimits.pauseMs;
  }

  #stopAt(select: Select | undefined): Error {
    this.stop ??= { select };
    return stopped;
  }

  #guardedFor(sql: string): Guarded {
    const { connection } = this;
    return connection.attempt(sql, () => {
      const original = connection.prepared(sql, 'query');
      let guarded = this.#guarded.get(original);
      if (guarded === undefined) {
        guarded = guardedOf(connection, original);
        this.#guarded.set(original, guarded);
      }
      return guarded;
    });
  }
}

function guardedOf(connection: Connection, original: Prepared): Guarded {
  const { raw } = connection;
  const relations = new Map<string, Relation | undefined>();
  const { sourceSQL } = original.statement;
  const asItIs: Guarded = { prepared: original, gap: 'any', rowOf: undefined };
  const plan = planOf(raw, sourceSQL);
  if (plan.length === 1 && plan[0]?.endsWith('(rowid=?)')) return { ...asItIs, gap: 'none' };
  const ticked = withTicks(sourceSQL, (name) => {
    if (!relations.has(name)) relations.set(name, relationOf(connection, name));
    return relations.get(name);
  });
  if (ticked === undefined) return asItIs;
  let statement: StatementSync;
  try {
    statement = raw.prepare(ticked.sql);
  } catch (error) {
    // A keyword was used as a name, which has misled the rewriting.
    if (sqliteCodeOf(error) === undefined) throw error;
    return asItIs;
  }
  // The same loops in the same order give the same rows, in the same time.
  if (shapeOf(planOf(raw, ticked.sql)) !== shapeOf(plan)) return asItIs;
  const hasPass = ticked.hasShortcut || plan.some((step) => /AUTOMATIC|BLOOM FILTER ON/.test(step));
  const ownGap = hasPass ? 'pass' : 'none';
  // A column without an alias is named by the text of its expression. If that has a subquery, the
  // ticks have changed the name.
  const names = original.statement.columns().map(({ name }) => name);
  const isRenamed = statement.columns().some(({ name }, at) => name !== names[at]);
  return {
    prepared: { ...original, statement, readsBigInts: false, returnsArrays: false },
    gap: ticked.hasSearch ? 'search' : ownGap,
    rowOf: isRenamed ? rowMaker(names) : undefined,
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
  const row = connection.own('SELECT name, type, wr FROM pragma_table_list(?)').get(name);
  if (row === undefined) return undefined;
  const textOf = (sql: string): string => String(connection.own(sql).get(row.name ?? '')?.value);
  if (row.type === 'virtual') return { kind: 'virtual' };
  if (row.type === 'view') {
    const sql = "SELECT sql AS value FROM sqlite_schema WHERE type = 'view' AND name = ?";
    return { kind: 'view', definition: textOf(sql) };
  }
  if (row.wr === 0) return { kind: 'table' };
  const keyColumn = textOf('SELECT name AS value FROM pragma_table_info(?) WHERE pk = 1');
  return { kind: 'tableWithoutRowid', keyColumn };
}

function statementOf({ prepared, rowOf }: Guarded, select: Select): StatementSync {
  return setTo(prepared, rowOf === undefined ? select : { ...select, returnsArrays: true });
}

function rowIn({ rowOf }: Guarded, { returnsArrays }: Select, row: object): object {
  return rowOf === undefined || returnsArrays ? plain(row) : rowOf(row as unknown[]);
}

/**
 * The key under which a statement is trusted. Unless its `gap` is `pass`, the key includes the
 * values of the parameters: a quick search for a rare word says nothing about one for a common
 * word.
 */
function keyOf({ gap }: Guarded, { sql, values }: Select): string {
  if (gap === 'pass') return sql;
  return JSON.stringify([sql, values], (_, value: unknown) =>
    typeof value === 'bigint' ? [String(value)] : value,
  );
}
