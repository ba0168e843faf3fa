// How the rows of a statement reach the application: as plain objects or as arrays, either directly
// from the connection or through a `SelectRunner` (see `queries/`).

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

/** A prepared statement that gives its rows as arrays of cells. */
export interface RowSource {
  /** Its text, and so the names of its columns, may differ from the application's. */
  readonly statement: StatementSync;
  readonly rowOf: (cells: readonly unknown[]) => object;
  /** How `statement` is set to read at present; undefined before its first run. */
  readsBigInts: boolean | undefined;
}

/** The statement, set to give its cells as wanted. */
export function configuredStatement(source: RowSource, { readsBigInts }: RowFormat): StatementSync {
  const { statement } = source;
  if (source.readsBigInts === readsBigInts) return statement;
  statement.setReturnArrays(true);
  statement.setReadBigInts(readsBigInts);
  source.readsBigInts = readsBigInts;
  return statement;
}

/** The row as the application wants it. */
export function rowIn({ rowOf }: RowSource, { returnsArrays }: RowFormat, cells: object): object {
  return returnsArrays ? cells : rowOf(cells as unknown[]);
}

/**
 * Makes an ordinary object of the cells of a row, more quickly than node:sqlite makes one without a
 * prototype. Of two columns with one name, the last counts.
 */
export function rowMaker(names: readonly string[]): (cells: readonly unknown[]) => object {
  const empty = Object.fromEntries<unknown>(names.map((name) => [name, null]));
  // V8 stores these strings as keys, and need not look them up for each row.
  const keys = new Map(Object.keys(empty).map((key) => [key, key]));
  const columns = names.map((name) => keys.get(name) as string);
  // An assignment to a name such as `__proto__` would reach the prototype.
  const isInherited = names.some((name) => name in Object.prototype);
  return (cells) => {
    const row: Record<string, unknown> = isInherited ? { ...empty } : {};
    for (let at = 0; at < columns.length; at++) row[columns[at] as string] = cells[at];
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
