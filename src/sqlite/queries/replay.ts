// Lets a query use rows that come from a reader, the child process that runs its slow statements. A
// query is a synchronous function, and cannot wait for them. So at a slow statement, `Replay` stops
// this run of the function by throwing. `moved-query.ts` then fetches the rows, passes them to
// `add`, and runs the function again from its beginning, on the same state of the database.
//
// The rows of every statement are cached under its position in the run: first, second, and so on. A
// later run gets them at once if it makes the same statement, with the same values, at that
// position. Any other statement is tried on the event loop, under the time limit of `Guard`. So
// each run gets further than the last, or else shows that the query does not repeat itself, and
// cannot use a reader.

import { isDeepStrictEqual } from 'node:util';
import { assert, must } from '../../base/assert.ts';
import type { Clock } from '../../ports/clock.ts';
import { errorOf, type Thrown } from '../processes/protocol.ts';
import { bytesOf, type Select, type SelectRunner } from '../rows.ts';
import { type Guard, guardLimits, queryStoppedError } from './guard.ts';
import { trustLimits } from './known-quick-statements.ts';

/**
 * Nobody knows in advance how many rows a query will take from an iterator. So `iterate` fetches
 * `aheadCount` rows. If the query uses them up, it runs again with `aheadFactor` times as many.
 */
const aheadCount = 1_024;
const aheadFactor = 16;

/** The estimated memory of a cached statement, without its rows. */
const statementBytes = 256;

/** A statement, and the number of its first rows that are wanted. */
export interface RowRequest extends Select {
  readonly rowCountMax: number;
}

/** The outcome of a statement in a reader: its rows or its error. */
export type Fetched = { readonly elapsedMs: number; readonly cpuMs: number } & (
  | { readonly rows: readonly (readonly unknown[])[] }
  | { readonly thrown: Thrown }
);

/** Where a run has stopped. */
export interface Stop {
  /** The position of the statement among those of the run. */
  readonly position: number;
  /**
   * The statement that the reader has to run. Without it, the run has only yielded to the event
   * loop.
   */
  readonly request: RowRequest | undefined;
  /**
   * An earlier run had another statement or other values at this position, so the query is not
   * repeatable, and a further run would not help.
   */
  readonly isNondeterministic: boolean;
}

interface CachedStatement {
  readonly request: RowRequest;
  /** Throws what the statement has thrown. Absent while the reader runs the statement. */
  readonly rows?: () => readonly (readonly unknown[])[];
  /** Absent if the rows are wanted as arrays. */
  readonly rowOf?: ((cells: readonly unknown[]) => object) | undefined;
  readonly byteCount: number;
}

type Answered = CachedStatement & Required<Pick<CachedStatement, 'rows'>>;

/** The statements of one call of a query, on a connection that stays in one state. */
export class Replay implements SelectRunner {
  /** Set once the present run is stopped. */
  stop: Stop | undefined;
  /** An estimate for all rows that are kept. Invariant: the sum over `#cachedStatements`. */
  byteCount = 0;
  /** The statement that has taken longest in the reader. */
  slowestStatement: { readonly sql: string; readonly elapsedMs: number } | undefined;
  readonly #guard: Guard;
  readonly #clock: Clock;
  /** By the order in which the query makes its statements. Invariant: it has no gap. */
  readonly #cachedStatements: CachedStatement[] = [];
  /** In the same order, the number of rows to read ahead where `aheadCount` was too few. */
  readonly #aheadCounts = new Map<number, number>();
  /** The statements that were slow the last time, and are not tried on the event loop. */
  readonly #slowSql = new Set<string>();
  #position = 0;
  #runBeganMs = 0;
  #isReplaying = true;

  /** @param slowSql the statement at which the query was stopped before */
  constructor(guard: Guard, clock: Clock, slowSql: string | undefined) {
    this.#guard = guard;
    this.#clock = clock;
    if (slowSql !== undefined) this.#slowSql.add(slowSql);
  }

  beginRun(): void {
    this.stop = undefined;
    this.#position = 0;
    this.#isReplaying = true;
    this.#runBeganMs = this.#clock.monotonicMs();
  }

  /** Caches the outcome of the statement at which a run has stopped. */
  add(stop: Stop, fetched: Fetched): void {
    const wanted = must(stop.request, 'only a wanted statement is fetched');
    const { elapsedMs, cpuMs } = fetched;
    const { sql } = wanted;
    if (cpuMs > trustLimits.quickMs) this.#slowSql.add(sql);
    else this.#slowSql.delete(sql);
    if (elapsedMs >= (this.slowestStatement?.elapsedMs ?? 0))
      this.slowestStatement = { sql, elapsedMs };
    const { connection } = this.#guard;
    const fail = (thrown: Thrown) => (): never =>
      connection.attempt(sql, () => {
        throw errorOf(thrown);
      });
    const cached =
      'rows' in fetched
        ? this.#cachedStatementOf(wanted, fetched.rows)
        : failure(wanted, fail(fetched.thrown));
    this.#cache(stop.position, cached);
  }

