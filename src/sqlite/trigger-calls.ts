// The two ways in which a trigger hands a changed row to JavaScript (`digest.ts`).
//
// The quick way passes the values as arguments. But node:sqlite keeps all arguments of all calls
// alive until the statement returns, so one UPDATE of a large table would fill the heap. Such a
// statement is therefore run again in the second way: the trigger stages the row in a temporary
// table, from which the function reads it. The listener gets the same values at the same moment
// either way, so replicas need not agree on the way.

import type { SQLOutputValue } from 'node:sqlite';
import { must } from '../base/assert.ts';
import type { Connection } from './connection.ts';
import { libraryPrefix } from './sql.ts';

/** Gets the values of a trigger, with integers as bigints. */
export type RowListener = (...values: SQLOutputValue[]) => null;

/** Makes the body of a trigger that passes the values of these SQL expressions to the listener. */
type TriggerBody = (expressions: readonly string[]) => string;

/** Registers the listener as an SQL function. */
export function directCall({ raw }: Connection, listener: RowListener): TriggerBody {
  raw.function(`${libraryPrefix}_changed`, { varargs: true, useBigIntArguments: true }, listener);
  return (expressions) => `SELECT ${libraryPrefix}_changed(${expressions.join()});`;
}

/** Creates a temporary table for each number of values. Its columns convert no value. */
export function stagedCall(connection: Connection, listener: RowListener): TriggerBody {
  const tableFor = (width: SQLOutputValue): string => `${libraryPrefix}_row_${Number(width)}`;
  connection.raw.function(`${libraryPrefix}_staged`, (width) => {
    const statement = connection.prepareInternal(`SELECT * FROM temp.${tableFor(width)}`);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    return listener(...Object.values(must(statement.get(), 'the trigger has staged its row')));
  });
  return (expressions) => {
    const table = tableFor(expressions.length);
    const columns = expressions.map((_, at) => `c${at}`);
    connection.raw.exec(`CREATE TEMP TABLE IF NOT EXISTS ${table} (${columns.join()})`);
    // REPLACE would not do: the conflict clause of the application's statement overrides it.
    return `DELETE FROM ${table}; INSERT INTO ${table} VALUES (${expressions.join()});
      SELECT ${libraryPrefix}_staged(${expressions.length});`;
  };
}
