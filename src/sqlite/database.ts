// The database that commands, queries and migrations get. It binds values in the same way in every
// version of Node.js, and returns rows as plain objects.
//
// It works only while such a function runs, which the connection's `scope` shows. A statement
// normally runs directly on the connection. In a query, the scope may have a `runner`, which gets
// each statement instead (as a `Select`), so that it can stop a slow one (`queries/guard.ts`).

import type { SQLInputValue } from 'node:sqlite';
import { inspect, types } from 'node:util';
import { noteFile } from '../base/migration-files.ts';
import { onRejection } from '../base/thenables.ts';
import type { CompilableQuery, Database, SqlChanges, Statement } from './api.ts';
import type { Connection, Prepared, Scope } from './connection.ts';
import { exactRows, narrowed, narrowedRow, type Rows } from './large-integers.ts';
import {
  configuredStatement,
  type RowFormat,
  rowIn,
  type Select,
  type SelectRunner,
} from './rows.ts';
import { lastRowid, statementsOf } from './sql.ts';

type Method = 'run' | 'get' | 'all';
type BindValues = readonly unknown[];

const defaultRowFormat: RowFormat = { readsBigInts: false, returnsArrays: false };
/** For `run`. Without bigints, Node.js rounds a large rowid or throws, depending on its version. */
const bigIntRowFormat: RowFormat = { readsBigInts: true, returnsArrays: false };

/** @param current the connection on which the application's code runs, if it does */
export function databaseOf(current: () => Connection | undefined): Database {
  function active(): Connection & { readonly scope: Scope } {
    const connection = current();
    if (connection?.scope !== undefined) return connection as ReturnType<typeof active>;
    throw new TypeError(
      'the database works only while its command, query or migration runs, and these cannot await',
    );
  }

  function call(
    method: Method,
    sql: string,
    given: BindValues,
    rowFormat = defaultRowFormat,
  ): never {
    const connection = active();
    const { scope } = connection;
    const { runner } = scope;
    if (runner !== undefined) {
      const read = (format: RowFormat): Rows =>
        readBy(runner, method, selectOf(sql, given, format));
      if (method !== 'run') return resultOf(method, read, { scope, rowFormat, isRead: true });
      read(bigIntRowFormat);
      const none = rowFormat.readsBigInts ? 0n : 0;
      return { changes: none, lastInsertRowid: none } as never;
    }
    return connection.timedAttempt(sql, () => {
      const prepared = connection.prepareCached(sql, scope.role);
      const values = given.map(bound);
      if (scope.checksCommands && prepared.effect === 'write') checkNumbers(values);
      const read = (format: RowFormat): Rows => readDirectly(prepared, method, values, format);
      const run = (): unknown =>
        method === 'run'
          ? changesOf(prepared, values, rowFormat)
          : resultOf(method, read, { scope, rowFormat, isRead: prepared.effect === 'read' });
      return prepared.setsSequence ? guardingSequences(connection, run) : run();
    }) as never;
  }

  function iterateDirectly(sql: string, given: BindValues, wanted: RowFormat): Iterator<object> {
    const connection = active();
    const rowFormat = { ...wanted };
    const prepared = connection.attempt(sql, () =>
      connection.prepareUncached(sql, connection.scope.role),
    );
    if (prepared.effect !== 'read') throw new TypeError('iterate() only reads; use all()');
    const rows = connection.attempt(sql, () =>
      configuredStatement(prepared, rowFormat).iterate(...given.map(bound)),
    );
    return {
      next() {
        const next = connection.timedAttempt(sql, () => rows.next());
        // This use of `prepared` keeps its statement from the garbage collector.
        return next.done === true ? next : { value: rowIn(prepared, rowFormat, next.value) };
      },
      return: () => rows.return?.() as IteratorResult<object>,
    };
  }

  function iterate(sql: string, given: BindValues, wanted: RowFormat): IterableIterator<never> {
    const connection = active();
    const { scope } = connection;
    // An iteration cannot begin again when it meets a large integer.
    const isNarrowed = narrowsIntegers(scope, wanted);
    const rowFormat = isNarrowed ? { ...wanted, readsBigInts: true } : wanted;
    const rows =
      scope.runner?.iterate(selectOf(sql, given, rowFormat)) ??
      iterateDirectly(sql, given, rowFormat);
    scope.iterators ??= new Set();
    scope.iterators.add(rows);
    const end = (): IteratorResult<never> => {
      if (scope.iterators?.delete(rows) === true && connection.scope === scope) rows.return?.();
      return { done: true, value: undefined };
    };
    const iterator: IterableIterator<never> = {
      [Symbol.iterator]: () => iterator,
      next() {
        if (active().scope !== scope) throw new TypeError('the command of this iterator has ended');
        const next = rows.next();
        if (next.done === true) return end();
        return { value: (isNarrowed ? narrowedRow(next.value) : next.value) as never };
      },
      return: end,
    };
    return iterator;
  }

  const shorthandFor =
    (method: Method) =>
    (query: string | CompilableQuery, ...given: BindValues): never => {
      if (typeof query === 'string') return call(method, query, given);
      const { sql, parameters } = query.compile();
      return call(method, sql, parameters);
    };

  return Object.freeze({
    run: shorthandFor('run'),
    get: shorthandFor('get'),
    all: shorthandFor('all'),
    prepare<Row>(sql: string): Statement<Row> {
      const rowFormat = { ...defaultRowFormat };
      return {
        run: (...given): SqlChanges => call('run', sql, given, rowFormat),
        get: (...given) => call('get', sql, given, rowFormat),
        all: (...given) => call('all', sql, given, rowFormat),
        iterate: (...given) => iterate(sql, given, rowFormat),
        columns() {
          const connection = active();
          const { role } = connection.scope;
          const { columnNames } = connection.attempt(sql, () =>
            connection.prepareCached(sql, role),
          );
          return columnNames.map((name) => ({ name }));
        },
        setReadBigInts(isOn) {
          rowFormat.readsBigInts = isOn;
        },
        setReturnArrays(isOn) {
          rowFormat.returnsArrays = isOn;
        },
      };
    },
    exec(sql: string): void {
      active();
      for (const statement of statementsOf(sql)) {
        try {
          call('run', statement.sql, []);
        } catch (error) {
          noteFile(error, sql, statement.tokens[0]?.end ?? 0);
          throw error;
        }
      }
    },
    transaction<Result>(run: () => Result): Result {
      const connection = active();
      // A query gets no savepoint: it has nothing to undo, and may be terminated before the
      // release.
      if (connection.scope.role === 'query') return checkedSynchronous(run());
      return connection.atomically(() => checkedSynchronous(run()));
    },
  });
}

