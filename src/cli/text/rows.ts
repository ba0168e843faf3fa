// The rows of `kommander sql` as a table, as CSV and as JSON lines. Only the last keeps every text
// as it is: the others must not let one steer a terminal or a spreadsheet.

import { harmless } from '../../base/shown-json.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { jsonLine } from '../terminal/output.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

export const rowFormats = ['table', 'csv', 'jsonl'] as const;
export type RowFormat = (typeof rowFormats)[number];

type Row = readonly SqlCell[];

/** Every row of a table is as wide as the widest. */
const cellLengthMax = 200;

/** @param isFirst whether the titles go above these rows */
export function rowsText(
  format: RowFormat,
  {
    columns,
    rows,
    isFirst,
  }: { columns: readonly string[]; rows: readonly Row[]; isFirst: boolean },
): string {
  const titled = isFirst ? [columns, ...rows] : rows;
  if (format === 'csv') return titled.map((row) => `${row.map(csvField).join()}\r\n`).join('');
  if (format === 'table') return linesText(alignedLines(titled.map((row) => row.map(tableCell))));
  const names = distinct(columns);
  const objectOf = (row: Row): object =>
    Object.fromEntries(row.map((cell, at) => [names[at] ?? '', jsonValue(cell)] as const));
  return rows.map((row) => jsonLine(objectOf(row))).join('');
}

function tableCell(cell: SqlCell): string {
  const text = cell === null ? 'NULL' : literal(cell);
  return text.length > cellLengthMax ? `${text.slice(0, cellLengthMax).toWellFormed()}…` : text;
}

/** Quotes tell an empty text from NULL, and an apostrophe keeps one from being a formula. */
function csvField(cell: SqlCell): string {
  if (typeof cell !== 'string') return cell === null ? '' : literal(cell);
  const text = cell.split('\r\n').map(harmless).join('\r\n');
  const guard = /^(?:\s*[=+\-@＝＋－＠]|[\t\r\n])/.test(text) ? "'" : '';
  return `"${guard}${text.replaceAll('"', '""')}"`;
}

function literal(cell: NonNullable<SqlCell>): string {
  if (typeof cell !== 'object') return String(cell);
  if ('blob' in cell) return `x'${Buffer.from(cell.blob, 'base64').toString('hex')}'`;
  return 'integer' in cell ? cell.integer : cell.real.replace(/^-?\d+$/, '$&.0');
}

/** As in the routes of services: a large integer is a text, and bytes are base64. */
function jsonValue(cell: SqlCell): unknown {
  if (typeof cell !== 'object' || cell === null) return cell;
  if ('real' in cell) return Number.isFinite(Number(cell.real)) ? Number(cell.real) : cell.real;
  return 'blob' in cell ? cell.blob : cell.integer;
}

/** A join may have several columns of one name. */
function distinct(columns: readonly string[]): string[] {
  const names = new Set<string>();
  for (const column of columns) {
    let name = column;
    for (let count = 2; names.has(name); count++) name = `${column}:${count}`;
    names.add(name);
  }
  return [...names];
}
