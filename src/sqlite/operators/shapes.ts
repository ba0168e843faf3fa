// Describes the columns of a table for an import, which must give each value the right type.

import type { ColumnShape, TableShape } from '../../typed/service/tables.ts';
import type { Version } from '../../typed/service/versions.ts';
import { schemaOf } from '../schema.ts';
import { quoted } from '../sql.ts';
import { describeColumns, lowerCase } from './columns.ts';
import { refusal } from './statements.ts';

/** @throws REQUEST_REFUSED there is no such table */
export function shapeOf(version: Version, wanted: string): TableShape {
  const schema = schemaOf(version);
  const { tables } = schema;
  const table = tables.find(({ name }) => lowerCase(name) === lowerCase(wanted));
  if (table === undefined)
    throw refusal(
      `there is no table ${JSON.stringify(wanted)}; the tables are ${tables.map(({ name }) => name).join(', ')}`,
    );
  return describeColumns(schema, table, (found) => {
    const primaryCount = found.filter(({ pk }) => pk !== 0).length;
    const columns = found.map((column): ColumnShape => {
      const type = String(column.type).toUpperCase();
      const isPrimary = column.pk !== 0;
      const isRowid = isPrimary && primaryCount === 1 && type === 'INTEGER';
      return {
        name: String(column.name),
        kind: kindOf(type),
        isPrimary,
        isGenerated: column.hidden !== 0,
        isNullable: column.notnull === 0,
        hasDefault: column.dflt_value !== null || isRowid,
      };
    });
    const key = columns.find(({ name }) => quoted(name) === table.key)?.name ?? null;
    return { name: table.name, columns, key };
  });
}

/** Follows SQLite's rules for the affinity of a declared type, in their order. */
function kindOf(type: string): ColumnShape['kind'] {
  if (type.includes('INT')) return 'integer';
  if (/CHAR|CLOB|TEXT/.test(type)) return 'text';
  if (type.includes('BLOB')) return 'blob';
  if (/REAL|FLOA|DOUB/.test(type)) return 'real';
  if (type.includes('BOOL')) return 'integer';
  // Such types as DATE and JSON have a numeric affinity too, but hold texts.
  return /NUM|DEC/.test(type) ? 'real' : 'any';
}
