// Reads the partition keys of a database's rows, to count those that lie in the wrong partition
// (`services/service/stranded-rows.ts`). It reads on a connection of its own and pauses for other
// work, so entries are applied meanwhile.

import type { StrandedTally } from '../services/service/stranded-rows.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { type KeyedTable, keyBatchesOf } from './key-batches.ts';
import type { OpenDatabase } from './open-database.ts';
import { keyAsJson, rowsPerTurn } from './ranges.ts';
import type { Table } from './schema.ts';
import { quoted } from './sql.ts';

/** Without `keys`, a service has no such table. */
export function withKeys(tables: readonly Table[]): KeyedTable[] {
  return tables.filter((table): table is KeyedTable => table.key !== undefined);
}

/** Selects the column `text`: each row's key as JSON, just as a split or merge reads it. */
export function keysSql({ name, key }: KeyedTable): string {
  return `SELECT ${keyAsJson(key)} AS text FROM main.${quoted(name)}`;
}

/**
 * Adds the rows of `tables` to the tally. In each turn it reads `rowsPerTurn` rows, and as many
 * more as commands have changed since the turn before. So it ends however quickly the tables grow.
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
      let readCount = 0;
      let allowedCount = rowsPerTurn;
      for (const table of tables)
        for (const keys of keyBatchesOf(reader, table)) {
          for (const key of keys) tally.add(table.name, key);
          readCount += keys.length;
          if (readCount < allowedCount) continue;
          const changeCount = changeCountOf(database);
          await database.yieldTurn();
          database.connection.check();
          allowedCount += rowsPerTurn + changeCountOf(database) - changeCount;
        }
    } finally {
      reader.close();
    }
  });
}

function changeCountOf({ connection }: OpenDatabase): number {
  return connection.prepareInternal('SELECT total_changes() AS count').get()?.count as number;
}
