// Calls such as `datetime('now')` are evaluated once for a statement, and nothing else about them
// changes: not the names of columns, not the plan of a write, and not what a schema may contain.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database } from '../../src/sqlite/api.ts';
import { Connection } from '../../src/sqlite/connection.ts';
import { databaseOf } from '../../src/sqlite/database.ts';
import { planOf } from '../../src/sqlite/plans.ts';
import type { Role } from '../../src/sqlite/sql.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';

const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, at TEXT, due TEXT);
  CREATE TABLE time (a);
  CREATE INDEX by_due ON t (due);
  CREATE TABLE date (time);
  CREATE VIEW counts AS SELECT due, count(*) AS n FROM t GROUP BY due;
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100)
    INSERT INTO t SELECT i, date('2030-01-01', i || ' days'), date('2030-01-01', -i || ' days') FROM n`;
const connection = new Connection(':memory:');
connection.raw.exec(schema);
const db = databaseOf(() => connection);
let [readCount, drawCount] = [0, 0];

function within<Result>(role: Role, work: (db: Database) => Result, day = 11): Result {
  [readCount, drawCount] = [0, 0];
  const sources = {
    get timeMs(): number {
      readCount += 1;
      return Date.UTC(2030, 0, day, 12);
    },
    random: () => ++drawCount / 1_000,
  };
  return connection.runInScope({ role, sources }, () => work(db));
}

const roles = ['query', 'command', 'migration'] as const;

test('a call that names no column is evaluated once, with the time of each run', () => {
  const calls: [sql: string, callCount: number, ...values: string[]][] = [
    ["datetime('now')", 1],
    ['CURRENT_TIMESTAMP', 1],
    ["DateTime ( 'now', ? || ' hours' )", 1, '+1'],
    ["strftime('%F %T', datetime(current_date, '+1 hour'))", 3],
  ];
  for (const role of roles)
    for (const [call, callCount, ...values] of calls)
      for (const day of [11, 21]) {
        const sql = `; /* date() */ SELECT count(*) AS n FROM t WHERE at < ${call};`;
        assert.deepEqual(
          within(role, (db) => db.get(sql, ...values), day),
          { n: day - 1 },
        );
        assert.equal(readCount, callCount, `${role}: ${call}`);
      }
});

test('columns keep their names, and a name is not taken for a call', () => {
  const today = '2030-01-11';
  const rows = {
    "SELECT date('now'), current_date": { "date('now')": today, current_date: today },
    "SELECT * FROM (SELECT date('now'))": { "date('now')": today },
    "SELECT \"date('now')\" AS a FROM (SELECT date('now'))": { a: today },
    "SELECT 1 AS current_date, 'date()' AS b": { current_date: 1, b: 'date()' },
    "SELECT CAST('5' AS datetime(6)) AS a, date('never') AS b": { a: 5, b: null },
    'WITH date (time) AS (SELECT 7) SELECT time FROM date': { time: 7 },
    "WITH time ('a') AS (SELECT 7) SELECT * FROM time": { a: 7 },
    "WITH time ('a') AS NOT MATERIALIZED (SELECT 7) SELECT * FROM time": { a: 7 },
    "WITH time ('a') AS MATERIALIZED (SELECT 7) SELECT * FROM time": { a: 7 },
  };
  for (const role of roles)
    for (const [sql, row] of Object.entries(rows))
      assert.deepEqual(
        within(role, (db) => db.get(sql)),
        row,
      );
});

test('a query gets the plan of SQLite itself, and a command that of earlier releases', () => {
  const plain = new (loadSqlite().DatabaseSync)(':memory:');
  plain.exec(schema);
  const planFor = (role: Role, sql: string): string[] =>
    planOf(connection.raw, connection.prepareUncached(sql, role).statement.sourceSQL);
  const ofView = "SELECT * FROM counts WHERE due > date('now')";
  for (const sql of [ofView, "SELECT id FROM t WHERE due < datetime('now')"]) {
    assert.deepEqual(planFor('query', sql), planOf(plain, sql));
    assert.deepEqual(planFor('command', sql), planOf(connection.raw, sql));
  }
  assert.notDeepEqual(planFor('command', ofView), planFor('query', ofView));
});

test('a command draws as many random numbers as in earlier releases', () => {
  const sql = "SELECT id FROM t WHERE random() IS NOT NULL AND date('now') < '2000'";
  within('command', (db) => db.all(sql));
  assert.equal(drawCount, 2 * 100);
});

test('indexes and generated columns still refuse the time functions, and their twins', () => {
  for (const sql of [
    "CREATE INDEX i ON t (date('now'))",
    'CREATE INDEX i ON t (date(at))',
    "CREATE INDEX i ON t (id) WHERE at < datetime('now')",
    'CREATE INDEX i ON t (id) WHERE at < CURRENT_TIMESTAMP',
    "CREATE TABLE u (a, b AS (unixepoch('now')) STORED)",
    "ALTER TABLE t ADD COLUMN b AS (julianday('2030-01-01'))",
  ])
    assert.throws(() => within('migration', (db) => db.exec(sql)), /non-deterministic/, sql);
  const twin = "CREATE INDEX i ON t (_kommander_date('now'))";
  assert.throws(() => within('migration', (db) => db.exec(twin)), /belong to the library/);
});

test('a call that names a column follows its value and the time', () => {
  const sql = "SELECT date(iif(id < 3, 'now', at)) AS a FROM t WHERE id <= 3 OR id = 1";
  const days = (day: number): unknown =>
    within('command', (db) => db.all(sql), day).map(({ a }) => a);
  assert.deepEqual(days(11), ['2030-01-11', '2030-01-11', '2030-01-04']);
  const now = (day: number): unknown =>
    within('command', (db) => db.get("SELECT date(iif(id, 'now', 0)) AS a FROM t")?.a, day);
  assert.deepEqual([now(11), now(12)], ['2030-01-11', '2030-01-12']);
});
