// Counts the parameters of a statement as SQLite does, and binds numbered ones such as `?1` in the
// same way on every Node.js. Before 22.20 and 24.7, node:sqlite treats `?1` as a name, and so gives
// it none of the values that are passed by position.

import type { SQLInputValue } from 'node:sqlite';
import { loadSqlite, sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import { isSign, statementsOf, wordOf } from './sql.ts';

/** SQLite's own limit. Many more would overflow the stack of every replica. */
export const parametersMax = 32_766;

let bindsNumbers: boolean | undefined;

/** The name of each parameter, in the order of their numbers. A plain `?` has none. */
export function parameterNames(sql: string): (string | undefined)[] {
  const tokens = statementsOf(sql)[0]?.tokens ?? [];
  const names: (string | undefined)[] = [];
  for (const [at, token] of tokens.entries()) {
    if (isSign(token, '?')) {
      const digits = /^\d+/.exec(sql.slice(token.end, tokens[at + 1]?.end))?.[0];
      if (digits === undefined) names.push(undefined);
      // SQLite refuses any other number.
      else if (Number(digits) >= 1 && Number(digits) <= parametersMax)
        names[Number(digits) - 1] ??= `?${digits}`;
    } else if (/^[:@$]/.test(wordOf(token))) {
      // The token is in lower case, but the case of a parameter's name matters.
      const name = sql.slice(token.end - token.value.length, token.end);
      if (!names.includes(name)) names.push(name);
    }
  }
  return Array.from(names);
}

/** The arguments with which this Node.js binds the values as the latest versions do. */
export function portableValues(sql: string, given: SQLInputValue[]): SQLInputValue[] {
  bindsNumbers ??= canBindNumbers();
  if (bindsNumbers || !/\?\d/.test(sql)) return given;
  const [first] = given;
  const hasNamed = typeof first === 'object' && first !== null && !ArrayBuffer.isView(first);
  const named: Record<string, SQLInputValue> = hasNamed ? { ...(first as object) } : {};
  const positions = parameterNames(sql).filter((name) => name?.startsWith('?') ?? true);
  const unnamed: SQLInputValue[] = [];
  for (const [at, value] of given.slice(hasNamed ? 1 : 0).entries()) {
    const name = positions[at];
    if (name === undefined) unnamed.push(value);
    else named[name] = value;
  }
  return [named as never, ...unnamed];
}

function canBindNumbers(): boolean {
  const database = new (loadSqlite().DatabaseSync)(':memory:');
  try {
    return database.prepare('SELECT ?1').get(1) !== undefined;
  } catch (error) {
    if (sqliteCodeOf(error) === undefined) throw error;
    return false;
  } finally {
    database.close();
  }
}
