// An index stores what SQLite has computed from a row, and another version of SQLite may compute
// something else: from 3.53 on, a fraction becomes a text of 17 digits instead of 15. That version
// would not find the row in the index, and report the file as damaged. So such indexes are built
// again when another version opens the file (`own-tables.ts`). The same goes for another platform,
// if the schema has a function that the C library computes.

import process from 'node:process';
import { UntypedKommanderError } from '../base/errors.ts';
import { reasonOf } from '../services/commands/thrown.ts';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import type { Connection } from './connection.ts';
import { sharedCodeOf } from './result-codes.ts';
import { quoted } from './sql.ts';

/** The version of SQLite in this process, or of a runtime that does not tell it. */
export const sqliteVersion: string = process.versions.sqlite ?? JSON.stringify(process.versions);

/** The indexes with a WHERE, on an expression, or on a generated column that is not stored. */
export function computedIndexes({ raw }: Connection): string[] {
  const sql = `SELECT list.name FROM main.sqlite_schema own, pragma_index_list(own.name) list
    WHERE own.type = 'table' AND own.rootpage > 0 AND (list.partial OR EXISTS (
      SELECT 1 FROM pragma_index_xinfo(list.name) part WHERE part.cid = -2
        OR part.cid IN (SELECT cid FROM pragma_table_xinfo(own.name) WHERE hidden = 2)))`;
  return raw
    .prepare(sql)
    .all()
    .map(({ name }) => name as string);
}

/** Whether a table or index may call a mathematical function that C libraries round differently. */
export function usesCLibrary({ raw }: Connection): boolean {
  const call = /\b(?:a?(?:sin|cos|tan)h?|atan2|exp|ln|log(?:2|10)?|pow(?:er)?)\W*\(/i;
  return raw
    .prepare("SELECT sql FROM main.sqlite_schema WHERE type IN ('table', 'index')")
    .all()
    .some(({ sql }) => call.test(String(sql)));
}

/** @throws APPLY_FAILED the rows do not fit the index in this version; and errors of the disk */
export function rebuildIndex({ raw, path }: Connection, name: string): void {
  try {
    raw.exec(`REINDEX main.${quoted(name)}`);
  } catch (cause) {
    if (sharedCodeOf(sqliteCodeOf(cause) ?? 0) === undefined) throw cause;
    throw new UntypedKommanderError(
      `the index "${name}" of ${path} cannot be built by SQLite ${sqliteVersion}, which computes other values than the version that wrote it: ${reasonOf(cause)}. Nothing is lost: start the node with its previous Node.js, and change the index or those rows first`,
      { code: 'APPLY_FAILED', cause },
    );
  }
}
