// Reads the rows of a SQLite store and continues after a region that SQLite refuses to read. A
// damaged page hides its rows and ends every query that reaches it. In the table of runs (encoded
// log entries), the next readable row is searched for.

import type { DatabaseSync } from 'node:sqlite';
import { messageOf } from '../../base/thrown.ts';
import { isDamagedDatabase, sqliteError } from './store.ts';

/** Maximum number of gaps in one table. After that, reading stops. */
export const gapsMax = 1_000;

const runsFrom = 'SELECT id, partition_id FROM runs WHERE id >= ? ORDER BY id';

/** Integers are `bigint`, because a damaged one may have any value. */
export type SqliteRow = Readonly<Record<string, unknown>>;

/** `gap`: rows may be missing here. `what` is the message of SQLite. */
export type SqliteStep =
  | { readonly kind: 'row'; readonly row: SqliteRow }
  | { readonly kind: 'gap'; readonly what: string };

/** The database, and the directory to name in messages. */
export interface SqliteSource {
  readonly path: string;
  readonly database: DatabaseSync;
}

/**
 * All rows of a query up to the first gap.
 *
 * @throws WAL_FAILED
 */
export function* stepsOf(
  { path, database }: SqliteSource,
  sql: string,
  ...values: readonly number[]
): Generator<SqliteStep, void, undefined> {
  try {
    const statement = database.prepare(sql);
    statement.setReadBigInts(true);
    for (const row of statement.iterate(...values)) yield { kind: 'row', row };
  } catch (cause) {
    if (!isDamagedDatabase(cause)) throw sqliteError(path, cause);
    yield { kind: 'gap', what: messageOf(cause) };
  }
}

/** Row id and partition of every run that can be found, in order, with the gaps between them. */
export function* runSteps(source: SqliteSource): Generator<SqliteStep, void, undefined> {
  let from: number | undefined = 0;
  for (let gapCount = 0; from !== undefined && gapCount < gapsMax; gapCount++) {
    let nextId: number = from;
    let isCut = false;
    for (const step of stepsOf(source, runsFrom, nextId)) {
      yield step;
      // On a damaged page, the ids may not ascend.
      if (step.kind === 'row') nextId = Math.max(nextId, Number(step.row.id) + 1);
      else isCut = true;
    }
    from = isCut ? nextReadable(source, nextId) : undefined;
  }
}

/** The next id after `from` at which reading works, or undefined if there is none. */
function nextReadable(source: SqliteSource, from: number): number | undefined {
  const isReadable = (id: number): boolean => {
    for (const { kind } of stepsOf(source, `${runsFrom} LIMIT 1`, id))
      if (kind === 'gap') return false;
    return true;
  };
  // A damaged id may be too large for an exact number.
  if (from >= Number.MAX_SAFE_INTEGER) return undefined;
  let low = from;
  let high = from + 1;
  while (!isReadable(high)) {
    low = high;
    high = from + (high - from) * 2;
    if (high > Number.MAX_SAFE_INTEGER) return undefined;
  }
  while (high - low > 1) {
    const middle = low + Math.floor((high - low) / 2);
    if (isReadable(middle)) high = middle;
    else low = middle;
  }
  return high;
}
