// The rows of `kommander sql` as a table, as CSV and as JSON lines. Only JSON keeps every text as
// it is: the other formats must not let a text control a terminal or a spreadsheet. An import can
// undo what the CSV format does to a string.

import { escapeControlCharacters } from '../../base/shown-json.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { jsonLine } from '../terminal/output.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

export const rowFormats = ['table', 'csv', 'jsonl'] as const;
export type RowFormat = (typeof rowFormats)[number];

type Row = readonly SqlCell[];

/** Cells are cut, because one long cell would widen its column in every row. */
const cellLengthMax = 200;
/** What a spreadsheet would treat as a formula, after any apostrophes. */
const formula = /^'*(?:\s*[=+\-@＝＋－＠]|[\t\r\n])/;
const escapes = /\\u[\da-f]{4}/g;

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
  const text = cell === null ? 'NULL' : sqlLiteral(cell);
  return text.length > cellLengthMax ? `${text.slice(0, cellLengthMax).toWellFormed()}…` : text;
}

/**
 * Quotes tell an empty text from NULL. A leading apostrophe keeps a string from being a formula.
 */
function csvField(cell: SqlCell): string {
  if (typeof cell !== 'string') return cell === null ? '' : sqlLiteral(cell);
  // A string that already looks like an escape is escaped too, so that an import can tell them
  // apart.
  const unambiguous = cell.replace(escapes, (found) =>
    unescaped(found) ? `\\u005c${found.slice(1)}` : found,
  );
  const text = unambiguous.split('\r\n').map(escapeControlCharacters).join('\r\n');
  return `"${formula.test(text) ? "'" : ''}${text.replaceAll('"', '""')}"`;
}

/** The original of a string that `csvField` has written, given without the quotes of its field. */
export function unguardedText(text: string): string {
  const withoutApostrophe = text.startsWith("'") && formula.test(text) ? text.slice(1) : text;
  return withoutApostrophe.replace(escapes, (found) => unescaped(found) ?? found);
}

/** The character of an escape; undefined if an export would not have escaped that one. */
function unescaped(escaped: string): string | undefined {
  const character = String.fromCharCode(Number.parseInt(escaped.slice(2), 16));
  return character === '\\' || escapeControlCharacters(character) === escaped
    ? character
    : undefined;
}

/** A number with all its digits, a real with its point, and bytes as in SQL. */
export function sqlLiteral(cell: NonNullable<SqlCell>): string {
  if (typeof cell !== 'object') return String(cell);
  if ('blob' in cell) return `x'${Buffer.from(cell.blob, 'base64').toString('hex')}'`;
  return 'integer' in cell ? cell.integer : cell.real.replace(/^-?\d+$/, '$&.0');
}

/** As in the routes of services: a large integer is a string, and bytes are base64. */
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
