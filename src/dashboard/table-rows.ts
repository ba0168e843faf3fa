// One page of the rows of a table: the statements that read it and a whole value of it, and the
// texts of its cells.

import type { SqlCell, TableDescription } from '../http/operators/services/sql.ts';
import { beginningOf } from './words.ts';

export const rowLimits = {
  shownMax: 50,
  /** Characters of a string, and bytes of a blob. The node cuts the rest off. */
  cellLengthMax: 200,
  cellLinesMax: 5,
  /** Characters of the SQL by which a row is found again. */
  keyLengthMax: 2_000,
} as const;

export interface PageRequest {
  readonly from: number;
  readonly isReversed: boolean;
}

/**
 * It asks for one more row and one more character than are shown, to learn whether more follow.
 * After its cells, a row has its key as SQL, or NULL if it has none or a very long one.
 */
export function selectOf(table: TableDescription, { from, isReversed }: PageRequest): string {
  const key = orderOf(table).map(literalOf).join(` || ',' || `) || 'NULL';
  const cells = [
    ...cellsOf(table),
    `iif(length(${key}) > ${rowLimits.keyLengthMax}, NULL, ${key})`,
  ];
  const page = `LIMIT ${rowLimits.shownMax + 1} OFFSET ${from}`;
  return `SELECT ${cells.join()} FROM ${quoted(table.name)}${orderBy(table, isReversed)} ${page}`;
}

/**
 * Reads one value whole, and after it the cells of its row as `selectOf` does. A row without a key
 * is found by its position, which another may have taken: the caller compares the cells.
 */
export function selectValueOf(
  table: TableDescription,
  {
    column,
    key,
    from,
    isReversed,
  }: PageRequest & { readonly column: string; readonly key: SqlCell },
): string {
  const row =
    typeof key === 'string'
      ? ` WHERE (${orderOf(table).join()}) = (${key})`
      : `${orderBy(table, isReversed)} LIMIT 1 OFFSET ${from}`;
  return `SELECT ${[quoted(column), ...cellsOf(table)].join()} FROM ${quoted(table.name)}${row}`;
}

/** An expression that gives a value as SQL. `quote` alone would end a string at its first NUL. */
function literalOf(term: string): string {
  const text = `'CAST(' || quote(CAST(${term} AS BLOB)) || ' AS TEXT)'`;
  return `iif(typeof(${term}) = 'text', ${text}, quote(${term}))`;
}

function cellsOf({ columns }: TableDescription): string[] {
  return columns.map(({ name }) => {
    const [column, lengthMax] = [quoted(name), rowLimits.cellLengthMax];
    const isLong = `length(${column}) > ${lengthMax}`;
    return `iif(${isLong}, substr(${column}, 1, ${lengthMax + 1}), ${column})`;
  });
}

function orderBy(table: TableDescription, isReversed: boolean): string {
  const terms = orderOf(table).map((term) => (isReversed ? `${term} DESC` : term));
  return terms.length > 0 ? ` ORDER BY ${terms.join()}` : '';
}

/** The order in which the rows are stored, which needs no sorting. A view has its own. */
function orderOf({ hasRowid, columns }: TableDescription): string[] {
  if (hasRowid) return ['_rowid_'];
  return columns
    .filter(({ primaryPosition }) => primaryPosition > 0)
    .sort((one, other) => one.primaryPosition - other.primaryPosition)
    .map(({ name }) => quoted(name));
}

function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/**
 * `className` distinguishes NULL from the string `NULL`, and a number from a string
 * of digits.
 */
export function wholeCell(cell: SqlCell): { readonly className: string; readonly text: string } {
  if (cell === null) return { className: 'null', text: 'NULL' };
  if (typeof cell === 'string') return { className: 'text', text: cell };
  if (typeof cell === 'number') return { className: 'numeric', text: String(cell) };
  if ('integer' in cell) return { className: 'numeric', text: cell.integer };
  if ('real' in cell) return { className: 'numeric', text: cell.real.replace(/^-?\d+$/, '$&.0') };
  const bytes = Array.from(atob(cell.blob), (byte) =>
    byte.charCodeAt(0).toString(16).padStart(2, '0'),
  );
  return { className: 'blob', text: `x'${bytes.join('')}'` };
}

/** A cell as the table shows it. */
export function shownCell(
  cell: SqlCell,
): ReturnType<typeof wholeCell> & { readonly isCut: boolean } {
  const { className, text: whole } = wholeCell(cell);
  const { cellLengthMax: lengthMax, cellLinesMax: linesMax } = rowLimits;
  const text = beginningOf(whole, { lengthMax, linesMax });
  return { className, text, isCut: text !== whole };
}
