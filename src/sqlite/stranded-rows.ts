// Reads the partition keys of a database's rows, to count those that lie in the wrong partition
// (`services/service/stranded-rows.ts`). It reads on a connection of its own and pauses for other
// work, so entries are applied meanwhile.

import type { StrandedTally } from '../services/service/stranded-rows.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { rowsOf } from './connection.ts';
import type { OpenDatabase } from './open-database.ts';
import { keyAsJson, rowsPerTurn } from './ranges.ts';
import type { Table } from './schema.ts';
import { quoted } from './sql.ts';

/** A table whose rows have partition keys. */
export type KeyedTable = Table & { readonly key: string };

/** Without `keys`, a service has no such table. */
export function withKeys(tables: readonly Table[]): KeyedTable[] {
  return tables.filter((table): table is KeyedTable => table.key !== undefined);
}

/** Selects the column `text`: each row's key as JSON, just as a split or merge reads it. */
export function keysSql({ name, key }: KeyedTable): string {
  return `SELECT ${keyAsJson(key)} AS text FROM main.${quoted(name)}`;
}

/**
 * Adds the rows of `tables` to the tally.
 * @throws if the database is closed or changes its schema
 */
export async function tallyRows(
  database: OpenDatabase,
  tables: readonly KeyedTable[],
  tally: StrandedTally,
): Promise<void> {
  if (tables.length === 0) return;
  await database.log.runRead(async () => {
    const reader = new (loadSqlite().DatabaseSync)(database.files.path, { readOnly: true });
    try {
      let count = 0;
      // Each table is a read of its own, because no checkpoint of SQLite can end during one.
      for (const table of tables)
        for (const { text } of rowsOf(reader.prepare(keysSql(table)))) {
          tally.add(table.name, JSON.parse(text as string) as string);
          if (++count % rowsPerTurn !== 0) continue;
          await database.yieldTurn();
          database.connection.check();
        }
    } finally {
      reader.close();
    }
  });
}
