// Sorts the imported rows of a table with a foreign key to itself topologically: a row
// waits for the rows of the file that it refers to, and otherwise keeps its place. Rows that refer
// to each other become a group, which is inserted by one statement. The order depends only on the
// file, so an interrupted import finds it again. The rows are kept in a temporary database, because
// they may be more than memory holds.

import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { KommanderError } from '../../base/errors.ts';
import { turnJournalOff } from '../../base/no-journal.ts';
import { messageOf } from '../../base/thrown.ts';
import { sizeText } from '../../base/wording.ts';
import type { TableShape } from '../../http/operators/services/imports.ts';
import { loadSqlite, sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { sqlValueOf } from '../sql-values.ts';
import type { Row } from './cells.ts';
import { invalidLine } from './fields.ts';

type References = TableShape['selfReferences'];
type SizedRow = Omit<Row, 'texts'> & { readonly bytes: number };

/**
 * A group is appended to a batch that may be full already, and both must fit into one log entry.
 * The group's values must fit into one SQL statement.
 */
export const groupLimits = {
  rowsMax: 9_000,
  bytesMax: 614_400,
  valuesMax: 32_766,
  scannedRowsMax: 10_000_000,
} as const;

/**
 * The most rows in one group; a batch also ends once it has this many grouped rows. If the
 * referencing columns have no index, SQLite scans the whole table for each such row while other
 * commands wait, so the limit shrinks as the table grows.
 */
export function groupCountMax({ columns, selfReferences }: TableShape, rowCount: number): number {
  const { rowsMax, valuesMax, scannedRowsMax } = groupLimits;
  const scanCount = selfReferences.filter((parts) => !parts.some((part) => part.isIndexed)).length;
  const affordable = Math.max(2, scannedRowsMax / (scanCount * rowCount));
  return Math.floor(Math.min(rowsMax, valuesMax / columns.length, affordable));
}

interface Ordering {
  readonly table: TableShape;
  /**
   * `--skip-existing`: the table may have some of the rows already. A cycle that is too large for a
   * group is then tried row by row, instead of being refused.
   */
  readonly skipsExisting: boolean;
}

/**
 * Yields the rows, each after those that it refers to. In a group, all rows but the last have
 * `isJoined`.
 * @throws INVALID_LINE too many rows refer to each other; DISK_FULL
 */
export async function* parentsFirst<InputRow extends SizedRow>(
  rows: AsyncIterable<InputRow>,
  ordering: Ordering,
): AsyncGenerator<InputRow & { isJoined?: boolean }> {
  // SQLite deletes a database without a name, even if the process is killed.
  const database = new (loadSqlite().DatabaseSync)('');
  try {
    await store(database, rows, ordering.table.selfReferences);
    yield* sorted<InputRow>(database, ordering);
  } catch (cause) {
    if (sqliteCodeOf(cause) === undefined) throw cause;
    const advice = 'set SQLITE_TMPDIR to a directory with space for three times the file';
    throw new KommanderError(`the rows cannot be sorted: ${messageOf(cause)}; ${advice}`, {
      code: 'DISK_FULL',
      cause,
    });
  } finally {
    database.close();
  }
}

/**
 * Fills two temporary tables: `rows`, and `waits` with the edges of the graph, where `child` refers
 * to `parent`. When a cycle is later merged into a group, one row represents the group: the others
 * name it as their `head`, and its `count` and `bytes` are the group's totals.
 */
async function store(
  database: DatabaseSync,
  rows: AsyncIterable<SizedRow>,
  references: References,
): Promise<void> {
  turnJournalOff(database);
  database.exec(`PRAGMA cache_size = -32768; BEGIN;
    CREATE TABLE rows (id INTEGER PRIMARY KEY, head, count, bytes, line, json);
    CREATE INDEX groups ON rows (head) WHERE head IS NOT NULL;
    CREATE TABLE waits (parent, child, PRIMARY KEY (parent, child)) WITHOUT ROWID`);
  const sides = references.flatMap((parts, at) =>
    (['from', 'to'] as const).map((side) => {
      const keys = parts.map(({ traits }, part) => `key${part} ${traits}`);
      database.exec(`CREATE TABLE ${side}${at} (id INTEGER PRIMARY KEY, ${keys.join()})`);
      const placeholders = ', ?'.repeat(parts.length);
      const insert = database.prepare(`INSERT INTO ${side}${at} VALUES (?${placeholders})`);
      return { insert, names: parts.map((part) => part[side]) };
    }),
  );
  const insertRow = database.prepare('INSERT INTO rows VALUES (?, NULL, 1, ?, ?, ?)');
  let id = 0;
  for await (const row of rows) {
    id += 1;
    insertRow.run(id, row.bytes, row.line, JSON.stringify(row));
    for (const { insert, names } of sides) {
      const cells = names.map((name) => row.values[row.columns.indexOf(name)] ?? null);
      if (!cells.includes(null)) insert.run(id, ...cells.map(sqlValueOf));
    }
  }
  for (const [at, parts] of references.entries()) {
    const keys = parts.map((_, part) => `key${part}`);
    // If several rows have the referenced key, the first is the parent: the table accepts only that
    // one.
    database.exec(`CREATE INDEX keys${at} ON to${at} (${keys.join()});
      INSERT OR IGNORE INTO waits SELECT * FROM (
        SELECT (SELECT min(id) FROM to${at} parent
          WHERE ${keys.map((key) => `parent.${key} = child.${key}`).join(' AND ')}) AS found, id
        FROM from${at} child) WHERE found <> id`);
  }
  database.exec('CREATE INDEX children ON waits (child)');
}

/**
 * Kahn's algorithm: always yields the first row or group that waits for no other. When none is
 * ready, the remaining rows contain a cycle, which is merged into a group.
 */
function* sorted<InputRow>(
  database: DatabaseSync,
  ordering: Ordering,
): Generator<InputRow & { isJoined?: boolean }> {
  database.exec(`CREATE TABLE ready (id INTEGER PRIMARY KEY);
    INSERT INTO ready SELECT id FROM rows WHERE id NOT IN (SELECT child FROM waits)`);
  const statements = new Map<string, StatementSync>();
  const query: Query = (sql, ...values) => {
    const statement = statements.get(sql) ?? database.prepare(sql);
    statements.set(sql, statement);
    return statement.all(...values) as never;
  };
  const first = 'SELECT id, json, count FROM ready JOIN rows USING (id) ORDER BY ready.id LIMIT 1';
  const limits = {
    ...ordering,
    countMax: groupCountMax(
      ordering.table,
      query('SELECT count(*) AS count FROM rows')[0]?.count ?? 0,
    ),
  };
  let head: number | undefined;
  do {
    for (let [row] = query(first); row !== undefined; [row] = query(first)) {
      query('DELETE FROM ready WHERE id = ?', row.id);
      query(
        `INSERT INTO ready SELECT child FROM waits own WHERE parent = ?
          AND NOT EXISTS (SELECT 1 FROM waits WHERE child = own.child AND parent <> own.parent)`,
        row.id,
      );
      query('DELETE FROM waits WHERE parent = ?', row.id);
      const group =
        row.count > 1
          ? query('SELECT json FROM rows WHERE id = ? OR head = ? ORDER BY id', row.id, row.id)
          : [row];
      for (const [at, { json }] of group.entries())
        yield { ...(JSON.parse(json) as InputRow), isJoined: at + 1 < group.length };
    }
    head = joinCycle(query, limits, head);
  } while (head !== undefined);
}

type Query = (
  sql: string,
  ...values: number[]
) => (Record<'id' | 'count' | 'bytes' | 'line', number> & { json: string })[];

/**
 * Makes one group of the rows and groups of a cycle.
 * @param last the head of the previous group. The next cycle is likely near it, so the search
 * begins there.
 * @returns the head of the group; undefined if no row is left
 */
function joinCycle(
  query: Query,
  { countMax, skipsExisting }: Ordering & { readonly countMax: number },
  last = 0,
): number | undefined {
  const { bytesMax } = groupLimits;
  const members = cycleIn(query, { last, countMax: countMax + 1 })
    .flatMap((id) => query('SELECT id, count, bytes, line FROM rows WHERE id = ?', id))
    .sort((one, other) => other.count - one.count);
  const [head, ...others] = members;
  if (head === undefined) return undefined;
  const count = members.reduce((sum, each) => sum + each.count, 0);
  const bytes = members.reduce((sum, each) => sum + each.bytes, 0);
  if (count <= countMax && bytes <= bytesMax) {
    for (const { id } of others) {
      query('UPDATE rows SET head = ? WHERE id = ? OR head = ?', head.id, id, id);
      query('UPDATE OR REPLACE waits SET parent = ? WHERE parent = ?', head.id, id);
      query('UPDATE OR REPLACE waits SET child = ? WHERE child = ?', head.id, id);
    }
    query('UPDATE rows SET count = ?, bytes = ? WHERE id = ?', count, bytes, head.id);
    query('DELETE FROM waits WHERE parent = ? AND child = ?', head.id, head.id);
  } else if (skipsExisting) query('DELETE FROM waits WHERE child = ?', head.id);
  else
    throw invalidLine(
      head.line,
      `it is in a cycle of references with more than ${countMax.toLocaleString('en')} rows or ${sizeText(bytesMax)}, which no batch holds. If the columns that refer have no index, create one. Or leave some of these references empty, and set them afterwards with --write`,
    );
  query(
    'INSERT INTO ready SELECT ? WHERE NOT EXISTS (SELECT 1 FROM waits WHERE child = ?)',
    head.id,
    head.id,
  );
  return head.id;
}

/** The first rows of a cycle, by Floyd's algorithm. Every row that is left has a parent. */
function cycleIn(query: Query, { last, countMax }: { last: number; countMax: number }): number[] {
  const next = 'SELECT child AS id FROM waits WHERE child >= ? ORDER BY child LIMIT 1';
  const start = query(next, last)[0] ?? query(next, 0)[0];
  if (start === undefined) return [];
  const parentOf = (id: number): number =>
    query('SELECT parent AS id FROM waits WHERE child = ? ORDER BY parent LIMIT 1', id)[0]?.id ?? 0;
  let [slow, fast] = [start.id, parentOf(start.id)];
  while (slow !== fast) [slow, fast] = [parentOf(slow), parentOf(parentOf(fast))];
  const cycle = [slow];
  for (let id = parentOf(slow); id !== slow && cycle.length < countMax; id = parentOf(id))
    cycle.push(id);
  return cycle;
}
