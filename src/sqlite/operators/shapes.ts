// Describes the columns of a table for an import, which must give each value the right type.

import type { ColumnShape, TableShape } from '../../services/service/tables.ts';
import type { Version } from '../../services/service/versions.ts';
import type { Connection } from '../connection.ts';
import { rowid, type Schema, schemaOf, type Table } from '../schema.ts';
import { quoted, statementsOf, wordOf } from '../sql.ts';
import { describeColumns, lowerCase } from './columns.ts';
import { columnsOf } from './needed-rows.ts';
import { isNamed, refusal } from './statements.ts';

/** Two columns of the foreign key `id`. */
type Pair = Readonly<Record<'from' | 'to', string> & { id: number }>;

/** A foreign key that names no columns of its parent refers to the primary key. */
const selfReferencesSql = `SELECT pair.id, pair."from", parent.name AS "to"
  FROM pragma_foreign_key_list(:table) pair JOIN pragma_table_xinfo(:table) parent
    ON iif(pair."to" IS NULL, parent.pk = pair.seq + 1, parent.name = pair."to" COLLATE NOCASE)
  WHERE pair."table" = :table COLLATE NOCASE ORDER BY pair.id, pair.seq`;

/** @throws REQUEST_REFUSED there is no such table */
export function shapeOf(version: Version, wanted: string): TableShape {
  const schema = schemaOf(version);
  const { tables } = schema;
  const table = tables.find(({ name }) => lowerCase(name) === lowerCase(wanted));
  if (table === undefined)
    throw refusal(
      `there is no table ${JSON.stringify(wanted)}; the tables are ${tables.map(({ name }) => name).join(', ')}`,
    );
  return describeColumns(schema, table, (found, raw) => {
    const isStrict = raw.prepare('SELECT strict FROM pragma_table_list(?)').get(table.name)?.strict;
    const primaryCount = found.filter(({ pk }) => pk !== 0).length;
    const columns = found.map((column): ColumnShape => {
      const type = String(column.type).toUpperCase();
      const isPrimary = column.pk !== 0;
      const isRowid =
        isPrimary && primaryCount === 1 && type === 'INTEGER' && table.identity[0] === rowid;
      return {
        name: String(column.name),
        kind: kindOf(type),
        isPrimary,
        isGenerated: column.hidden !== 0,
        isNullable: column.notnull === 0,
        hasDefault: column.dflt_value !== null || isRowid,
        defaultSql: isRowid ? 'NULL' : String(column.dflt_value ?? 'NULL'),
        isNumeric: !/^$|INT|CHAR|CLOB|TEXT|BLOB|REAL|FLOA|DOUB/.test(type) && isStrict === 0,
        isDate: kindOf(type) === 'any' && /\b(?:SMALL)?DATE(?:TIME\w*)?\b|\bTIMESTAMP/.test(type),
      };
    });
    const key = columns.find(({ name }) => quoted(name) === table.key)?.name ?? null;
    const indexed = indexedColumns(schema, table, raw);
    const pairs = raw.prepare(selfReferencesSql).all({ table: table.name }) as unknown as Pair[];
    const selfReferences = [...Map.groupBy(pairs, ({ id }) => id).values()].map((parts) =>
      parts.map(({ from, to }) => {
        const traits =
          columnsOf(schema, table).find(({ name }) => name === to)?.typeAndCollation ?? '';
        return { from, to, traits, isIndexed: indexed.includes(from) };
      }),
    );
    return { name: table.name, columns, key, selfReferences };
  });
}

/** The leading column of each index of the table, partial indexes excepted. */
function indexedColumns({ definitions }: Schema, table: Table, raw: Connection['raw']): unknown[] {
  for (const sql of definitions.values()) {
    if (!/^CREATE (?:UNIQUE )?INDEX/i.test(sql)) continue;
    const tokens = statementsOf(sql)[0]?.tokens ?? [];
    const target = tokens[tokens.findIndex((token) => wordOf(token) === 'on') + 1];
    if (target !== undefined && isNamed(target, table.name)) raw.exec(sql);
  }
  const sql = `SELECT part.name FROM pragma_index_list(?) list, pragma_index_info(list.name) part
    WHERE seqno = 0 AND NOT partial`;
  return raw
    .prepare(sql)
    .all(table.name)
    .map(({ name }) => name);
}

/**
 * Follows SQLite's rules for the affinity of a declared type, in their order, and then knows the
 * number types of PostgreSQL, MySQL and SQL Server (docs/reference/import.md#values).
 */
function kindOf(type: string): ColumnShape['kind'] {
  if (type.includes('INT')) return 'integer';
  if (/CHAR|CLOB|TEXT/.test(type)) return 'text';
  if (type.includes('BLOB')) return 'blob';
  if (/REAL|FLOA|DOUB/.test(type)) return 'real';
  // A BIT of several bits is a string of them.
  if (/BOOL|^(?:SMALL|BIG)?SERIAL[248]?\b|^BIT(?:\s*\(\s*1\s*\))?$/.test(type)) return 'integer';
  // Such types as DATE and JSON have a numeric affinity too, but hold strings.
  return /NUM|DEC|^(?:MONEY|SMALLMONEY|FIXED)\b/.test(type) ? 'real' : 'any';
}
