// The program of the process that reads one partition for an export. It keeps one transaction open,
// and hands out the lines of its tables page by page (docs/reference/http-api.md).

import { ownPrefix } from '../sql.ts';

/** A request is `{ open }` with a path or a schema, or `{ bytesMax }` for the next page. */
export const exportProgram: string = `
  const { isUtf8 } = require('node:buffer');
  const quoted = (name) => '"' + name.replaceAll('"', '""') + '"';
  // A text comes as bytes after the letter of its type, or Node.js would cut it at a NUL, and
  // replace what is not UTF-8.
  const exact = (name) =>
    "CASE typeof(" + name + ") WHEN 'text' THEN CAST('t' || " + name + " AS BLOB) " +
    "WHEN 'blob' THEN CAST('b' || " + name + " AS BLOB) ELSE " + name + " END";
  function cellOf(value) {
    if (typeof value === 'bigint')
      return Number.isSafeInteger(Number(value)) ? Number(value) : { integer: String(value) };
    if (typeof value === 'number')
      return value % 1 ? value : { real: Object.is(value, -0) ? '-0' : String(value) };
    if (value === null) return null;
    const bytes = Buffer.from(value.buffer, value.byteOffset + 1, value.byteLength - 1);
    if (value[0] === 98) return { blob: bytes.toString('base64') };
    return isUtf8(bytes) ? bytes.toString() : { text: bytes.toString('base64') };
  }
  function* linesOf(database, tables, { table, hasRowids }) {
    for (const { name, type, wr } of tables) {
      const all = database.prepare('SELECT name, hidden, pk FROM pragma_table_xinfo(?)').all(name);
      const columns = all.filter(({ hidden }) => table !== undefined || hidden === 0).map((it) => it.name);
      const isAliased = all.some(({ pk }) => pk) &&
        !database.prepare("SELECT 1 FROM pragma_index_list(?) WHERE origin = 'pk'").get(name);
      const rowid = ['_rowid_', 'rowid', 'oid'].find((it) => all.every((other) => other.name.toLowerCase() !== it));
      if (hasRowids && !wr && !isAliased && rowid && name !== 'sqlite_sequence') columns.unshift(rowid);
      yield { table: name, columns, isInternal: type === 'shadow' || name === 'sqlite_sequence' };
      const statement = database.prepare(
        'SELECT ' + columns.map(quoted).map(exact).join() + ' FROM ' + quoted(name) + ' NOT INDEXED');
      statement.setReadBigInts(true);
      statement.setReturnArrays(true);
      for (const row of statement.iterate()) yield row.map(cellOf);
      // This use of the statement keeps it from the garbage collector.
      statement.sourceSQL;
    }
  }
  let lines, rest = Buffer.alloc(0);
  function open({ path, schema, scope }) {
    const database = new DatabaseSync(path ?? ':memory:', { readOnly: path !== undefined });
    replaceFunctions(database, () => ({ timeMs: 0, random: () => 0 }));
    database.exec('PRAGMA busy_timeout = 1000; PRAGMA foreign_keys = OFF; BEGIN');
    if (schema !== undefined) database.exec(schema + '\\n; COMMIT; BEGIN');
    // The first read of a transaction fixes its state.
    database.prepare('SELECT count(*) FROM sqlite_schema').get();
    const tables = database.prepare(
      "SELECT name, type, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'shadow') " +
      "AND name NOT GLOB '${ownPrefix}*' AND (name NOT GLOB 'sqlite_*' OR name = 'sqlite_sequence') ORDER BY name").all();
    lines = linesOf(database, tables.filter(({ name }) => name === (scope.table ?? name)), scope);
    return { lines: rest, isLast: false };
  }
  function page(bytesMax) {
    let text = '', isDone = false;
    while (rest.length + text.length < bytesMax && !isDone) {
      const { value, done } = lines.next();
      if (done) isDone = true;
      else text += JSON.stringify(value) + '\\n';
    }
    const all = text === '' ? rest : Buffer.concat([rest, Buffer.from(text)]);
    rest = all.subarray(bytesMax);
    return { lines: all.subarray(0, bytesMax), isLast: isDone && rest.length === 0 };
  }
  function answer(request) {
    try {
      return request.open ? open(request.open) : page(request.bytesMax);
    } catch (error) {
      return { thrown: thrownOf(error) };
    }
  }`;
