// What SQLite says of the columns of a table. SQLite is asked in an empty database that has only
// this table, so that no replica is needed.

import type { SQLOutputValue } from 'node:sqlite';
import { Connection } from '../connection.ts';
import type { Schema, Table } from '../schema.ts';

/** A row of `pragma_table_xinfo`, which has the generated columns too. */
type ColumnInfo = Readonly<Record<string, SQLOutputValue>>;

/** @param describe may ask and change the database, which is closed afterwards */
export function describeColumns<Description>(
  { definitions }: Schema,
  table: Table,
  describe: (columns: readonly ColumnInfo[], raw: Connection['raw']) => Description,
): Description {
  const connection = new Connection(':memory:');
  try {
    const { raw } = connection;
    raw.exec(definitions.get(lowerCase(table.name)) ?? '');
    return describe(raw.prepare('SELECT * FROM pragma_table_xinfo(?)').all(table.name), raw);
  } finally {
    connection.close();
  }
}

/** SQLite ignores the case of ASCII letters only. */
export function lowerCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
}
