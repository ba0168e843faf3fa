// Gives an integer that a number cannot hold as a bigint, where node:sqlite would throw. It reads
// either all integers as bigints or none, and bigints are slower. So a statement that can be
// repeated first reads numbers.

import { errorCodeOf } from '../base/thrown.ts';
import type { RowFormat } from './rows.ts';

/** The rows of a statement. For `get`, only the first, which may be missing. */
export type Rows = readonly (object | undefined)[];

/** @param isRepeatable whether the statement only reads */
export function exactRows(
  read: (rowFormat: RowFormat) => Rows,
  rowFormat: RowFormat,
  isRepeatable: boolean,
): Rows {
  if (isRepeatable)
    try {
      return read(rowFormat);
    } catch (error) {
      if (errorCodeOf(error) !== 'ERR_OUT_OF_RANGE') throw error;
    }
  return read({ ...rowFormat, readsBigInts: true }).map((row) => row && narrowedRow(row));
}

/** Makes numbers of the safe integers of a row, in place. */
export function narrowedRow(row: object): object {
  const cells = row as Record<string, unknown>;
  for (const name of Object.keys(cells)) {
    const cell = cells[name];
    if (typeof cell === 'bigint') cells[name] = narrowed(cell);
  }
  return row;
}

export function narrowed(integer: number | bigint): number | bigint {
  const number = Number(integer);
  return Number.isSafeInteger(number) ? number : integer;
}
