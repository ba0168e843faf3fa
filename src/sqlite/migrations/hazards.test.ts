// Which statements get a last dry run: all that rows can make fail, and not the everyday others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Connection } from '../connection.ts';
import { statementsOf } from '../sql.ts';
import { canFailOnRows } from './hazards.ts';

function failsOn(rows: string, sql: string): boolean {
  const connection = new Connection(':memory:');
  const { raw } = connection;
  try {
    raw.exec(`PRAGMA foreign_keys = OFF; CREATE TABLE p (id INTEGER PRIMARY KEY);
      CREATE TABLE t (a, b, p REFERENCES p); CREATE INDEX old ON t (p);
      CREATE TABLE s (rename TEXT, "drop" TEXT) STRICT; ${rows}`);
    raw.exec(sql);
    return raw.prepare('PRAGMA foreign_key_check').all().length > 0;
  } catch {
    return true;
  } finally {
    connection.close();
  }
}

const rows = `INSERT INTO p VALUES (1); INSERT INTO t VALUES ('{', NULL, 1), ('{', NULL, 1);
  INSERT INTO s VALUES (NULL, 'two')`;

for (const sql of [
  'CREATE UNIQUE INDEX i ON t (a)',
  "CREATE INDEX i ON t (json_extract(a, '$.x'))",
  "CREATE INDEX i ON t (a ->> 'x')",
  'CREATE INDEX i ON t (b) WHERE json(a) = 1',
  'CREATE TABLE u AS SELECT json(a) FROM t',
  'ALTER TABLE t ADD c NOT NULL',
  'ALTER TABLE t ADD c NOT NULL DEFAULT NULL',
  'ALTER TABLE t ADD c DEFAULT CURRENT_TIMESTAMP',
  'ALTER TABLE t ADD c DEFAULT (random())',
  'ALTER TABLE t ADD c CHECK (b IS NOT NULL)',
  'ALTER TABLE t ADD c AS (a) STORED',
  'ALTER TABLE t ADD c DEFAULT 7 REFERENCES p',
  "ALTER TABLE s ADD c INTEGER DEFAULT 'none'",
  'ALTER TABLE s ADD COLUMN c INT DEFAULT 1.5',
  "ALTER TABLE s ADD c BLOB DEFAULT ''",
  'ALTER TABLE t ADD c NOT NULL DEFAULT +NULL',
  `CREATE INDEX i ON s (rename) WHERE "drop" LIKE 'a' ESCAPE "drop"`,
  'DROP TABLE p',
  'UPDATE t SET p = 7',
  'DELETE FROM p',
  'CREATE INDEX i ON t (a, b DESC) WHERE p = 1',
  'CREATE TABLE u (a NOT NULL UNIQUE, b AS (a))',
  'CREATE VIEW v AS SELECT json(a) FROM t',
  'CREATE TRIGGER r AFTER INSERT ON t BEGIN DELETE FROM p; END',
  'ALTER TABLE t ADD c REFERENCES p (id)',
  'ALTER TABLE `t` ADD `c` integer DEFAULT -1 NOT NULL',
  'ALTER TABLE s ADD c INTEGER NOT NULL DEFAULT false',
  "ALTER TABLE main.s ADD COLUMN c TEXT NOT NULL DEFAULT ''",
  'ALTER TABLE s ADD c REAL NOT NULL DEFAULT 0.5',
  "ALTER TABLE s ADD c BLOB NOT NULL DEFAULT x''",
  'ALTER TABLE main.t RENAME TO u',
  'ALTER TABLE t RENAME a TO c',
  'ALTER TABLE t DROP b',
  'DROP INDEX old',
  'PRAGMA foreign_keys=OFF',
]) {
  test(`the judgement agrees with SQLite: ${sql}`, () => {
    assert.equal(failsOn('', sql), false);
    assert.equal(statementsOf(sql).some(canFailOnRows), failsOn(rows, sql));
  });
}

// Not every version of SQLite that the tests run with has these.
for (const sql of [
  'ALTER TABLE t ALTER b SET NOT NULL',
  'ALTER TABLE s ALTER COLUMN rename SET NOT NULL',
  'ALTER TABLE rename ALTER rename SET NOT NULL',
  'ALTER TABLE main."drop" ALTER b SET NOT NULL',
  'ALTER TABLE t ADD CHECK (b IS NOT NULL)',
  'ALTER TABLE t ADD CONSTRAINT c UNIQUE (a)',
  'ALTER TABLE t MODIFY a INTEGER',
]) {
  test(`a form that is not known to be harmless can fail: ${sql}`, () => {
    assert.equal(statementsOf(sql).some(canFailOnRows), true);
  });
}