function selectOf(
  sql: string,
  given: BindValues,
  { readsBigInts, returnsArrays }: RowFormat,
): Select {
  return { sql, values: given.map(bound).map(copiedValue), readsBigInts, returnsArrays };
}

/** Copies byte arrays, because a runner may use a value after the query's code has modified it. */
function copiedValue(value: SQLInputValue): SQLInputValue {
  if (typeof value !== 'object' || value === null || value === noBytes) return value;
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  const fields = Object.entries<SQLInputValue>(value).map(([name, each]) => [
    name,
    copiedValue(each),
  ]);
  return Object.fromEntries(fields) as never;
}

/** Whether an integer is a number if it is safe, and else a bigint. */
function narrowsIntegers({ role, hasTransactions }: Scope, { readsBigInts }: RowFormat): boolean {
  return !readsBigInts && (role === 'query' || hasTransactions === true);
}

function resultOf(
  method: Method,
  read: (rowFormat: RowFormat) => Rows,
  { scope, rowFormat, isRead }: { scope: Scope; rowFormat: RowFormat; isRead: boolean },
): never {
  const rows = narrowsIntegers(scope, rowFormat)
    ? exactRows(read, rowFormat, isRead)
    : read(rowFormat);
  return (method === 'all' ? rows : rows[0]) as never;
}

function readBy(runner: SelectRunner, method: Method, select: Select): Rows {
  return method === 'all' ? runner.all(select) : [runner.first(select)];
}

