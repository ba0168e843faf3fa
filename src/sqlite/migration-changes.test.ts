// Which foreign keys are checked after a migration: all that it has broken, and few others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Connection } from './connection.ts';
import { Changes } from './migration-changes.ts';
import { checkedSchema } from './schema.ts';
import { statementsOf } from './sql.ts';

const schema = checkedSchema({
  schema: `
    CREATE TABLE users (id INTEGER PRIMARY KEY, mail UNIQUE, name);
    CREATE TABLE "the ""posts""" (id INTEGER PRIMARY KEY, author REFERENCES Users, title);
    CREATE TABLE tags (name, code UNIQUE ON CONFLICT REPLACE, lower AS (lower(name)) UNIQUE);
    CREATE TABLE marks (tag REFERENCES tags (lower), note);
    CREATE TABLE bans (user);
    CREATE TRIGGER banning AFTER INSERT ON bans BEGIN DELETE FROM users WHERE id = NEW.user; END;
    CREATE VIEW door AS SELECT * FROM bans;
    CREATE TRIGGER knocking INSTEAD OF DELETE ON main.door BEGIN INSERT INTO bans VALUES (1); END;
    INSERT INTO users VALUES (1, 'a', 'A'); INSERT INTO "the ""posts""" VALUES (1, 1, 't');
    INSERT INTO tags VALUES ('X', 1); INSERT INTO marks VALUES ('x', ''); INSERT INTO bans VALUES (9)`,
});
const posts = 'the "posts"';

function checkedAfter(sql: string): string[] {
  const changes = new Changes(schema.definitions.values());
  for (const statement of statementsOf(sql)) changes.recordStatement(statement);
  return schema.references
    .filter((each) => changes.mayViolate(each))
    .map(({ child }) => child.table);
}

/** What SQLite finds when it checks everything. */
function brokenAfter(sql: string): unknown[] {
  const connection = new Connection(':memory:');
  try {
    connection.raw.exec(`${schema.sql}; PRAGMA foreign_keys = OFF; ${sql}`);
    const rows = connection.raw.prepare('SELECT "table" FROM pragma_foreign_key_check').all();
    return rows.map(({ table }) => table);
  } finally {
    connection.close();
  }
}

test('a table is checked if a statement can have broken its foreign key', () => {
  for (const [sql, table] of [
    ['DELETE FROM main.[USERS]', posts],
    ["UPDATE 'users' SET name = (SELECT 1 WHERE 1), `id` = 2", posts],
    ['UPDATE users SET name = 1 IS DISTINCT FROM 2, (mail, id) = (1, 2)', posts],
    ['UPDATE OR IGNORE users SET rowid = 2', posts],
    ["REPLACE INTO users VALUES (2, 'a', 'B')", posts],
    ["INSERT INTO users VALUES (2, 'b', 'B'); UPDATE OR REPLACE users SET mail = 'c'", posts],
    ["INSERT INTO users VALUES (2, 'a', '') ON CONFLICT (mail) DO UPDATE SET id = 2", posts],
    ['WITH two AS (SELECT 2) UPDATE "the ""posts""" SET author = (SELECT * FROM two)', posts],
    ['INSERT INTO [the "posts"] VALUES (2, 2, 2)', posts],
    ['INSERT INTO bans VALUES (1)', posts],
    ['DELETE FROM door', posts],
    ['ALTER TABLE bans RENAME TO gone; INSERT INTO gone VALUES (1)', posts],
    ['ALTER TABLE users RENAME TO u; DELETE FROM u; ALTER TABLE u RENAME TO users', posts],
    [
      'ALTER TABLE users RENAME id TO n; UPDATE users SET n = 2; ALTER TABLE users RENAME n TO id',
      posts,
    ],
    ['DROP TABLE IF EXISTS users; CREATE TABLE users (id INTEGER PRIMARY KEY)', posts],
    [
      'CREATE TEMP TRIGGER t AFTER UPDATE ON bans BEGIN DELETE FROM tags; END; UPDATE bans SET user = 8',
      'marks',
    ],
    ["UPDATE tags SET name = 'y'", 'marks'],
    ["INSERT INTO tags VALUES ('y', 1)", 'marks'],
    ['ALTER TABLE marks ADD other REFERENCES users DEFAULT 7', 'marks'],
  ] as const) {
    assert.deepEqual(brokenAfter(sql), [table], sql);
    assert.ok(checkedAfter(sql).includes(table), sql);
  }
});

test('the usual migrations check nothing, or only the table that they rebuild', () => {
  for (const sql of [
    '',
    'CREATE INDEX by_title ON "the ""posts""" (title); CREATE TABLE new (a)',
    "ALTER TABLE users ADD slug DEFAULT ''; UPDATE users SET slug = replace(name, 'a', 'b') WHERE id = 1",
    'ALTER TABLE marks ADD other REFERENCES users; ALTER TABLE marks DROP COLUMN note',
    'ALTER TABLE users RENAME COLUMN name TO title; ALTER TABLE bans RENAME TO blocks',
    "INSERT INTO users VALUES (2, 'b', 'B'); DELETE FROM marks",
  ]) {
    assert.deepEqual(brokenAfter(sql), [], sql);
    assert.deepEqual(checkedAfter(sql), [], sql);
  }
  const rebuild = `CREATE TABLE __new_marks (tag REFERENCES tags (lower));
    INSERT INTO __new_marks SELECT tag FROM marks; DROP TABLE marks;
    ALTER TABLE __new_marks RENAME TO marks`;
  assert.deepEqual(checkedAfter(rebuild), ['marks']);
});