  first(select: Select): object | undefined {
    const cached = this.#next(select, 1);
    const [cells] = cached.rows();
    return cells && rowIn(cached, cells);
  }

  all(select: Select): object[] {
    const cached = this.#next(select, Infinity);
    return cached.rows().map((cells) => rowIn(cached, cells));
  }

  /** Not a generator: one that a hard time limit has terminated midway could not be closed. */
  iterate(select: Select): Iterator<object> {
    const position = this.#position;
    const rowCountMax = this.#aheadCounts.get(position) ?? aheadCount;
    const cached = this.#next(select, rowCountMax);
    let givenCount = 0;
    const end = (): IteratorResult<object> => {
      givenCount = Infinity;
      return { done: true, value: undefined };
    };
    const next = (): IteratorResult<object> => {
      if (givenCount === rowCountMax) {
        this.#aheadCounts.set(position, rowCountMax * aheadFactor);
        this.stop ??= { position, request: undefined, isNondeterministic: false };
        throw queryStoppedError;
      }
      const cells = cached.rows()[givenCount++];
      return cells === undefined ? end() : { value: rowIn(cached, cells) };
    };
    return { next, return: end };
  }

  /** The rows of the run's next statement, from the cache or the event loop. Else stops the run. */
  #next(select: Select, rowCountMax: number): Answered {
    if (this.stop !== undefined) throw queryStoppedError;
    const position = this.#position++;
    const request = { ...select, rowCountMax };
    const cached = this.#cachedStatements[position];
    const isSame = cached !== undefined && isSameSelect(cached.request, request);
    if (isSame && cached.request.rowCountMax === rowCountMax) {
      if (cached.rows !== undefined) return cached as Answered;
      throw this.#stopAt({ position, request, isNondeterministic: false });
    }
    const outcome = this.#tryOnEventLoop(request);
    if (typeof outcome === 'object') return this.#cache(position, outcome);
    const isNondeterministic = cached !== undefined && !isSame;
    throw this.#stopAt({
      position,
      request: outcome === 'slow' ? request : undefined,
      isNondeterministic,
    });
  }

  #stopAt(stop: Stop): Error {
    const { position, request } = stop;
    this.stop = stop;
    if (request !== undefined) this.#cache(position, { request, byteCount: statementBytes });
    return queryStoppedError;
  }

  /**
   * Runs a statement on the event loop. Returns `slow` if the statement needs a reader, and `late`
   * if the run has used up its time budget before the statement begins.
   */
  #tryOnEventLoop(wanted: RowRequest): Answered | 'slow' | 'late' {
    const guard = this.#guard;
    if (this.#isReplaying) {
      // This is the run's first statement that is not answered from the cache. Every run repeats
      // all earlier work, so with a fixed time budget the repetitions would soon take most of the
      // time. The budget for new work is therefore at least as long as the repetition has taken.
      const replayedMs = this.#clock.monotonicMs() - this.#runBeganMs;
      guard.beginRun(Math.max(guardLimits.sliceMs, replayedMs), true);
      this.#isReplaying = false;
    }
    if (this.#slowSql.has(wanted.sql)) return 'slow';
    try {
      return this.#cachedStatementOf(wanted, cellsOf(guard, { ...wanted, returnsArrays: true }));
    } catch (error) {
      if (guard.stop !== undefined) return guard.stop.select === undefined ? 'late' : 'slow';
      return failure(wanted, () => {
        throw error;
      });
    }
  }

  #cachedStatementOf(request: RowRequest, rows: readonly (readonly unknown[])[]): Answered {
    assert(rows.length <= request.rowCountMax, 'a statement gives no more rows than are wanted');
    const prepared = this.#guard.connection.prepareCached(request.sql, 'query');
    const rowOf = request.returnsArrays ? undefined : prepared.rowOf;
    let byteCount = statementBytes;
    for (const cells of rows) byteCount += bytesOf(cells);
    return { request, rows: () => rows, rowOf, byteCount };
  }

  #cache<Kept extends CachedStatement>(at: number, cached: Kept): Kept {
    assert(at <= this.#cachedStatements.length, 'the statements before a kept one are kept');
    this.byteCount += cached.byteCount - (this.#cachedStatements[at]?.byteCount ?? 0);
    assert(this.byteCount >= cached.byteCount, 'the bytes of all kept rows are counted');
    this.#cachedStatements[at] = cached;
    return cached;
  }
}

function failure(request: RowRequest, fail: () => never): Answered {
  return { request, rows: fail, byteCount: statementBytes };
}

function cellsOf(guard: Guard, wanted: RowRequest): unknown[][] {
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
function rowIn({ rowOf }: CachedStatement, cells: readonly unknown[]): object {
  const copy = cells.map((cell) => (cell instanceof Uint8Array ? new Uint8Array(cell) : cell));
  return rowOf === undefined ? copy : rowOf(copy);
}

function isSameSelect(before: Select, now: Select): boolean {
  return (
    before.sql === now.sql &&
    before.readsBigInts === now.readsBigInts &&
    before.returnsArrays === now.returnsArrays &&
    isDeepStrictEqual(before.values, now.values)
  );
}
