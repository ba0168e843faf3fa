// Reads the partition keys of a table's rows in batches. Each batch continues after the rowid or
// primary key of the last row, so no read of SQLite stays open between two batches. An open read
// would keep every checkpoint from ending, and SQLite's write-ahead log would grow with each write.

import type { DatabaseSync, SQLInputValue } from 'node:sqlite';
import {
  addressOf,
  equalsExactValue,
  exactBindings,
  exactParameter,
  exactValue,
  hasRowids,
  keyAsJson,
  rowsPerTurn,
} from './ranges.ts';
import { rowid, type Table } from './schema.ts';
import { quoted } from './sql.ts';

/** A table whose rows have partition keys. */
export type KeyedTable = Table & { readonly key: string };

/** The key as JSON, and then the columns that identify the row. */
type Row = [key: string, ...identity: SQLInputValue[]];

/** Selects `count` rows, or all for -1. `values` begin the identity of an earlier row. */
type Select = (count: number, values: readonly SQLInputValue[]) => Row[];

/** Yields at most `rowsPerTurn` keys at a time. */
export function* keyBatchesOf(reader: DatabaseSync, table: KeyedTable): Generator<string[]> {
  const keysOf = (rows: Row[]): string[] => rows.map(([key]) => JSON.parse(key) as string);
  const first = selectWhere(reader, table, 'true');
  // If columns hide the rowid, no batch could tell where to continue, so there is only one.
  if (table.identity[0] === rowid && !hasRowids(reader, table)) {
    yield keysOf(first(-1, []));
    return;
  }
  const nearestFirst = conditionsAfter(table)
    .map((condition, at) => ({ select: selectWhere(reader, table, condition), width: at + 1 }))
    .reverse();
  for (let rows = first(rowsPerTurn, []); rows.length > 0;) {
    yield keysOf(rows);
    const [, ...last] = rows.at(-1) as Row;
    rows = [];
    for (const { select, width } of nearestFirst)
      rows.push(...select(rowsPerTurn - rows.length, last.slice(0, width)));
  }
}

/**
 * For each identifying column, the condition for the rows that equal a given row in the columns
 * before it, and follow that row in this column. One comparison of whole keys would not do, because
 * some of their columns may be in descending order.
 */
function conditionsAfter(table: Table): string[] {
  const { collations = [], areDescending = [] } = table;
  const { identity } = addressOf(table);
  const equal = identity.map((column, at) => equalsExactValue(column, at, collations[at]));
  return identity.map((column, at) => {
    const sign = areDescending[at] ? '<' : '>';
    const follows = `${column} ${sign} ${exactParameter(column, at, collations[at])}`;
    return [...equal.slice(0, at), follows].join(' AND ');
  });
}

function selectWhere(reader: DatabaseSync, table: KeyedTable, condition: string): Select {
  const { identity, order } = addressOf(table);
  const statement = reader.prepare(
    `SELECT ${keyAsJson(table.key)}, ${identity.map(exactValue).join()}
      FROM main.${quoted(table.name)} NOT INDEXED WHERE ${condition} ORDER BY ${order} LIMIT :count`,
  );
  statement.setReadBigInts(true);
  statement.setReturnArrays(true);
  return (count, values) =>
    statement.all({ ...exactBindings(values), ':count': BigInt(count) }) as unknown as Row[];
}
