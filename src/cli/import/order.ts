// Puts the rows of a table that refers to itself in an order in which each can be inserted: a row
// waits for the rows of the file that it refers to, and otherwise keeps its place. The order
// depends only on the file, so an interrupted import finds it again. The rows are kept in a
// temporary database, because they may be more than memory holds.

import type { DatabaseSync } from 'node:sqlite';
import { KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import type { TableShape } from '../../http/operators/services/imports.ts';
import { loadSqlite, sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { sqlValueOf } from '../sql-values.ts';
import type { Row } from './cells.ts';
import { invalidLine } from './fields.ts';

type References = NonNullable<TableShape['selfReferences']>;

/**
 * @param allowsCycles whether the table may have some of the rows, so that it might take rows that
 *   refer to each other
 * @throws INVALID_LINE rows refer to each other; DISK_FULL
 */
export async function* parentsFirst<Given extends Omit<Row, 'texts'>>(
  rows: AsyncIterable<Given>,
  { references, allowsCycles }: { readonly references: References; readonly allowsCycles: boolean },
): AsyncGenerator<Given> {
  // SQLite deletes a database without a name, even if the process is killed.
  const database = new (loadSqlite().DatabaseSync)('');
  try {
    await store(database, rows, references);
    yield* sorted<Given>(database, allowsCycles);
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

/** Fills `rows`, and `waits` with each pair of a row and another one that it refers to. */
async function store(
  database: DatabaseSync,
  rows: AsyncIterable<Omit<Row, 'texts'>>,
  references: References,
): Promise<void> {
  database.exec(`PRAGMA journal_mode = OFF; PRAGMA cache_size = -32768; BEGIN;
    CREATE TABLE rows (id INTEGER PRIMARY KEY, line, json);
    CREATE TABLE waits (parent, child, PRIMARY KEY (parent, child)) WITHOUT ROWID`);
  const sides = references.flatMap((parts, at) =>
    (['from', 'to'] as const).map((side) => {
      const keys = parts.map(({ traits }, part) => `key${part} ${traits}`);
      database.exec(`CREATE TABLE ${side}${at} (id INTEGER PRIMARY KEY, ${keys.join()})`);
      const marks = ', ?'.repeat(parts.length);
      const insert = database.prepare(`INSERT INTO ${side}${at} VALUES (?${marks})`);
      return { insert, names: parts.map((part) => part[side]) };
    }),
  );
  const insertRow = database.prepare('INSERT INTO rows VALUES (?, ?, ?)');
  let id = 0;
  for await (const row of rows) {
    id += 1;
    insertRow.run(id, row.line, JSON.stringify(row));
    for (const { insert, names } of sides) {
      const cells = names.map((name) => row.values[row.columns.indexOf(name)] ?? null);
      if (!cells.includes(null)) insert.run(id, ...cells.map(sqlValueOf));
    }
  }
  for (const [at, parts] of references.entries()) {
    const keys = parts.map((_, part) => `key${part}`);
    // Of several rows with one key, the table takes only the first.
    database.exec(`CREATE INDEX keys${at} ON to${at} (${keys.join()});
      INSERT OR IGNORE INTO waits SELECT * FROM (
        SELECT (SELECT min(id) FROM to${at} parent
          WHERE ${keys.map((key) => `parent.${key} = child.${key}`).join(' AND ')}) AS found, id
        FROM from${at} child) WHERE found <> id`);
  }
  database.exec('CREATE INDEX children ON waits (child)');
}

/** Kahn's algorithm, which always takes the first row that waits for no other. */
function* sorted<Given>(database: DatabaseSync, allowsCycles: boolean): Generator<Given> {
  database.exec(`CREATE TABLE ready (id INTEGER PRIMARY KEY);
    INSERT INTO ready SELECT id FROM rows WHERE id NOT IN (SELECT child FROM waits)`);
  const first = database.prepare(
    'SELECT id, json FROM ready JOIN rows USING (id) ORDER BY ready.id LIMIT 1',
  );
  const steps = [
    'DELETE FROM ready WHERE id = ?',
    `INSERT INTO ready SELECT child FROM waits own WHERE parent = ?1
      AND NOT EXISTS (SELECT 1 FROM waits WHERE child = own.child AND parent <> ?1)`,
    'DELETE FROM waits WHERE parent = ?',
  ].map((sql) => database.prepare(sql));
  for (;;) {
    for (let row = first.get(); row !== undefined; row = first.get()) {
      for (const step of steps) step.run(row.id as number);
      yield JSON.parse(row.json as string) as Given;
    }
    const cycle = cycleIn(database);
    if (cycle === undefined) return;
    const [line, parentLine] = cycle.map(
      (id) => database.prepare('SELECT line FROM rows WHERE id = ?').get(id)?.line as number,
    );
    if (!allowsCycles)
      throw invalidLine(
        line ?? 0,
        `it refers to line ${parentLine}, which refers back to it, directly or through others, so no order of the rows would do. Leave that reference empty, and set it afterwards with --write`,
      );
    database.exec(
      `DELETE FROM waits WHERE child = ${cycle[0]}; INSERT INTO ready VALUES (${cycle[0]})`,
    );
  }
}

/** A row of a cycle and its parent, by Floyd's algorithm. Every row that is left has a parent. */
function cycleIn(database: DatabaseSync): [number, number] | undefined {
  const start = database.prepare('SELECT min(child) AS id FROM waits').get()?.id;
  if (typeof start !== 'number') return undefined;
  const parents = database.prepare('SELECT min(parent) AS id FROM waits WHERE child = ?');
  const parentOf = (id: number): number => parents.get(id)?.id as number;
  let [slow, fast] = [start, parentOf(start)];
  while (slow !== fast) [slow, fast] = [parentOf(slow), parentOf(parentOf(fast))];
  return [slow, parentOf(slow)];
}
