// How the rows of a statement reach the application: as plain objects or as arrays, from its own
// connection or from whoever runs the statements of a query in its place.

import type { SQLInputValue, StatementSync } from 'node:sqlite';

/** How a statement gives its rows. */
export interface RowFormat {
  readsBigInts: boolean;
  returnsArrays: boolean;
}

/** One run of a statement that only reads. */
export interface Select extends Readonly<RowFormat> {
  readonly sql: string;
  readonly values: readonly SQLInputValue[];
}

/** Runs the statements of a query. The application may change the rows that it gets. */
export interface SelectRunner {
  first(select: Select): object | undefined;
  all(select: Select): object[];
  iterate(select: Select): Iterator<object>;
}

/** The statement, set to give its rows as wanted. */
export function setTo(
  prepared: RowFormat & { readonly statement: StatementSync },
  { readsBigInts, returnsArrays }: RowFormat,
): StatementSync {
  const { statement } = prepared;
  if (prepared.readsBigInts !== readsBigInts) statement.setReadBigInts(readsBigInts);
  if (prepared.returnsArrays !== returnsArrays) statement.setReturnArrays(returnsArrays);
  prepared.readsBigInts = readsBigInts;
  prepared.returnsArrays = returnsArrays;
  return statement;
}

/** Copies a row into an ordinary object, because those of node:sqlite have no prototype. */
export function plain(row: object): object {
  return Array.isArray(row) ? row : { ...row };
}

/** Makes an object of the cells of a row. Of two columns with one name, the last counts. */
export function rowMaker(names: readonly string[]): (cells: readonly unknown[]) => object {
  const empty = Object.fromEntries<unknown>(names.map((name) => [name, null]));
  return (cells) => {
    const row = { ...empty };
    for (let at = 0; at < names.length; at++) row[names[at] as string] = cells[at];
    return row;
  };
}

/** About the memory that a row takes. */
export function bytesOf(cells: readonly unknown[]): number {
  let byteCount = 64;
  for (const cell of cells) {
    if (typeof cell === 'string') byteCount += 16 + cell.length;
    else byteCount += cell instanceof Uint8Array ? 256 + cell.length : 16;
  }
  return byteCount;
}
