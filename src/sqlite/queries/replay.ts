// Lets a query use the rows from a reader process. A query is synchronous, and so cannot wait for
// them. Instead it is run again on the same state, and then gets the rows of its earlier runs at
// once. So each run gets further than the last.

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../ports/clock.ts';
import { errorOf, type Thrown } from '../processes/prelude.ts';
import { rowMaker, type Select, type SelectRunner } from '../rows.ts';
import { type Guard, guardLimits, stopped } from './guard.ts';
import { trustLimits } from './trust.ts';

/** `iterate` reads so many rows ahead, and this many times more whenever they are used up. */
const aheadCount = 1_024;
const aheadFactor = 16;

/** What is kept of a statement besides its rows. */
const statementBytes = 256;

/** A statement, and the number of its first rows that are wanted. */
export interface Wanted extends Select {
  readonly rowCountMax: number;
}

/** What a statement has given in a process. */
export type Fetched = { readonly elapsedMs: number; readonly cpuMs: number } & (
  | { readonly rows: readonly (readonly unknown[])[] }
  | { readonly thrown: Thrown }
);

interface Known {
  readonly wanted: Wanted;
  /** Throws what the statement has thrown. */
  readonly rows: () => readonly (readonly unknown[])[];
  /** Absent if the rows are wanted as arrays. */
  readonly rowOf: ((cells: readonly unknown[]) => object) | undefined;
  /** Present if it ran in a process. */
  readonly cpuMs?: number;
  readonly byteCount: number;
}

/** The statements of one call of a query, on a connection that stays in one state. */
export class Replay implements SelectRunner {
  /** Set once the present run is stopped, with the statement that a process has to run, if any. */
  stop: { readonly wanted: Wanted | undefined } | undefined;
  /** An estimate for all rows that are kept. */
  byteCount = 0;
  /** Statements that a process has run in vain, because the next run had other values. */
  wastedCount = 0;
  /** The statement that has taken longest in a process. */
  slowest: { readonly sql: string; readonly elapsedMs: number } | undefined;
  readonly #guard: Guard;
  readonly #clock: Clock;
  readonly #beganMs: number;
  /** By the order in which the query makes its statements. */
  readonly #known: Known[] = [];
  /** In the same order, the number of rows to read ahead where `aheadCount` was too few. */
  readonly #aheadCounts = new Map<number, number>();
  /** The statements that were slow the last time, and are not tried on the event loop. */
  readonly #slowTexts = new Set<string>();
  #at = 0;
  #runBeganMs = 0;
  #isReplaying = true;
  #mayLeave = true;
  /** The furthest statement before which a run has used up its time. */
  #furthestAt = 0;
  /**
   * The time that a run has for new statements. It doubles when a run gets no further than the last
   * one, as happens if their statements differ.
   */
  #sliceMs = guardLimits.sliceMs;

  /** @param slowSql the statement at which the query was stopped before */
  constructor(guard: Guard, clock: Clock, slowSql: string | undefined) {
    this.#guard = guard;
    this.#clock = clock;
    this.#beganMs = clock.monotonicMs();
    if (slowSql !== undefined) this.#slowTexts.add(slowSql);
  }

  beginRun(): void {
    this.stop = undefined;
    this.#at = 0;
    this.#isReplaying = true;
    this.#runBeganMs = this.#clock.monotonicMs();
  }

  /** Takes the outcome of the statement at which the last run has stopped. */
  add(wanted: Wanted, fetched: Fetched): void {
    const { elapsedMs, cpuMs } = fetched;
    const { sql } = wanted;
    if (cpuMs > trustLimits.quickMs) this.#slowTexts.add(sql);
    else this.#slowTexts.delete(sql);
    if (elapsedMs >= (this.slowest?.elapsedMs ?? 0)) this.slowest = { sql, elapsedMs };
    const { connection } = this.#guard;
    const fail = (thrown: Thrown) => (): never =>
      connection.attempt(sql, () => {
        throw errorOf(thrown);
      });
    const known =
      'rows' in fetched
        ? this.#knownOf(wanted, fetched.rows)
        : failure(wanted, fail(fetched.thrown));
    this.#keep(this.#at - 1, { ...known, cpuMs });
  }

  first(select: Select): object | undefined {
    const known = this.#next(select, 1);
    const [cells] = known.rows();
    return cells && rowIn(known, cells);
  }

  all(select: Select): object[] {
    const known = this.#next(select, Infinity);
    return known.rows().map((cells) => rowIn(known, cells));
  }

  *iterate(select: Select): Generator<object> {
    const at = this.#at;
    const rowCountMax = this.#aheadCounts.get(at) ?? aheadCount;
    const known = this.#next(select, rowCountMax);
    const rows = known.rows();
    for (const cells of rows) yield rowIn(known, cells);
    if (rows.length < rowCountMax) return;
    this.#aheadCounts.set(at, rowCountMax * aheadFactor);
    this.stop ??= { wanted: undefined };
    throw stopped;
  }

  #next(select: Select, rowCountMax: number): Known {
    if (this.stop !== undefined) throw stopped;
    const at = this.#at++;
    const wanted = { ...select, rowCountMax };
    const known = this.#known[at];
    if (known !== undefined) {
      const isSame = isSameSelect(known.wanted, wanted, this.#clock.monotonicMs() - this.#beganMs);
      if (isSame && known.wanted.rowCountMax === rowCountMax) return known;
      if (!isSame) this.#noteLoss(known);
    }
    return this.#keep(at, this.#tried(wanted));
  }

