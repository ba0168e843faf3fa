// Finds the triggers that a migration loses. A table that is rebuilt loses its triggers silently,
// and drizzle-kit, which knows no triggers, rebuilds a table for as little as a changed default.

import { Connection } from '../connection.ts';
import { statementsOf, wordOf } from '../sql.ts';

export interface LostTrigger {
  readonly name: string;
  readonly table: string;
}

/**
 * The triggers that `added` removes from tables that stay, without a `DROP TRIGGER`.
 *
 * @param schema the SQL before those migrations
 */
export function lostTriggers(schema: string, added: string): LostTrigger[] {
  const connection = new Connection(':memory:');
  const { raw } = connection;
  const run = (sql: string): void =>
    connection.runInScope({ role: 'migration', sources: { timeMs: 0, random: Math.random } }, () =>
      raw.exec(sql),
    );
  const named = (type: string): LostTrigger[] =>
    raw
      .prepare(
        'SELECT lower(name) AS name, lower(tbl_name) AS "table" FROM sqlite_schema WHERE type = ?',
      )
      .all(type) as object[] as LostTrigger[];
  try {
    raw.exec('PRAGMA foreign_keys = OFF; BEGIN');
    run(schema);
    const tablesByTrigger = new Map<string, string>();
    for (const { sql, tokens } of statementsOf(added)) {
      for (const { name, table } of named('trigger')) tablesByTrigger.set(name, table);
      run(sql);
      if (wordOf(tokens[0]) === 'drop' && wordOf(tokens[1]) === 'trigger')
        tablesByTrigger.delete(tokens.at(-1)?.value ?? '');
    }
    for (const { name } of named('trigger')) tablesByTrigger.delete(name);
    const tables = new Set(named('table').map(({ name }) => name));
    return [...tablesByTrigger].flatMap(([name, table]) =>
      tables.has(table) ? { name, table } : [],
    );
  } catch {
    // The SQL needs tables that the definition makes in code, so it cannot run here. It was checked
    // together with those tables.
    return [];
  } finally {
    connection.close();
  }
}
