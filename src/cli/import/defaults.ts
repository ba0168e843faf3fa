// Fills in column defaults during an import. All rows of a batch must have the same columns. So
// where only some rows of a file have a column, the others get its default here, and a batch need
// not end at each of them.

import type { DatabaseSync } from 'node:sqlite';
import type { TableShape } from '../../http/operators/services/imports.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { loadSqlite, sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { sqlCellOf } from '../sql-values.ts';
import { bytesInBatch } from './source.ts';
import type { SourceRow } from './source-row.ts';

/** Gives rows the columns that they lack. */
export interface Defaults extends Disposable {
  withDefaults(row: SourceRow): SourceRow;
}

/** @param fileColumns the columns that at least one row of the file has */
export function openDefaults(table: TableShape, fileColumns: ReadonlySet<string>): Defaults {
  const columnShapes = table.columns.filter(({ name }) => fileColumns.has(name));
  const columns = columnShapes.map(({ name }) => name);
  const generators: (() => SqlCell)[] = [];
  let database: DatabaseSync | undefined;
  const defaultAt = (at: number): SqlCell => {
    const sql = columnShapes[at]?.defaultSql ?? 'NULL';
    if (sql === 'NULL') return null;
    database ??= new (loadSqlite().DatabaseSync)(':memory:');
    generators[at] ??= defaultGeneratorOf(database, `default${at}`, sql);
    return generators[at]();
  };
  return {
    withDefaults(row) {
      if (row.columns.length === columns.length) return row;
      let next = 0;
      const values = columns.map((name, at) =>
        row.columns[next] === name ? (row.values[next++] as SqlCell) : defaultAt(at),
      );
      return { ...row, columns, values, bytes: bytesInBatch({ key: row.key, values }) };
    },
    [Symbol.dispose]: () => database?.close(),
  };
}

/** The default is computed for each row, because it may draw random numbers. */
function defaultGeneratorOf(database: DatabaseSync, table: string, sql: string): () => SqlCell {
  const create = (clause: string): unknown =>
    database
      .prepare(`CREATE TABLE ${table} (id INTEGER PRIMARY KEY, value DEFAULT ${clause})`)
      .run();
  try {
    create(`(${sql}\n)`);
  } catch (error) {
    if (sqliteCodeOf(error) === undefined) throw error;
    // `DEFAULT word` means the string 'word', but `DEFAULT (word)` is an error. Retry without
    // parentheses.
    create(sql);
  }
  const statement = database.prepare(`REPLACE INTO ${table} (id) VALUES (1) RETURNING value`);
  statement.setReadBigInts(true);
  return () => sqlCellOf(statement.get()?.value ?? null);
}