  /**
   * Notes that the rows from a process were of no use, as happens if the query draws random numbers
   * or keeps state of its own.
   */
  #noteLoss({ cpuMs }: Known): void {
    if (cpuMs === undefined) return;
    // A quick statement may as well run on the event loop, even if it cannot be stopped.
    if (cpuMs <= trustLimits.quickMs) this.#mayLeave = false;
    else this.wastedCount += 1;
  }

  #tried(wanted: Wanted): Known {
    const guard = this.#guard;
    if (this.#isReplaying) {
      // A run does at least as much new work as it has repeated, which bounds the total time of the
      // repetitions.
      const replayedMs = this.#clock.monotonicMs() - this.#runBeganMs;
      guard.beginRun(Math.max(this.#sliceMs, replayedMs), this.#mayLeave);
      this.#isReplaying = false;
    }
    if (this.#slowTexts.has(wanted.sql)) {
      this.stop = { wanted };
      throw stopped;
    }
    try {
      return this.#knownOf(wanted, cellsOf(guard, { ...wanted, returnsArrays: true }));
    } catch (error) {
      if (guard.stop === undefined)
        return failure(wanted, () => {
          throw error;
        });
      this.stop = { wanted: guard.stop.select && wanted };
      if (this.stop.wanted === undefined && this.#at <= this.#furthestAt) this.#sliceMs *= 2;
      this.#furthestAt = Math.max(this.#furthestAt, this.#at);
      throw stopped;
    }
  }

  #knownOf(wanted: Wanted, rows: readonly (readonly unknown[])[]): Known {
    const { statement } = this.#guard.connection.prepared(wanted.sql, 'query');
    const isNamed = !wanted.returnsArrays && rows.length > 0;
    const rowOf = isNamed ? rowMaker(statement.columns().map(({ name }) => name)) : undefined;
    let byteCount = statementBytes;
    for (const cells of rows) for (const cell of cells) byteCount += bytesOf(cell);
    return { wanted, rows: () => rows, rowOf, byteCount };
  }

  #keep(at: number, known: Known): Known {
    this.byteCount += known.byteCount - (this.#known[at]?.byteCount ?? 0);
    this.#known[at] = known;
    return known;
  }
}

function failure(wanted: Wanted, fail: () => never): Known {
  return { wanted, rows: fail, rowOf: undefined, byteCount: statementBytes };
}

function cellsOf(guard: Guard, wanted: Wanted): unknown[][] {
  const { rowCountMax } = wanted;
  if (rowCountMax === Infinity) return guard.all(wanted) as unknown[][];
  if (rowCountMax === 1) {
    const row = guard.first(wanted) as unknown[] | undefined;
    return row === undefined ? [] : [row];
  }
  const rows: unknown[][] = [];
  for (const row of guard.iterate(wanted)) if (rows.push(row as unknown[]) === rowCountMax) break;
  return rows;
}

/** A copy, because the query may change its rows. */
function rowIn({ rowOf }: Known, cells: readonly unknown[]): object {
  const copy = cells.map((cell) => (cell instanceof Uint8Array ? new Uint8Array(cell) : cell));
  return rowOf === undefined ? copy : rowOf(copy);
}

/** As the reader's program estimates it. */
function bytesOf(cell: unknown): number {
  return 16 + ((cell as { readonly length?: number } | null)?.length ?? 0);
}

/**
 * Two statements count as the same even if a time among their values has advanced. A query may take
 * a value from the clock, as in `Date.now() - dayMs`. The rows for the earlier value are right too,
 * since that value was read during the same call.
 */
function isSameSelect(before: Select, now: Select, elapsedMs: number): boolean {
  if (before.sql !== now.sql || before.readsBigInts !== now.readsBigInts) return false;
  if (before.returnsArrays !== now.returnsArrays) return false;
  const [old, given] = [flatValues(before), flatValues(now)];
  // A time in whole seconds may have gone on by one.
  const isLater = (value: unknown, at: number): boolean => {
    const driftMs = timeMsIn(value) - timeMsIn(old[at]);
    return driftMs > 0 && driftMs <= elapsedMs + 1_000;
  };
  return (
    old.length === given.length &&
    given.every((value, at) => isDeepStrictEqual(value, old[at]) || isLater(value, at))
  );
}

function flatValues({ values }: Select): readonly unknown[] {
  const [first, ...rest] = values;
  const isNamed = typeof first === 'object' && first !== null && !ArrayBuffer.isView(first);
  return isNamed ? [...Object.entries(first).flat(), ...rest] : values;
}

/**
 * The time in a text in ISO 8601, or in seconds or milliseconds since 1970; NaN for any other
 * value.
 */
function timeMsIn(value: unknown): number {
  if (typeof value === 'string')
    return /^\d{4}-\d\d-\d\d[T ]\d\d:/.test(value) ? Date.parse(value) : Number.NaN;
  const number = typeof value === 'number' || typeof value === 'bigint' ? Number(value) : 0;
  if (number >= 1e12 && number < 1e13) return number;
  return number >= 1e9 && number < 1e10 ? 1_000 * number : Number.NaN;
}
