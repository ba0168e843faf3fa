// Converts between the JSON cells that the HTTP API uses for `kommander sql` and the values of
// `node:sqlite`, for the local databases that import and export open.

import type { SQLInputValue, SQLOutputValue } from 'node:sqlite';
import type { SqlCell } from '../http/operators/services/sql.ts';

/** An empty blob with a backing buffer: some versions of Node.js bind one without it as NULL. */
const noBytes = new Uint8Array(new ArrayBuffer(1), 0, 0);

/** What to bind, so that SQLite gets the type of the cell. */
export function sqlValueOf(cell: SqlCell): SQLInputValue {
  if (typeof cell === 'number') return Number.isSafeInteger(cell) ? BigInt(cell) : cell;
  if (typeof cell !== 'object' || cell === null) return cell;
  if ('blob' in cell) return cell.blob === '' ? noBytes : Buffer.from(cell.blob, 'base64');
  return 'integer' in cell ? BigInt(cell.integer) : Number(cell.real);
}

/** The reverse, for a statement that reads integers as bigints. */
export function sqlCellOf(value: SQLOutputValue): SqlCell {
  if (typeof value === 'bigint') return { integer: String(value) };
  if (typeof value === 'number') return { real: String(value) };
  return ArrayBuffer.isView(value) ? { blob: Buffer.from(value).toString('base64') } : value;
}