function readDirectly(
  prepared: Prepared,
  method: Method,
  values: readonly SQLInputValue[],
  rowFormat: RowFormat,
): Rows {
  const statement = configuredStatement(prepared, rowFormat);
  if (method === 'all')
    return statement.all(...values).map((cells) => rowIn(prepared, rowFormat, cells));
  // Run a write to its end even for `get`: after its first row, it may still violate a foreign key.
  const row = prepared.effect === 'read' ? statement.get(...values) : statement.all(...values)[0];
  return [row && rowIn(prepared, rowFormat, row)];
}

function changesOf(
  prepared: Prepared,
  values: readonly SQLInputValue[],
  { readsBigInts }: RowFormat,
): object {
  const { changes, lastInsertRowid } = configuredStatement(prepared, bigIntRowFormat).run(
    ...values,
  );
  if (readsBigInts) return { changes, lastInsertRowid };
  return { changes: Number(changes), lastInsertRowid: narrowed(lastInsertRowid) };
}

/**
 * Runs a write to `sqlite_sequence`, and undoes it if it sets a counter to the largest rowid. The
 * next AUTOINCREMENT would fail with SQLITE_FULL, which looks like a full disk.
 */
function guardingSequences(connection: Connection, run: () => unknown): unknown {
  return connection.atomically(() => {
    const result = run();
    const sql = `SELECT name FROM sqlite_sequence WHERE CAST(seq AS INTEGER) = ${lastRowid}`;
    const hasSequences = connection.prepareInternal(
      "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'",
    );
    const exhaustedSequence = hasSequences.get() && connection.prepareInternal(sql).get();
    if (exhaustedSequence === undefined) return result;
    throw new Error(
      `the sequence of "${String(exhaustedSequence.name)}" must be below ${lastRowid}`,
    );
  });
}

/**
 * Throws if a transaction's function has returned a pending or rejected promise. A fulfilled one is
 * accepted, because the function never waited. Only `inspect` can read a promise's state
 * synchronously.
 */
function checkedSynchronous<Result>(result: Result): Result {
  if (!types.isPromise(result)) return result;
  onRejection(result, () => {});
  const shown = inspect(result, { depth: 0, customInspect: false });
  if (!/^[^{]*\{\s*<(?:pending|rejected)>/.test(shown)) return result;
  throw new TypeError(
    'the function of a transaction cannot be async, because its command ends before an await does; remove async and await, and end each query of Drizzle with run(), get() or all()',
  );
}

function bound(value: unknown, position: number): SQLInputValue {
  const isNamed = position === 0 && Object.prototype.toString.call(value) === '[object Object]';
  if (!isNamed) return boundValue(value);
  const fields = Object.entries(value as object).map(([name, each]) => [name, boundValue(each)]);
  return Object.fromEntries(fields) as never;
}

/** SQLite would store NULL for NaN, and say nothing. @throws TypeError */
function checkNumbers(values: readonly unknown[]): void {
  const [first] = values;
  const isNamed = typeof first === 'object' && first !== null && !ArrayBuffer.isView(first);
  const name = isNamed
    ? Object.entries(first).find(([, value]) => Number.isNaN(value))?.[0]
    : undefined;
  const at = values.findIndex(Number.isNaN);
  if (name === undefined && at < 0) return;
  throw new TypeError(
    `the parameter ${name ?? (isNamed ? at : at + 1)} of a statement that writes is NaN, which SQLite would take for NULL. Give a missing number a default, as in (row.points ?? 0) + 1, or pass null`,
  );
}

export function boundValue(value: unknown): SQLInputValue {
  switch (typeof value) {
    case 'string':
      // Some versions of Node.js read a string only up to its first NUL.
      if (value.includes('\0')) throw new Error('a text in SQLite cannot have NUL characters');
      return value;
    case 'number':
      return Number.isSafeInteger(value) ? BigInt(value) : value;
    case 'boolean':
      return value ? 1n : 0n;
    case 'bigint':
      return value;
    default:
      if (value === null) return value;
      // Some versions of Node.js bind an array without memory as NULL.
      if (ArrayBuffer.isView(value)) return value.byteLength > 0 ? (value as Uint8Array) : noBytes;
      throw new TypeError(
        `SQLite cannot store ${Object.prototype.toString.call(value).slice(8, -1)}; give a text, a number, a boolean, bytes or null`,
      );
  }
}

const noBytes = new Uint8Array(new ArrayBuffer(1), 0, 0);
