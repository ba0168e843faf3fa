// Describes the tables and views of a version for the dashboard. SQLite is asked in an empty
// database, so that no replica is needed.

import type { TableDescription } from '../../services/service/tables.ts';
import type { Version } from '../../services/service/versions.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { Connection } from '../connection.ts';
import { schemaOf } from '../schema.ts';
import { lowerCase } from './columns.ts';

type Raw = Connection['raw'];

/** By their names. The tables behind a virtual table are left out. */
export function describeTables(version: Version): TableDescription[] {
  const { definitions } = schemaOf(version);
  const connection = new Connection(':memory:');
  try {
    const { raw } = connection;
    for (const definition of definitions.values()) raw.exec(definition);
    const sql = "SELECT * FROM pragma_table_list WHERE schema = 'main' ORDER BY lower(name)";
    return raw
      .prepare(sql)
      .all()
      .flatMap(({ name: own, type, wr }) => {
        const name = own as string;
        const definition = definitions.get(lowerCase(name));
        if (definition === undefined) return [];
        return {
          name,
          kind: type as TableDescription['kind'],
          hasRowid: type !== 'view' && wr === 0,
          definition,
          columns: columnsOf(raw, name),
          indexes: indexesOf(raw, name),
        };
      });
  } finally {
    connection.close();
  }
}

function columnsOf(raw: Raw, table: string): TableDescription['columns'] {
  const sql = `SELECT own.*, (SELECT "table" FROM pragma_foreign_key_list(:table) WHERE "from" = own.name)
    AS parent FROM pragma_table_xinfo(:table) own WHERE hidden != 1 ORDER BY cid`;
  try {
    return raw
      .prepare(sql)
      .all({ table })
      .map((column) => ({
        name: column.name as string,
        type: column.type as string,
        primaryPosition: column.pk as number,
        isNotNull: column.notnull === 1,
        isGenerated: column.hidden !== 0,
        defaultSql: column.dflt_value as string | null,
        references: column.parent as string | null,
      }));
  } catch (error) {
    // SQLite keeps a view whose table is gone, but cannot tell its columns.
    if (sqliteCodeOf(error) === undefined) throw error;
    return [];
  }
}

function indexesOf(raw: Raw, table: string): TableDescription['indexes'] {
  const parts = raw.prepare('SELECT name FROM pragma_index_info(?) ORDER BY seqno');
  return raw
    .prepare('SELECT * FROM pragma_index_list(?) ORDER BY name')
    .all(table)
    .map(({ name, unique, partial }) => ({
      name: name as string,
      columns: parts.all(name as string).map((part) => part.name as string | null),
      isUnique: unique === 1,
      isPartial: partial === 1,
    }));
}
