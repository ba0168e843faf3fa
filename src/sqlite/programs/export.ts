// The program of the process that reads one partition for an export. It keeps one transaction open,
// and hands out the lines of its tables page by page (docs/reference/http-api.md).

import { isUtf8 } from 'node:buffer';
import { DatabaseSync } from 'node:sqlite';
import type { ExportScope } from '../../services/service/tables.ts';
import { replaceFunctions } from '../functions.ts';
import { thrownOf } from '../processes/protocol.ts';
import { libraryPrefix, quoted } from '../sql.ts';
import { serve } from './serve.ts';

/** A database, or the schema that it would begin with. */
interface Opening {
  readonly path?: string;
  readonly schema?: string;
  readonly scope: ExportScope;
}

type Table = { readonly name: string; readonly type: string; readonly wr: number };
type Column = { readonly name: string; readonly hidden: number; readonly pk: number };
/** What `losslessColumnSql` selects. */
type Value = null | bigint | number | Uint8Array;

const tablesSql = `SELECT name, type, wr FROM pragma_table_list
  WHERE schema = 'main' AND type IN ('table', 'shadow') AND name NOT GLOB '${libraryPrefix}*'
    AND (name NOT GLOB 'sqlite_*' OR name = 'sqlite_sequence') ORDER BY name`;

let lines: Iterator<object>;
/** The bytes that did not fit into the last page. */
let leftoverBytes: Buffer = Buffer.alloc(0);

serve((request: { readonly open: Opening } | { readonly bytesMax: number }) => {
  try {
    return 'open' in request ? open(request.open) : page(request.bytesMax);
  } catch (error) {
    return { thrown: thrownOf(error) };
  }
});

function open({ path, schema, scope }: Opening): object {
  const database = new DatabaseSync(path ?? ':memory:', { readOnly: path !== undefined });
  replaceFunctions(database, () => ({ timeMs: 0, random: () => 0 }));
  database.exec('PRAGMA busy_timeout = 1000; PRAGMA foreign_keys = OFF; BEGIN');
  if (schema !== undefined) database.exec(`${schema}\n; COMMIT; BEGIN`);
  // The first read of a transaction fixes its state.
  database.prepare('SELECT count(*) FROM sqlite_schema').get();
  const tables = database.prepare(tablesSql).all() as Table[];
  const wanted = tables.filter(({ name }) => name === (scope.table ?? name));
  lines = linesOf(database, wanted, scope);
  return { lines: leftoverBytes, isLast: false };
}

function page(bytesMax: number): object {
  let [text, isDone] = ['', false];
  while (leftoverBytes.length + text.length < bytesMax && !isDone) {
    const next = lines.next();
    if (next.done === true) isDone = true;
    else text += `${JSON.stringify(next.value)}\n`;
  }
  const all = text === '' ? leftoverBytes : Buffer.concat([leftoverBytes, Buffer.from(text)]);
  leftoverBytes = all.subarray(bytesMax);
  return { lines: all.subarray(0, bytesMax), isLast: isDone && leftoverBytes.length === 0 };
}

function* linesOf(database: DatabaseSync, tables: Table[], scope: ExportScope): Generator<object> {
  for (const table of tables) {
    const { name, type } = table;
    const columns = columnsOf(database, table, scope);
    yield { table: name, columns, isInternal: type === 'shadow' || name === 'sqlite_sequence' };
    const selected = columns.map(quoted).map(losslessColumnSql).join();
    const statement = database.prepare(`SELECT ${selected} FROM ${quoted(name)} NOT INDEXED`);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    for (const row of statement.iterate()) yield (row as unknown as Value[]).map(cellOf);
    // This use of the statement keeps it from the garbage collector.
    statement.setReturnArrays(false);
  }
}

/** `wr` is SQLite's flag for a table WITHOUT ROWID. */
function columnsOf(database: DatabaseSync, { name, wr }: Table, scope: ExportScope): string[] {
  const columnsSql = 'SELECT name, hidden, pk FROM pragma_table_xinfo(?)';
  const all = database.prepare(columnsSql).all(name) as Column[];
  const shown = all.filter(({ hidden }) => scope.table !== undefined || hidden === 0);
  const columns = shown.map((column) => column.name);
  const hasRowidAlias =
    all.some(({ pk }) => pk) &&
    !database.prepare("SELECT 1 FROM pragma_index_list(?) WHERE origin = 'pk'").get(name);
  const rowid = ['_rowid_', 'rowid', 'oid'].find((each) =>
    all.every((column) => column.name.toLowerCase() !== each),
  );
  const hasRowid = scope.hasRowids && !wr && !hasRowidAlias && name !== 'sqlite_sequence';
  return hasRowid && rowid !== undefined ? [rowid, ...columns] : columns;
}

/**
 * Selects a string or blob as bytes, prefixed with `t` or `b`. Otherwise Node.js would cut a string
 * at a NUL, and replace invalid UTF-8.
 */
function losslessColumnSql(name: string): string {
  return `CASE typeof(${name}) WHEN 'text' THEN CAST('t' || ${name} AS BLOB)
    WHEN 'blob' THEN CAST('b' || ${name} AS BLOB) ELSE ${name} END`;
}

function cellOf(value: Value): unknown {
  if (typeof value === 'bigint')
    return Number.isSafeInteger(Number(value)) ? Number(value) : { integer: String(value) };
  if (typeof value === 'number')
    return value % 1 ? value : { real: Object.is(value, -0) ? '-0' : String(value) };
  if (value === null) return null;
  const bytes = Buffer.from(value.buffer, value.byteOffset + 1, value.byteLength - 1);
  if (value[0] === 98) return { blob: bytes.toString('base64') };
  return isUtf8(bytes) ? bytes.toString() : { text: bytes.toString('base64') };
}
