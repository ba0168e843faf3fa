// One page of the rows of a table: the statement that reads it, and the texts of its cells.

import type { SqlCell, TableDescription } from '../http/operators/services/sql.ts';

export const rowLimits = {
  shownMax: 50,
  /** Characters of a string, and bytes of a blob. The node cuts the rest off. */
  cellLengthMax: 200,
} as const;

export interface PageRequest {
  readonly from: number;
  readonly isReversed: boolean;
}

/** It asks for one more row and one more character than are shown, to learn whether more follow. */
export function selectOf(table: TableDescription, { from, isReversed }: PageRequest): string {
  const cells = table.columns.map(({ name }) => {
    const [column, lengthMax] = [quoted(name), rowLimits.cellLengthMax];
    const isLong = `length(${column}) > ${lengthMax}`;
    return `iif(${isLong}, substr(${column}, 1, ${lengthMax + 1}), ${column})`;
  });
  const terms = orderOf(table).map((term) => (isReversed ? `${term} DESC` : term));
  const order = terms.length > 0 ? ` ORDER BY ${terms.join()}` : '';
  const page = `LIMIT ${rowLimits.shownMax + 1} OFFSET ${from}`;
  return `SELECT ${cells.join() || '*'} FROM ${quoted(table.name)}${order} ${page}`;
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
export function shownCell(cell: SqlCell): { readonly className: string; readonly text: string } {
  const cut = (parts: readonly string[]): string =>
    parts.slice(0, rowLimits.cellLengthMax).join('') +
    (parts.length > rowLimits.cellLengthMax ? '…' : '');
  if (cell === null) return { className: 'null', text: 'NULL' };
  if (typeof cell === 'string') return { className: 'text', text: cut(Array.from(cell)) };
  if (typeof cell === 'number') return { className: 'numeric', text: String(cell) };
  if ('integer' in cell) return { className: 'numeric', text: cell.integer };
  if ('real' in cell) return { className: 'numeric', text: cell.real.replace(/^-?\d+$/, '$&.0') };
  const bytes = Array.from(atob(cell.blob), (byte) =>
    byte.charCodeAt(0).toString(16).padStart(2, '0'),
  );
  return { className: 'blob', text: `x'${cut(bytes)}'` };
}
