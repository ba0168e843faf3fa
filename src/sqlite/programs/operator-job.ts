// Runs an administrator's SQL statement in a reader (a child process that only reads), and returns
// its rows as lines of JSON. The statement reads either a database file, or a scratch database in
// memory that is first filled from the job's `definitions` and `inserts`.

import { DatabaseSync, type SQLInputValue, type SQLOutputValue } from 'node:sqlite';
import type { Job } from '../operators/process.ts';

/** A value in a line. */
type Cell =
  | null
  | string
  | number
  | { readonly integer: string }
  | { readonly real: string }
  | { readonly blob: string };

/** An empty blob with memory behind it. Without any, some versions of Node.js would bind NULL. */
export const noBytes: Uint8Array = new Uint8Array(new ArrayBuffer(1), 0, 0);

export function job(request: Job): object {
  const { path } = request;
  const database = new DatabaseSync(path ?? ':memory:', { readOnly: path !== undefined });
  try {
    loadTables(database, request);
    return linesOf(database, request);
  } finally {
    database.close();
  }
}

function loadTables(database: DatabaseSync, { definitions = [], inserts = [] }: Job): void {
  database.exec('PRAGMA busy_timeout = 1000; PRAGMA temp_store = MEMORY; BEGIN');
  for (const definition of definitions) database.exec(definition);
  for (const insert of inserts) {
    const statement = database.prepare(insert.sql);
    const lines = bufferOf(insert.lines);
    for (let at = 0, end = lines.indexOf(10); end >= 0; end = lines.indexOf(10, at)) {
      statement.run(...(JSON.parse(lines.toString('utf8', at, end)) as Cell[]).map(valueIn));
      at = end + 1;
    }
  }
}

function linesOf(database: DatabaseSync, request: Job): object {
  const { sql, bytesMax, lastCount, label, isOnlyPrepared } = request;
  const statement = database.prepare(sql);
  statement.setReadBigInts(true);
  statement.setReturnArrays(true);
  const lines = Buffer.allocUnsafeSlow(bytesMax);
  const rows: Iterable<unknown> = isOnlyPrepared ? [] : statement.iterate();
  let end = 0;
  for (const row of rows as Iterable<SQLOutputValue[]>) {
    const cells = row.slice(row.length - (lastCount ?? row.length)).map(cellOf);
    const line = `${JSON.stringify(label === undefined ? cells : [label, ...cells])}\n`;
    if (end + Buffer.byteLength(line) > bytesMax) return { isTooLong: true };
    end += lines.write(line, end);
  }
  // This use of the statement keeps it from the garbage collector.
  return { columns: statement.columns().map(({ name }) => name), lines: lines.subarray(0, end) };
}

function cellOf(value: SQLOutputValue): Cell {
  if (typeof value === 'bigint')
    return Number.isSafeInteger(Number(value)) ? Number(value) : { integer: String(value) };
  if (typeof value === 'number') return value % 1 ? value : { real: String(value) };
  return ArrayBuffer.isView(value) ? { blob: bufferOf(value).toString('base64') } : value;
}

function valueIn(cell: Cell): SQLInputValue {
  if (typeof cell === 'number') return Number.isInteger(cell) ? BigInt(cell) : cell;
  if (typeof cell !== 'object' || cell === null) return cell;
  if ('blob' in cell) return cell.blob === '' ? noBytes : Buffer.from(cell.blob, 'base64');
  return 'integer' in cell ? BigInt(cell.integer) : Number(cell.real);
}

function bufferOf(view: Uint8Array): Buffer {
  return Buffer.from(view.buffer, view.byteOffset, view.byteLength);
}
