// Detects that a migration sets an AUTOINCREMENT counter back. That happens when it rebuilds a
// table (creates a new one, copies the rows and drops the old one): the new table continues
// counting from its highest row, and so gives out the ids of deleted rows again.
//
// Only `kommander freeze` and the dry run, which rehearses a migration, look for that. The real
// migration must not change, because logs replay it.

import { Connection } from './connection.ts';
import { Changes } from './migration-changes.ts';
import { type Check, type CheckedRow, runStages } from './migration-stages.ts';
import { statementsOf, wordOf } from './sql.ts';

/** Two queries around a migration: `before` notes the counters, and `after` compares them. */
export interface CounterChecks {
  readonly before: Check;
  readonly after: Check;
}

const countersSql = `SELECT name, CAST(max(CAST(seq AS INTEGER)) AS TEXT) AS counter
  FROM sqlite_sequence WHERE typeof(name) = 'text' AND seq NOT NULL GROUP BY name`;

/**
 * @param definitions the `CREATE` statements before the migration
 * @param changes learns, while the migration runs, which tables it drops or renames
 */
export function counterChecks(
  definitions: Iterable<string>,
  changes: Changes,
): CounterChecks | undefined {
  // Without a table with AUTOINCREMENT, there is no `sqlite_sequence`.
  if (![...definitions].some(hasCounter)) return undefined;
  const reading = { sql: countersSql, subject: 'the counters of AUTOINCREMENT' };
  const earlier = new Map<string, CheckedRow>();
  const note = (rows: readonly CheckedRow[]): undefined => {
    for (const row of rows) earlier.set(String(row.name).toLowerCase(), row);
  };
  // Only tables that have a counter afterwards are checked. The statement that copies the rows
  // creates one, even if there are no rows. So a table without a counter was recreated empty, or
  // the migration has deleted its counter on purpose.
  const problemOf = ({ name, counter }: CheckedRow): string[] => {
    const old = earlier.get(String(name).toLowerCase());
    const isLower = old !== undefined && BigInt(String(counter)) < BigInt(String(old.counter));
    return isLower && changes.hasRemoved(String(name))
      ? [advice(String(name), String(old.name))]
      : [];
  };
  return {
    before: { ...reading, problemOf: note },
    after: { ...reading, problemOf: (rows) => rows.flatMap(problemOf)[0] },
  };
}

/**
 * Checks new migrations for `kommander freeze`, which has no real database. It builds the tables in
 * memory, raises their counters as if rows had been inserted and deleted, and runs the migrations.
 *
 * @param schema the SQL before the new migrations
 * @param added the SQL of the new migrations
 * @returns the error text if a counter is set back
 */
export function lostCounter(schema: string, added: string): string | undefined {
  const connection = new Connection(':memory:');
  const { raw } = connection;
  const run = (step: string, changes: Changes): void =>
    runStages(connection, [{ step, changes, checks: () => [] }], {
      key: '',
      timeMs: 0,
      random: Math.random,
    });
  try {
    raw.exec('PRAGMA foreign_keys = OFF; BEGIN');
    run(schema, new Changes([]));
    const tables = raw.prepare("SELECT name, sql FROM sqlite_schema WHERE type = 'table'").all();
    const counted = tables.filter(({ sql }) => hasCounter(String(sql)));
    const changes = new Changes([]);
    const checks = counterChecks(
      counted.map(({ sql }) => String(sql)),
      changes,
    );
    if (checks === undefined) return undefined;
    for (const { name } of counted)
      raw.prepare('INSERT INTO sqlite_sequence VALUES (?, 0)').run(String(name));
    raw.exec('UPDATE sqlite_sequence SET seq = seq + 1000000');
    checks.before.problemOf(raw.prepare(countersSql).all());
    run(added, changes);
    return checks.after.problemOf(raw.prepare(countersSql).all());
  } catch {
    // The SQL needs tables that the service creates in code. The dry run checks it on the nodes.
    return undefined;
  } finally {
    connection.close();
  }
}

function hasCounter(definition: string): boolean {
  if (!/autoincrement/i.test(definition)) return false;
  return statementsOf(definition).some(({ tokens }) =>
    tokens.map(wordOf).includes('autoincrement'),
  );
}

/** The error text. The statements that it suggests work however the table is rebuilt. */
function advice(table: string, oldTable: string): string {
  const [name, old] = [table, oldTable].map((each) => `'${each.replaceAll("'", "''")}'`);
  const saved = `'old ${old?.slice(1)}`;
  const first = `INSERT INTO sqlite_sequence SELECT ${saved}, seq FROM sqlite_sequence WHERE name = ${old};`;
  const last = `UPDATE sqlite_sequence SET seq = (SELECT max(seq) FROM sqlite_sequence WHERE name IN (${name}, ${saved})) WHERE name = ${name}; DELETE FROM sqlite_sequence WHERE name = ${saved};`;
  return `rebuilding "${table}" sets its AUTOINCREMENT back, so the ids of deleted rows would be given out again. Begin the migration with \`${first}\` and end it with \`${last}\``;
}
